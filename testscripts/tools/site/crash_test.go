package site_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/sys/testenv"
	"iwx/testscripts/harness"
)

// siteRounds is how many times each verb of iwx-site is killed at a random moment.
const siteRounds = 24

// server adds the steps of these tests to a server of the harness.
type server struct{ harness.Server }

// siteServer makes a manager with a web server that is not running, but whose configuration is
// tested.
func siteServer(t *testing.T) server {
	t.Helper()
	testenv.NeedRoot(t)
	testenv.Need(t, "apache2")
	block := harness.Block(t)
	m := server{harness.Server{T: t, Root: filepath.Join(t.TempDir(), "mgr"), Address: block + "2"}}
	m.Run("", "iwx-cluster-setup", "manager", "--quorum-ip", block+"1", "--address", m.Address, "--name", "demo")
	for _, dir := range []string{"etc/apache2/sites-enabled", "run/apache2", "var/log/apache2", "srv/iwx"} {
		if err := os.MkdirAll(filepath.Join(m.Root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for dir := filepath.Dir(m.Root); dir != filepath.Clean(os.TempDir()); dir = filepath.Dir(dir) { // the web server reads sites
		if err := os.Chmod(dir, 0o711); err != nil {
			t.Fatal(err)
		}
	}
	config := strings.NewReplacer("ROOT", m.Root, "ADDR", m.Address).Replace(harness.ApacheConfig)
	if err := os.WriteFile(filepath.Join(m.Root, "etc/apache2/apache2.conf"), []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	return m
}

// sites returns the domains in the state, with their users.
func (s server) sites() map[string]string {
	s.T.Helper()
	users := map[string]string{}
	for line := range strings.Lines(s.Run("", "iwx-site", "list", "-H", "-o", "domain,user")) {
		domain, user, _ := strings.Cut(strings.TrimSpace(line), "\t")
		users[domain] = user
	}
	return users
}

// whole fails unless the users, homes, virtual hosts and queue entries match the sites exactly. No
// interrupted work may be left.
func (s server) whole(round int) {
	s.T.Helper()
	sites := s.sites()
	var vhosts, users, homes []string
	for domain, user := range sites {
		vhosts, users, homes = append(vhosts, "iwx-"+domain+".conf"), append(users, user), append(homes, user)
	}
	same := func(what string, has, want []string) {
		slices.Sort(has)
		slices.Sort(want)
		if !slices.Equal(has, want) {
			s.T.Fatalf("round %d: %s: %q, and the sites are %v", round, what, has, sites)
		}
	}
	if len(sites) > 0 {
		vhosts = append(vhosts, "iwx-log.conf", "zz-iwx-names.conf")
	}
	same("virtual hosts", s.Names("etc/apache2/sites-enabled"), vhosts)
	same("homes", s.Names("srv/iwx/home"), homes)
	same("users", s.accounts("passwd"), users)
	same("groups", s.accounts("group"), users)
	if _, err := os.Lstat(filepath.Join(s.Root, "var/lib/iwx/vhosts.undo.apache2")); err == nil {
		s.T.Fatalf("round %d: old virtual hosts are left", round)
	}
}

func (s server) accounts(file string) (list []string) {
	data, err := os.ReadFile(filepath.Join(s.Root, "etc", file))
	if err != nil {
		return nil
	}
	for line := range bytes.Lines(data) {
		name, _, _ := strings.Cut(string(line), ":")
		list = append(list, name)
	}
	return list
}

// TestSiteSurvivesKills kills iwx-site at random moments of each of its verbs. The next run
// completes or undoes the work.
func TestSiteSurvivesKills(t *testing.T) {
	m := siteServer(t)
	first := harness.Took(t, func() { m.Run("", "iwx-site", "add", "first.example") })
	limits := [4]time.Duration{first, first, first, first}
	killed, rounds := 0, harness.Rounds(siteRounds)
	for round := range rounds {
		for verb, args := range [][]string{
			{"add", "second.example"},
			{"edit", "first.example", "--alias", "www.first.example"},
			{"delete", "second.example", "--purge", "--yes"},
			{"edit", "first.example", "--no-alias", "www.first.example"},
		} {
			survived := false
			one := harness.Took(t, func() { _, survived = m.Killed(limits[verb], "iwx-site", args...) })
			if survived {
				limits[verb] = min(limits[verb], one) // the machine is less busy than it was
			} else {
				killed++
			}
		}
		// Any verb that changes sites completes or undoes interrupted work; this one has nothing
		// else to do.
		m.Run("", "iwx-site", "resume", "first.example")
		m.whole(round)
	}
	if killed < rounds {
		t.Errorf("only %d runs of %d were killed", killed, 4*rounds)
	}
	t.Logf("%d of %d runs were killed, within %v", killed, 4*rounds, limits)
}
