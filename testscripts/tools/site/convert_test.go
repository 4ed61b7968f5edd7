package site_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"iwx/testscripts/harness"
)

// TestConvertSurvivesKills kills the conversion of homes at random moments. After the next run that
// changes sites, each user has a working home, and the next sync completes the conversion.
func TestConvertSurvivesKills(t *testing.T) {
	m := siteServer(t)
	m.Run("", "iwx-site", "add", "first.example")
	m.Run("", "iwx-site", "add", "second.example")
	dir := filepath.Join(m.Root, "srv/iwx/home/first")
	owned := func(round int, when string) (converted bool) {
		t.Helper()
		passwd, err := os.ReadFile(m.Root + "/etc/passwd")
		home := "/srv/iwx/home/first"
		if converted = bytes.Contains(passwd, []byte(":"+home+"/home:")); converted {
			home += "/home"
		}
		if info, statErr := os.Stat(m.Root + home); err != nil || statErr != nil || info.Sys().(*syscall.Stat_t).Uid != 20000 {
			t.Errorf("round %d, %s: home %s is not the user's: %v, %v", round, when, home, err, statErr)
		}
		for _, path := range []string{dir + "/notes", m.Root + home + "/notes"} {
			if text, err := os.ReadFile(path); string(text) != "note" {
				t.Errorf("round %d, %s: %s: %q, %v", round, when, path, text, err)
			}
		}
		return converted
	}
	killed, rounds := 0, harness.Rounds(siteRounds)
	if err := harness.FormerHomes(m.Root); err != nil {
		t.Fatal(err)
	}
	limit := harness.Took(t, func() { m.Run("", "iwx-site", "sync", "--all") })
	for round := range rounds {
		if err := harness.FormerHomes(m.Root); err != nil {
			t.Fatal(err)
		}
		if _, survived := m.Killed(limit, "iwx-site", "sync", "--all"); !survived {
			killed++
		}
		m.Run("", "iwx-site", "resume", "second.example")
		owned(round, "after the next run")
		m.Run("", "iwx-site", "sync", "--all")
		if !owned(round, "after sync") {
			t.Errorf("round %d: the home is not converted", round)
		}
		if out := m.Run("", "iwx-site", "check"); !strings.HasPrefix(out, "1 server: ok") {
			t.Errorf("round %d: %s", round, out)
		}
	}
	if killed == 0 && !testing.Short() {
		t.Error("no run was killed in time")
	}
	t.Logf("%d of %d runs were killed", killed, rounds)
}
