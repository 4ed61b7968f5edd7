package setup_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"iwx/lib/sys/testenv"
	"iwx/testscripts/harness"
)

// crashRounds is how many times each verb is killed at random moments and then
// run to its end.
const crashRounds = 6

// server adds the steps of these tests to a server of the harness.
type server struct{ harness.Server }

// crash kills a verb several times, each a little later than its last work
// began, and then lets it end. It returns all that was printed.
func (s server) crash(limit time.Duration, args ...string) string {
	var all strings.Builder
	for range 4 {
		out, _ := s.Killed(limit, "iwx-cluster-setup", args...)
		all.WriteString(out)
	}
	return all.String() + s.Run("", "iwx-cluster-setup", args...)
}

// TestSetupSurvivesKills kills every verb that changes a server, at random
// moments, and then runs it to its end.
func TestSetupSurvivesKills(t *testing.T) {
	testenv.Long(t)
	block := harness.Block(t)
	dir := t.TempDir()
	calibrate := server{harness.Server{T: t, Root: filepath.Join(dir, "calibrate"), Address: block + "9"}}
	setup := []string{"manager", "--quorum-ip", block + "8", "--address", calibrate.Address}
	managerTime := harness.Took(t, func() { calibrate.Run("", "iwx-cluster-setup", setup...) })
	resetTime := harness.Took(t, func() { calibrate.Run("", "iwx-cluster-setup", "reset", "--yes") })
	for round := range harness.Rounds(crashRounds) {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			m := server{harness.Server{T: t, Root: filepath.Join(t.TempDir(), "mgr"), Address: block + "2"}}
			printed := m.crash(managerTime, "manager", "--quorum-ip", block+"1", "--address", m.Address, "--name", "demo")
			key := lastKey(t, printed)
			endManager := m.Daemon()
			n := server{harness.Server{T: t, Root: filepath.Join(t.TempDir(), "web1"), Address: block + "11"}}
			joinOnce(t, m, n, managerTime)

			saved := filepath.Join(dir, fmt.Sprintf("backup%d", round))
			m.crash(resetTime, "backup", "--force", saved)
			head := m.head()
			endManager()
			restoreElsewhere(t, m, saved, key, head, managerTime)

			n.crash(resetTime, "reset", "--yes")
			m.crash(resetTime, "reset", "--yes", "--force")
			for _, s := range []server{n, m} {
				if left, err := filepath.Glob(s.Root + "/*/lib/iwx"); err != nil || len(left) > 0 {
					t.Errorf("left: %v %v", left, err)
				}
			}
		})
	}
}

// lastKey returns the recovery key that was shown last.
func lastKey(t *testing.T, printed string) string {
	t.Helper()
	at := strings.LastIndex(printed, "AGE-SECRET-KEY-")
	if at < 0 {
		t.Fatalf("no recovery key was shown:\n%s", printed)
	}
	return printed[at:]
}

// joinOnce joins a node under kills, and wants one member to come of it.
func joinOnce(t *testing.T, m, n server, limit time.Duration) {
	t.Helper()
	token := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(token, []byte(m.Run("", "iwx-node", "add", "web1")), 0o600); err != nil {
		t.Fatal(err)
	}
	n.crash(limit, "node", "--address", n.Address, token)
	if list := m.Run("", "iwx-node", "list", "--all", "-H", "-o", "node,membership"); list != "web1\tmember\n" {
		t.Errorf("members: %q", list)
	}
	end := n.Daemon()
	m.Run("", "iwx-queue", "add", "--wait", "--", "/bin/true")
	end()
}

// restoreElsewhere restores a backup under kills on a fresh server, which takes
// the manager's place and has its log.
func restoreElsewhere(t *testing.T, m server, file, key string, head int, limit time.Duration) {
	t.Helper()
	other := server{harness.Server{T: t, Root: filepath.Join(t.TempDir(), "other"), Address: m.Address}}
	keyFile := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(keyFile, []byte(key), 0o600); err != nil {
		t.Fatal(err)
	}
	other.crash(limit, "restore", file, "--key", keyFile, "--address", other.Address)
	end := other.Daemon()
	defer end()
	// One record begins the new epoch. Another one has the last changes, if the manager had not recorded them yet.
	if last := other.head(); last != head+1 && last != head+2 {
		t.Errorf("the log of the restored manager ends at %d, and the former one at %d", last, head)
	}
}

// head returns the last number of the manager's log, which the manager serves.
func (s server) head() (last int) {
	s.T.Helper()
	out, _ := s.Command("iwx-cluster-setup", "status", "-H", "-o", "role,manager,head").Output() // exit code 3: the node is not there
	if _, err := fmt.Sscanf(string(out), "manager\tanswers\t%d\n", &last); err != nil {
		s.T.Errorf("the manager's status: %q", out)
	}
	return last
}
