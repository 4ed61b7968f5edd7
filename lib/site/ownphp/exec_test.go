package ownphp

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"iwx/lib/site/locks"
	"iwx/lib/sys/testenv"
)

// TestExec starts flock(1) as a unit's command. The test holds a record lock on its file, as nfsd does for a node.
func TestExec(t *testing.T) {
	if root := os.Getenv("IWX_TEST_EXEC"); root != "" {
		argv := []string{"/bin/sh", "-c", `flock --nonblock "$0/lock" true; echo "exit code $?"`, root}
		t.Fatal(Exec(root, php, argv, os.Stderr))
	}
	testenv.NeedRoot(t)
	testenv.Need(t, "flock")
	m := newManager(t)
	file, err := os.Create(filepath.Join(m.root, "lock"))
	m.must(err)
	defer file.Close()
	m.must(unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}))
	run := func(wantOutput string, wantState state) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestExec$")
		cmd.Env = append(os.Environ(), "IWX_TEST_EXEC="+m.root, "INVOCATION_ID=first")
		out, err := cmd.CombinedOutput()
		got := installed(m.root)[0].state()
		if err != nil || !strings.HasSuffix(string(out), wantOutput) || got != wantState {
			t.Fatalf("state %d, %v:\n%swant state %d and\n%s", got, err, out, wantState, wantOutput)
		}
	}

	m.must(os.Remove(filepath.Join(m.root, locks.Socket)))
	run("no such file or directory\nexit code 0\n", unfiltered)

	m.serveLocks()
	run("exit code 1\n", filtered)
}
