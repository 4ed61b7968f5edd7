package sftp

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/sockets"
)

// The limits on guessing, as documented in iwx-site-files(7). None of them applies to an account as a whole, so a
// stranger cannot lock its owner out.
const (
	FailDelay = 2 * time.Second // before a failure is answered, as in pam_unix(8)

	window  = 15 * time.Minute    // how long a wrong password counts
	trusted = 30 * 24 * time.Hour // how long a client stays known to an account after a login

	maxTries   = 10 // for one account from one client
	maxNetwork = 30 // from one network, for all accounts; then only known clients may try
	maxAccount = 30 // for one account, from all clients; then unknown clients get a single try

	maxAttempts = 10_000 // successful ones that are kept, and as many failed ones
)

// attempt is a login by password.
type attempt struct {
	at      time.Time
	right   bool
	account string // the user and a digest of the hash, so that a new password lifts a block
	client  string // an IPv4 address or an IPv6 /64
	network string // see sockets.Source
}

// newAttempt returns an attempt from host, which is an address, or a name if sshd has UseDNS on.
func newAttempt(at time.Time, user, hash, host string) attempt {
	a := attempt{at: at, account: fmt.Sprintf("%s:%.4x", user, sha256.Sum256([]byte(hash)))}
	if addr, err := netip.ParseAddr(host); err == nil {
		addr = addr.Unmap().WithZone("")
		a.client, a.network = netip.PrefixFrom(addr, min(addr.BitLen(), 64)).Masked().String(), sockets.Source(addr).String()
	} else {
		a.client = fmt.Sprintf("%.8x", sha256.Sum256([]byte(host)))
		a.network = a.client
	}
	return a
}

// attempts are the recent logins, oldest first.
type attempts []attempt

func parseAttempts(text string, now time.Time) (list attempts) {
	for line := range strings.Lines(text) {
		var a attempt
		var seconds int64
		_, err := fmt.Sscan(line, &seconds, &a.right, &a.account, &a.client, &a.network)
		a.at = time.Unix(seconds, 0)
		if age := now.Sub(a.at).Abs(); err == nil && (age < window || a.right && age < trusted) {
			list = append(list, a)
		}
	}
	return list
}

func (list attempts) text() (text []byte) {
	for _, a := range list {
		text = fmt.Appendln(text, a.at.Unix(), a.right, a.account, a.client, a.network)
	}
	return text
}

// allow reports whether the password of an attempt may be checked.
func (list attempts) allow(a attempt) bool {
	var tries, network, account int
	known := false
	for _, old := range list {
		same := old.account == a.account && old.client == a.client
		if old.right {
			known = known || same
			continue
		}
		if same {
			tries++
		}
		if old.network == a.network {
			network++
		}
		if old.account == a.account {
			account++
		}
	}
	return tries < maxTries && (known || network < maxNetwork && (account < maxAccount || tries == 0))
}

// with returns the list with an attempt added. A success clears that client's failures for that account only:
// otherwise a customer could guess at others without end.
func (list attempts) with(a attempt) attempts {
	if a.right {
		list = slices.DeleteFunc(list, func(old attempt) bool { return old.account == a.account && old.client == a.client })
	}
	alike := 0
	for i, old := range slices.Backward(list) {
		if old.right == a.right {
			if alike++; alike == maxAttempts {
				return append(slices.Delete(list, i, i+1), a)
			}
		}
	}
	return append(list, a)
}

// Login checks the password of a site's user who connects from host. It fails with fault.Busy, whatever the
// password, if that client has guessed too often. Calls take turns, so parallel connections get no more tries.
func Login(ctx context.Context, root, user, host, password string, now time.Time) error {
	s := sshd(root)
	hashes, err := os.ReadFile(s.hashes())
	if err != nil {
		return err
	}
	_, rest, found := strings.Cut("\n"+string(hashes), "\n"+user+":")
	hash, _, _ := strings.Cut(rest, "\n")
	if !found {
		return fault.New(fault.Failed, "user %.100q has no password", user)
	}
	if err := s.try(ctx, newAttempt(now, user, hash, host), password, hash); err != nil {
		return err
	}
	// A key is only found through the block that confines its user. A password needs this check.
	settings, err := s.effective(ctx, user)
	if err != nil {
		return err
	}
	return s.lacks(settings, user, true)
}

// try checks a password unless the client is blocked, and records the result.
func (s sshd) try(ctx context.Context, a attempt, password, hash string) error {
	file, err := flock.File(s.at("run/iwx-sftp.logins"), flock.Lock) // SELinux lets sshd create a file here, but no directory
	if err != nil {
		return err
	}
	defer file.Close()
	text, err := io.ReadAll(file)
	if err != nil {
		return err
	}
	list := parseAttempts(string(text), a.at)
	if !list.allow(a) {
		return fault.New(fault.Busy, "too many wrong passwords")
	}
	if a.right, err = matches(ctx, password, hash); err != nil {
		return err
	}
	text = list.with(a).text()
	_, err = file.WriteAt(text, 0)
	if err = errors.Join(err, file.Truncate(int64(len(text)))); err == nil && !a.right {
		err = fault.New(fault.Failed, "wrong password")
	}
	return err
}

// matches reports whether a password has a hash that site.CheckPassword accepts.
func matches(ctx context.Context, password, hash string) (bool, error) {
	const longest = 256 // bytes; openssl ignores the rest
	end := strings.LastIndex(hash, "$")
	if password == "" || len(password) > longest || strings.Contains(password, "\n") || end < len("$6$") {
		return false, nil
	}
	out, err := command.Filter(ctx, password+"\n", "openssl", "passwd", "-"+hash[1:2], "-salt", hash[3:end], "-stdin")
	return err == nil && subtle.ConstantTimeCompare([]byte(out), []byte(hash)) == 1, err
}
