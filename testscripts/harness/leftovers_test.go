package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/process"
	"iwx/lib/sys/testenv"
)

// orphan runs a shell command that starts sleep in the background and prints its ID, and returns that process.
func orphan(t *testing.T, dir, line string, variables ...string) process.Process {
	t.Helper()
	cmd := exec.Command("sh", "-c", line)
	cmd.Dir, cmd.Env = dir, append(variables, "PATH="+os.Getenv("PATH"))
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	pid, _ := strconv.Atoi(strings.TrimSpace(string(out)))
	p, err := process.Get(pid)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { killTrees([]process.Process{p}) })
	testenv.Until(t, "sleep runs", func() bool { return strings.HasPrefix(procFile(p, "cmdline"), "sleep\x00") })
	return p
}

const detachedSleep = "sleep 1000 >/dev/null 2>&1 & echo $!"

func TestOnlyTheScriptsLeftoversAreEnded(t *testing.T) {
	s := scope{dir: t.TempDir()}
	own := orphan(t, "/", detachedSleep, "TMPDIR="+s.dir+"/.tmp")
	neighbour := orphan(t, "/", detachedSleep, "WORK="+s.dir+"-nginx")
	onlooker := orphan(t, s.dir, detachedSleep, "IWX_ROOT="+s.dir+"/mgr")
	got := strings.Join(s.endLeftovers(0), "\n")
	if want := fmt.Sprintf("%d (sleep) sleep 1000", own.PID); got != want {
		t.Errorf("reported %q, want %q", got, want)
	}
	if stillRuns(own) || !stillRuns(neighbour) || !stillRuns(onlooker) {
		t.Errorf("still running: own %t, neighbour %t, onlooker %t", stillRuns(own), stillRuns(neighbour), stillRuns(onlooker))
	}
}

func TestDyingProcessIsNoLeftover(t *testing.T) {
	s := scope{dir: t.TempDir()}
	orphan(t, "/", detachedSleep, "WORK="+s.dir)
	dying := s.processes()
	// The end of a server shows that the check has begun.
	server := filepath.Join(s.dir, "haproxy")
	if err := exec.Command("cp", "/bin/sh", server).Run(); err != nil {
		t.Fatal(err)
	}
	child := orphan(t, s.dir, `./haproxy -c 'sleep 1000 >/dev/null & echo $!; exec >&-; wait' 2>/dev/null &`)
	reported := make(chan []string)
	go func() { reported <- s.endLeftovers(testenv.Wait()) }()
	testenv.Until(t, "the server's child has ended", func() bool { return !stillRuns(child) })
	if len(dying) != 1 || !stillRuns(dying[0]) {
		t.Errorf("%v got no time to end", dying)
	}
	killTrees(dying)
	if lines := <-reported; len(lines) > 0 {
		t.Errorf("reported %q", lines)
	}
}

func TestLeftoverWithoutEnvironment(t *testing.T) {
	testenv.NeedRoot(t)
	other := orphan(t, "/", detachedSleep)
	runtime.LockOSThread() // The thread exits with the test.
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		t.Fatal(err)
	}
	mounts, err := os.Readlink("/proc/thread-self/ns/mnt")
	if err != nil {
		t.Fatal(err)
	}
	own := orphan(t, "/", detachedSleep)
	lines := scope{dir: t.TempDir(), mounts: mounts}.endLeftovers(0)
	if len(lines) != 1 || stillRuns(own) || !stillRuns(other) {
		t.Errorf("reported %q; still running: own %t, other %t", lines, stillRuns(own), stillRuns(other))
	}
}
