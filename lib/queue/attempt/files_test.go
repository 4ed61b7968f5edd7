package attempt

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/queue/attempt/record"
	"iwx/lib/queue/attempt/shim"
	"iwx/lib/sys/process"
	"iwx/lib/sys/testenv"
)

// The tests below check the files of a daemon that was killed between two steps of Start, and what
// a shim does with them that another program starts.

// created returns the files of one attempt whose daemon was killed before it
// forked.
func created(t *testing.T, spec Spec) attemptDirs {
	t.Helper()
	f, err := openFiles(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	file, err := f.create(t.Context(), testID, &spec)
	if err != nil {
		t.Fatal(err)
	}
	if held, err := f.shimRuns(testID); !held || err != nil {
		t.Fatalf("not locked before the fork: %v, %v", held, err)
	}
	file.Close() // as the kernel does
	return f
}

func state(t *testing.T, f attemptDirs) (State, Result) {
	t.Helper()
	if held, err := f.shimRuns(testID); held || err != nil {
		t.Fatalf("locked: %v, %v", held, err)
	}
	s, r, err := f.inspect(testID)
	if err != nil {
		t.Fatal(err)
	}
	return s, r
}

func TestKilledBeforeFork(t *testing.T) {
	f := created(t, Spec{Argv: []string{"true"}})
	if s, _ := state(t, f); s != NeverStarted {
		t.Errorf("state is %v", s)
	}
	info, err := os.Stat(f.specPath(testID))
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode of the spec file: %v, %v", info.Mode(), err)
	}
	// After a kill in the middle of writing, any content has the same meaning.
	whole := append(make([]byte, record.PageSize), (&Spec{Argv: []string{"true"}}).Encode()...)
	for size := len(whole) - 1; size >= 0; size -= 97 {
		if err := os.WriteFile(f.specPath(testID), whole[:size], 0o600); err != nil {
			t.Fatal(err)
		}
		if s, _ := state(t, f); s != NeverStarted {
			t.Errorf("%d bytes: state is %v", size, s)
		}
	}
	if err := os.Remove(f.specPath(testID)); err != nil {
		t.Fatal(err)
	}
	if s, _ := state(t, f); s != NeverStarted {
		t.Errorf("directory alone: state is %v", s)
	}
	for range 2 {
		if err := f.Remove(testID); err != nil {
			t.Error(err)
		}
	}
	if s, _ := state(t, f); s != NeverStarted {
		t.Errorf("nothing at all: state is %v", s)
	}
}

// runShim runs the shim for one attempt, without a runner. The wrapper
// is a command line to start it through, or nil.
func runShim(t *testing.T, f attemptDirs, wrapper ...string) (code int, stderr string) {
	t.Helper()
	spec, err := os.OpenFile(f.specPath(testID), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer spec.Close()
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(pair[0])
	theirs := os.NewFile(uintptr(pair[1]), "socket")
	defer theirs.Close()
	if err := unix.Sendmsg(pair[0], []byte(f.dir(testID)), unix.UnixRights(int(spec.Fd())), nil, 0); err != nil {
		t.Fatal(err)
	}
	if err := unix.Shutdown(pair[0], unix.SHUT_WR); err != nil {
		t.Fatal(err)
	}

	var text strings.Builder
	argv := append(wrapper, shimPath, shim.ServeFlag)
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdin, cmd.Stderr = theirs, &text
	cmd.Run()
	return cmd.ProcessState.ExitCode(), text.String()
}

func TestShimStartsOnce(t *testing.T) {
	f := created(t, Spec{Argv: []string{"/bin/sh", "-c", "echo here; exit 2"}})
	if code, stderr := runShim(t, f); code != 0 || stderr != "" {
		t.Errorf("shim: exit code %d, %q", code, stderr)
	}
	s, r := state(t, f)
	if s != Finished || r.Outcome != Exited || r.Code != 2 || string(r.Stdout.Head) != "here\n" {
		t.Errorf("%v: %v, code %d, output %q", s, r.Outcome, r.Code, r.Stdout.Head)
	}
	// A second start of the same attempt does nothing.
	code, stderr := runShim(t, f)
	if want := "iwx-attempt: " + f.dir(testID) + ": this attempt was already started\n"; code != 1 || stderr != want {
		t.Errorf("second start: exit code %d, %q", code, stderr)
	}
	if _, r := state(t, f); r.Stdout.Size != int64(len("here\n")) {
		t.Errorf("second start: output %q", r.Stdout.Head)
	}
}

// Blocked and ignored signals are inherited, unless the shim resets them.
func TestShimResetsSignals(t *testing.T) {
	f := created(t, sh("grep -E 'Sig(Ign|Blk)' /proc/self/status; env"))
	code, stderr := runShim(t, f, "env", "--block-signal=USR1,TERM", "--ignore-signal=HUP,TTOU,RTMAX")
	if code != 0 || stderr != "" {
		t.Fatalf("shim: exit code %d, %q", code, stderr)
	}
	const clean = "SigBlk:\t0000000000000000\nSigIgn:\t0000000000000000\n"
	if _, r := state(t, f); !strings.HasPrefix(string(r.Stdout.Head), clean) || strings.Contains(string(r.Stdout.Head), "IWX") {
		t.Errorf("got %q", r.Stdout.Head)
	}
}

// If the shim's user may not kill a process, that is reported, and the queue does not hang.
func TestUnkillable(t *testing.T) {
	testenv.NeedRoot(t)
	dir := t.TempDir()
	open(t, dir)
	sleep := copyProgram(t, dir, "sleep", 0o755)
	// The copy behaves like sudo: its command runs completely as root.
	sudo := copyProgram(t, dir, "setpriv", 0o755|os.ModeSetuid)
	open(t, filepath.Dir(shimPath))
	var r Result
	// The timeout has to come after the start of sudo, and not before.
	left := 0
	for limit := 250 * time.Millisecond; left == 0 && limit < testenv.Wait()/2; limit *= 2 {
		f := created(t, Spec{Argv: []string{sudo, "--reuid=0", sleep, "1000"}, Timeout: limit, KillAfter: 10 * time.Millisecond})
		for _, name := range []string{f.dir(testID), f.specPath(testID)} {
			if err := os.Chown(name, 12345, 12345); err != nil {
				t.Fatal(err)
			}
		}
		open(t, string(f))
		code, stderr := runShim(t, f, "setpriv", "--reuid=12345", "--regid=12345", "--clear-groups")
		if code != 0 || stderr != "" {
			t.Fatalf("shim: exit code %d, %q", code, stderr)
		}
		_, r = state(t, f)
		left = killAll(t, dir)
	}
	const want = "cannot kill some of the command's processes: operation not permitted"
	if r.Outcome != TimedOut || r.Code != -1 || r.Error != want || r.Ended.IsZero() {
		t.Errorf("got %v, code %d, %q", r.Outcome, r.Code, r.Error)
	}
	if left != 1 {
		t.Errorf("%d processes were left, want the one", left)
	}
}

// copyProgram copies a program of the system into dir, with the given mode.
func copyProgram(t *testing.T, dir, name string, mode os.FileMode) string {
	t.Helper()
	program, err := os.ReadFile("/usr/bin/" + name)
	if err != nil {
		t.Fatal(err)
	}
	to := filepath.Join(dir, name)
	// Writing to a file takes its set-user-id bit away.
	if err := errors.Join(os.WriteFile(to, program, 0o755), os.Chmod(to, mode)); err != nil {
		t.Fatal(err)
	}
	return to
}

// open lets all users enter a temporary directory and its parent.
func open(t *testing.T, dir string) {
	t.Helper()
	for dir != filepath.Clean(os.TempDir()) && dir != "/" {
		if err := os.Chmod(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		dir = filepath.Dir(dir)
	}
}

// killAll kills the processes that run a program in dir and returns their number.
func killAll(t *testing.T, dir string) (n int) {
	t.Helper()
	table, err := process.List()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range table {
		exe, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", p.PID))
		if err == nil && filepath.Dir(exe) == dir {
			syscall.Kill(p.PID, syscall.SIGKILL)
			n++
		}
	}
	return n
}

func TestShimRefusesTornSpec(t *testing.T) {
	f := created(t, Spec{Argv: []string{"/bin/sh", "-c", "echo here"}})
	info, err := os.Stat(f.specPath(testID))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(f.specPath(testID), info.Size()-1); err != nil {
		t.Fatal(err)
	}
	if code, stderr := runShim(t, f); code != 1 || stderr != "iwx-attempt: attempt record is incomplete or damaged\n" {
		t.Errorf("shim: exit code %d, %q", code, stderr)
	}
	if s, _ := state(t, f); s != NeverStarted {
		t.Errorf("state is %v", s)
	}
}

func TestNewerVersionIsAnError(t *testing.T) {
	f := created(t, Spec{Argv: []string{"true"}})
	file, err := os.OpenFile(f.specPath(testID), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	mark := (&record.Mark{PID: 1}).Encode()
	mark[4]++
	if _, err := file.WriteAt(mark, record.MarkOffset); err != nil {
		t.Fatal(err)
	}
	if _, _, err := f.inspect(testID); err == nil || !strings.Contains(err.Error(), "version") {
		t.Errorf("settled: %v", err)
	}
}

func TestSessionOfAnother(t *testing.T) {
	sleep := exec.Command("sleep", "1000")
	if err := sleep.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { sleep.Process.Kill(); sleep.Wait() }()
	// The recorded process id belongs to another process now, and no process in its session has the
	// pipes open.
	endSession(record.Page{Mark: &record.Mark{PID: sleep.Process.Pid}, Pipes: record.Pipes{1, 2}})
	if err := sleep.Process.Signal(syscall.Signal(0)); err != nil {
		t.Errorf("a stranger was killed: %v", err)
	}
}

// TestFilesRemoved: if the files of a running command are removed, its outcome is unknown. It does
// not count as a failure, which would be repeated.
func TestFilesRemoved(t *testing.T) {
	eachRunner(t, func(t *testing.T, dir string, r Runner) {
		at := t.TempDir()
		spec := sh("touch ready; until [ -e go ]; do sleep 0.01; done")
		spec.Dir = at
		running := start(t, r, spec)
		testenv.Until(t, "the command runs", func() bool { _, err := os.Stat(filepath.Join(at, "ready")); return err == nil })
		if err := os.RemoveAll(filepath.Join(dir, testID.String())); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(at, "go"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if got := await(t, running); got.Outcome != Unknown || got.Error != "the attempt's files were removed while it was running" {
			t.Errorf("%v, %q", got.Outcome, got.Error)
		}
	})
}
