package attempt

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// shimOf runs a command, and returns the process id of its shim.
func shimOf(t *testing.T, c *Shims) int {
	t.Helper()
	r := run(t, c, sh("echo $PPID"))
	pid, err := strconv.Atoi(strings.TrimSpace(r.Stdout.String()))
	if err != nil {
		t.Fatalf("%v: %+v", err, r)
	}
	return pid
}

// TestShimIsKept: one shim runs the commands, and nothing of one reaches the next or stays open.
func TestShimIsKept(t *testing.T) {
	t.Parallel()
	c := newChild(t, t.TempDir())
	pid := shimOf(t, c)
	proc := "/proc/" + strconv.Itoa(pid)
	open := func() (files []string) { // without those that Go's runtime opens when it likes
		links, _ := filepath.Glob(proc + "/fd/*")
		for _, link := range links {
			if file, _ := os.Readlink(link); !strings.HasPrefix(file, "anon_inode:[event") {
				files = append(files, file)
			}
		}
		return files
	}
	before := open()

	untidy := sh("cat; echo error >&2; sleep 600 & exit 3")
	untidy.Dir, untidy.Umask, untidy.Stdin, untidy.Env = t.TempDir(), 0o077, []byte("input"), []string{path, "LEFT=over"}
	if r := run(t, c, untidy); r.Code != 3 || !strings.Contains(r.Note, "killed 1 leftover process") {
		t.Errorf("%+v", r)
	}
	if r := run(t, c, Spec{Argv: []string{"/missing"}}); r.Outcome != NotStarted {
		t.Errorf("%+v", r)
	}
	run(t, c, untidy)
	if dir, err := os.Readlink(proc + "/cwd"); dir != "/" {
		t.Errorf("the idle shim is in %q, %v", dir, err)
	}
	if after := open(); len(before) == 0 || !slices.Equal(after, before) {
		t.Errorf("it had the descriptors %v, and has %v", before, after)
	}
	r := run(t, c, sh(`echo $PPID $(pwd) $(umask) "[$LEFT$(cat)]"; ls /proc/$$/fd; true`))
	if want := strconv.Itoa(pid) + " / 0022 []\n0\n1\n2\n"; r.Stdout.String() != want || r.Stderr.Size != 0 || r.Note != "" {
		t.Errorf("%q, want %q; %+v", r.Stdout, want, r)
	}

	c.Close()
	if err := unix.Kill(pid, 0); err != unix.ESRCH {
		t.Errorf("after Close, a signal to the shim: %v", err)
	}
}

// TestIdleShimKilled: the next command gets a new shim, and does not fail.
func TestIdleShimKilled(t *testing.T) {
	t.Parallel()
	c := newChild(t, t.TempDir())
	pid := shimOf(t, c)
	if err := unix.Kill(pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	for unix.Waitid(unix.P_PID, pid, &unix.Siginfo{}, unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
	}
	if shimOf(t, c) == pid {
		t.Error("the same shim")
	}
}
