package sftp

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/testenv"
)

// server applies the rules as Login does, through the text of the file.
type server struct {
	text string
	now  time.Time
}

// tries makes n attempts, and returns how many passwords were checked.
func (s *server) tries(n int, user, host string, right bool) (checked int) {
	for range n {
		a, list := newAttempt(s.now, user, "hash", host), parseAttempts(s.text, s.now)
		if a.right = right; list.allow(a) {
			s.text = string(list.with(a).text())
			checked++
		}
	}
	return checked
}

func TestGuessing(t *testing.T) {
	s := &server{now: time.Unix(1e9, 0)}
	check := func(what string, got, want int) {
		t.Helper()
		if got != want {
			t.Errorf("%s: %d passwords were checked, want %d", what, got, want)
		}
	}
	check("the owner", s.tries(40, "ann", "192.0.2.1", true), 40)
	check("a stranger", s.tries(40, "ann", "198.51.100.1", false), 10)
	check("the right password from there", s.tries(1, "ann", "::ffff:198.51.100.1", true), 0)
	check("the stranger's own account", s.tries(1, "eve", "198.51.100.1", true), 1)
	check("the stranger again", s.tries(1, "ann", "198.51.100.1", false), 0)

	total := 0
	for i := range 40 {
		total += s.tries(1, fmt.Sprint("user", i), "198.51.100.1", false)
	}
	check("one guess for each of many accounts", total, 20)
	check("a known client in that network", s.tries(1, "eve", "198.51.100.1", true), 1)

	total = 0
	for i := range 50 {
		total += s.tries(3, "bob", fmt.Sprintf("2001:db8:1:%x::1", i), false)
	}
	check("many addresses in one IPv6 network", total, 30)

	total = 0
	for i := range 50 {
		total += s.tries(10, "ann", fmt.Sprint("203.0.113.", i), false)
	}
	check("many networks", total, 10+10+48)
	check("the owner's typos meanwhile", s.tries(3, "ann", "192.0.2.1", false), 3)
	check("the owner meanwhile", s.tries(1, "ann", "192.0.2.1", true), 1)
	check("the owner at a new address", s.tries(5, "ann", "host.example", true), 5)

	s.now = s.now.Add(window)
	check("the stranger later", s.tries(40, "ann", "198.51.100.1", false), 10)
}

// TestAttemptsAreBounded: a flood of failures does not make the server forget the known clients.
func TestAttemptsAreBounded(t *testing.T) {
	list := append(attempts{{right: true, account: "ann"}}, make(attempts, maxAttempts)...)
	if list = list.with(attempt{account: "last"}); len(list) != maxAttempts+1 || !list[0].right || list[maxAttempts].account != "last" {
		t.Errorf("%d attempts, from %v to %v", len(list), list[0], list[len(list)-1])
	}
}

// TestMatches takes its hashes from the C library's crypt(3).
func TestMatches(t *testing.T) {
	testenv.Need(t, "openssl", "perl")
	const password = " pass wörd$ "
	for _, salt := range []string{"$1$ab.d/fgh", "$5$salt", "$6$0123456789abcdef", "$6$rounds=5000$x", "$5$rounds=1000$salt"} {
		out, err := exec.Command("perl", "-e", "print crypt $ARGV[0], $ARGV[1]", password, salt).Output()
		hash := string(out)
		if err != nil || site.CheckPassword(hash) != nil || site.CheckPassword(hash[:len(hash)-1]) == nil || site.CheckPassword("!"+hash) == nil {
			t.Fatalf("%s: %q, %v, %v", salt, hash, err, site.CheckPassword(hash))
		}
		for _, try := range []string{password, strings.TrimSpace(password), password + "\n", password + "x", "", hash, strings.Repeat("x", 500)} {
			if right, err := matches(t.Context(), try, hash); err != nil || right != (try == password) {
				t.Errorf("%s, %q: %v, %v", hash, try, right, err)
			}
		}
	}
}
