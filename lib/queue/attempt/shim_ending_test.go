package attempt

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"iwx/lib/sys/testenv"
)

// The tests below check how commands end, and that nothing is left of them.

// runTooLong runs a command with a short timeout, and repeats it with longer ones until it has got
// far enough for the test: the time that a shell needs to start depends on the machine.
func runTooLong(t *testing.T, c *Shims, spec *Spec, farEnough func(Result) bool) Result {
	t.Helper()
	for spec.Timeout = 250 * time.Millisecond; ; spec.Timeout *= 2 {
		if r := run(t, c, *spec); farEnough(r) || spec.Timeout > testenv.Wait()/4 {
			return r
		}
	}
}

// saysReady reports whether a command has printed that it is ready.
func saysReady(r Result) bool { return strings.HasPrefix(string(r.Stdout.Head), "ready\n") }

func TestTimeoutEndsEverything(t *testing.T) {
	c := newChild(t, t.TempDir())
	file := filepath.Join(t.TempDir(), "pids")
	// Start processes that ignore SIGTERM: one in a session of its own, and one without its
	// parent, after a double fork.
	spec := sh(fmt.Sprintf(`
		trap '' TERM
		stay='echo $$ >>%s; while :; do sleep 1; done'
		setsid sh -c "$stay" &
		(setsid sh -c "$stay" &) &
		sh -c "$stay"`, file))
	spec.KillAfter = 200 * time.Millisecond
	r := runTooLong(t, c, &spec, func(Result) bool {
		b, _ := os.ReadFile(file)
		if strings.Count(string(b), "\n") == 3 {
			return true
		}
		os.Remove(file)
		return false
	})
	if r.Outcome != TimedOut || r.Signal != int(syscall.SIGKILL) || r.Code != -1 {
		t.Errorf("got %v, code %d, signal %d", r.Outcome, r.Code, r.Signal)
	}
	if least := spec.Timeout + spec.KillAfter; r.Duration < least {
		t.Errorf("ended after %v, before %v", r.Duration, least)
	}
	for _, pid := range pids(t, file, 3) {
		if alive(pid) {
			t.Errorf("process %d survived the timeout", pid)
		}
	}
}

func TestTimeoutAsksFirst(t *testing.T) {
	spec := sh(`trap 'echo asked; exit 5' TERM; echo ready; while :; do sleep 0.05; done`)
	spec.KillAfter = time.Hour
	r := runTooLong(t, newChild(t, t.TempDir()), &spec, saysReady)
	if r.Outcome != TimedOut || r.Code != 5 || string(r.Stdout.Head) != "ready\nasked\n" {
		t.Errorf("got %v, code %d, output %q", r.Outcome, r.Code, r.Stdout.Head)
	}
}

func TestTimeoutReachesStopped(t *testing.T) {
	spec := sh(`trap 'exit 6' TERM; echo ready; kill -STOP $$`)
	spec.KillAfter = time.Hour
	if r := runTooLong(t, newChild(t, t.TempDir()), &spec, saysReady); r.Outcome != TimedOut || r.Code != 6 {
		t.Errorf("got %v, code %d, signal %d", r.Outcome, r.Code, r.Signal)
	}
}

// TestStop: a stopped command ends with all that it started, though it ignores SIGTERM and has no time
// limit, and its result says who stopped it, whatever its exit code is.
func TestStop(t *testing.T) {
	c := newChild(t, t.TempDir())
	for _, tt := range []struct {
		name, trap   string
		code, signal int
	}{{"ignores SIGTERM", "trap '' TERM", -1, int(syscall.SIGKILL)}, {"ends well", "trap 'exit 0' TERM", 0, 0}} {
		file := filepath.Join(t.TempDir(), "pids")
		spec := sh(fmt.Sprintf(`%s; setsid sh -c "trap '' TERM; echo \$\$ >%s; while :; do sleep 0.1; done" & while :; do sleep 0.05; done`, tt.trap, file))
		spec.KillAfter = 200 * time.Millisecond
		running, err := c.Start(t.Context(), testID, spec)
		if err != nil {
			t.Fatal(err)
		}
		testenv.Until(t, "it runs", func() bool { b, _ := os.ReadFile(file); return strings.HasSuffix(string(b), "\n") })
		for range 2 {
			if err := c.Stop(testID, "stopped by root"); err != nil {
				t.Fatal(err)
			}
		}
		r := await(t, running)
		if r.Outcome != Stopped || r.Error != "stopped by root" || r.Code != tt.code || r.Signal != tt.signal {
			t.Errorf("%s: got %v, %q, code %d, signal %d", tt.name, r.Outcome, r.Error, r.Code, r.Signal)
		}
		if pid := pids(t, file, 1)[0]; alive(pid) {
			t.Errorf("%s: process %d survived", tt.name, pid)
		}
		if err := c.Remove(testID); err != nil {
			t.Error(err)
		}
		if err := c.Stop(testID, "stopped by root"); err != nil {
			t.Errorf("%s: without files: %v", tt.name, err)
		}
	}
}

func TestLeftoversEnd(t *testing.T) {
	c := newChild(t, t.TempDir())
	file := filepath.Join(t.TempDir(), "pids")
	spec := sh(fmt.Sprintf(`
		stay='echo $$ >>%[1]s; exec sleep 1000'
		setsid sh -c "$stay" >/dev/null 2>&1 &
		(sh -c "$stay" &)
		sh -c "trap '' TERM; $stay" &
		while [ $(wc -l <%[1]s) -lt 3 ]; do sleep 0.01; done
		exit 3`, file))
	spec.KillAfter = 100 * time.Millisecond
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	r := run(t, c, spec)
	if r.Outcome != Exited || r.Code != 3 {
		t.Errorf("got %v, code %d; the leftovers must not change it", r.Outcome, r.Code)
	}
	for _, pid := range pids(t, file, 3) {
		if alive(pid) {
			t.Errorf("process %d was left running", pid)
		}
	}
}

// mount mounts a file system for the test, or skips it.
func mount(t *testing.T, kind, options string) string {
	t.Helper()
	testenv.NeedRoot(t)
	dir := t.TempDir()
	if err := syscall.Mount("iwx-test", dir, kind, 0, options); err != nil {
		t.Skip("mounting takes root: ", err)
	}
	t.Cleanup(func() { syscall.Unmount(dir, syscall.MNT_DETACH) })
	return dir
}

func TestDiskFull(t *testing.T) {
	dir := mount(t, "tmpfs", "size=1m")
	c := newChild(t, dir)
	// The space for the result is reserved from the start.
	r := run(t, c, sh("cat /dev/zero >"+dir+"/fill 2>/dev/null; exit 9"))
	if r.Outcome != Exited || r.Code != 9 {
		t.Errorf("got %v, code %d", r.Outcome, r.Code)
	}
	fill(t, filepath.Join(dir, "fill"))
	if _, err := c.Start(t.Context(), testID, sh("true")); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("Start on a full disk: %v", err)
	}
	if ids, err := c.List(); len(ids) != 0 || err != nil {
		t.Errorf("left %v, %v", ids, err)
	}
}

// fill appends to a file until its disk is full.
func fill(t *testing.T, path string) {
	t.Helper()
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for block := make([]byte, 4096); err == nil; {
		_, err = file.Write(block)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
}

func TestWaitCanBeCalledOff(t *testing.T) {
	c := newChild(t, t.TempDir())
	gate := filepath.Join(t.TempDir(), "gate")
	running, err := c.Start(t.Context(), testID, sh("until [ -e "+gate+" ]; do sleep 0.01; done; echo through"))
	if err != nil {
		t.Fatal(err)
	}
	found, err := c.Find(t.Context(), testID)
	if err != nil || found.State != Alive {
		t.Fatalf("Find: %v, %v", found.State, err)
	}
	for _, waiter := range []Running{running, found.Running} {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
		if _, err := waiter.Wait(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Wait: %v", err)
		}
		cancel()
	}
	if err := os.WriteFile(gate, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, waiter := range []Running{running, found.Running} {
		if r := await(t, waiter); string(r.Stdout.Head) != "through\n" {
			t.Errorf("output %q", r.Stdout.Head)
		}
	}
}

func TestOutputString(t *testing.T) {
	tests := []struct {
		name string
		out  Output
		want string
	}{
		{"empty", Output{}, ""},
		{"text", Output{Head: []byte("a\tb\n"), Size: 4}, "a\tb\n"},
		{"rune across the parts", Output{Head: []byte("\xc3"), Tail: []byte("\xbc"), Size: 2}, "ü"},
		{"left out", Output{Head: []byte("a"), Tail: []byte("z"), Size: 1236}, "a\n… 1234 bytes omitted …\nz"},
		{"terminal", Output{Head: []byte("\x1b[2J\r\x7f\u009b\xff"), Size: 9}, `\x1b[2J\x0d\x7f\u009b\xff`},
	}
	for _, tt := range tests {
		if got := tt.out.String(); got != tt.want {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}

// TestStopProgram: another process than the runner stops the attempts of one program, and returns when they have ended.
func TestStopProgram(t *testing.T) {
	dir := t.TempDir()
	c := newChild(t, dir)
	file := filepath.Join(t.TempDir(), "pids")
	running, err := c.Start(t.Context(), testID, sh("echo $$ >"+file+"; while :; do sleep 0.05; done"))
	if err != nil {
		t.Fatal(err)
	}
	testenv.Until(t, "it runs", func() bool { b, _ := os.ReadFile(file); return strings.HasSuffix(string(b), "\n") })
	for _, program := range []string{"iwx-site", "sh"} {
		if err := StopProgram(t.Context(), dir, program, "stopped for "+program); err != nil {
			t.Fatal(err)
		}
		if runs := alive(pids(t, file, 1)[0]); runs != (program != "sh") {
			t.Errorf("after %s was stopped, sh runs: %t", program, runs)
		}
	}
	if r := await(t, running); r.Outcome != Stopped || r.Error != "stopped for sh" {
		t.Errorf("got %v, %q", r.Outcome, r.Error)
	}
}
