//go:build !lab

package haproxy

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"

	"iwx/lib/lb"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/testenv"
)

func TestInstanceThatWasKilledIsStartedAgain(t *testing.T) {
	e, key := newEngine(t), testenv.FreePort(t, "127.0.0.9")
	a := newEcho(t, "web1", "127.0.0.1")
	want := table1(key, lb.Virtual{}, reals{a.addr: a.real(100)})
	apply(t, e, want)
	was := masterStatus(t, e)
	for _, pid := range append(was.workers, was.pid) {
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
	}
	testenv.Until(t, "nobody answers", func() bool { return len(observe(t, e)) == 0 })
	apply(t, e, want)
	mustDial(t, key)
}

func TestInterruptedChangeIsMadeGood(t *testing.T) {
	e, key := newEngine(t), testenv.FreePort(t, "127.0.0.9")
	a := newEcho(t, "web1", "127.0.0.1")
	want := table1(key, lb.Virtual{}, reals{a.addr: a.real(100)})
	apply(t, e, want)
	// The configuration was written but not loaded.
	changed := table1(key, lb.Virtual{Scheduler: "sh"}, reals{a.addr: a.real(100)})
	if err := atomicfile.Write(e.config, []byte(e.configText(changed)), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := observe(t, e); len(got) != 1 || !got[key].Unknown {
		t.Errorf("the engine reports an unknown configuration as %v", got)
	}
	apply(t, e, changed)
	// The file was deleted, or changed by hand.
	for _, spoil := range []func() error{
		func() error { return os.Remove(e.config) },
		func() error { return os.WriteFile(e.config, []byte("global\n"), 0o600) },
	} {
		if err := spoil(); err != nil {
			t.Fatal(err)
		}
		apply(t, e, want)
		mustDial(t, key)

		// A replaced manager has to stop balancing in this state too.
		if err := spoil(); err != nil {
			t.Fatal(err)
		}
		apply(t, e, lb.Table{})
		testenv.Until(t, "it takes no connection", func() bool { _, err := dial(key); return err != nil })
		apply(t, e, want)
	}
}

func TestReloadThatFailsLeavesWhatWas(t *testing.T) {
	e, key := newEngine(t), testenv.FreePort(t, "127.0.0.9")
	a := newEcho(t, "web1", "127.0.0.1")
	want := table1(key, lb.Virtual{}, reals{a.addr: a.real(100)})
	apply(t, e, want)
	held := mustDial(t, key)
	worse := table1(a.addr, lb.Virtual{}, reals{}) // a port that is taken
	worse[key] = want[key]
	text := e.configText(worse)
	if err := e.checkDraft(t.Context(), e.programs[0], text); err != nil {
		t.Fatal(err)
	}
	if err := e.reload(t.Context(), markOf(text)); err == nil || fault.HintOf(err) == "" {
		t.Errorf("the error is %v, hint %q", err, fault.HintOf(err))
	}
	if got := observe(t, e); !reflect.DeepEqual(got, want) {
		t.Errorf("got\n%v\nwant\n%v", got, want)
	}
	mustDial(t, key)
	if err := held.say("hello"); err != nil {
		t.Error(err)
	}
	want[key].Servers[a.addr] = a.real(50)
	apply(t, e, want)
}

func TestPortThatIsTakenIsLeftOut(t *testing.T) {
	e, key := newEngine(t), testenv.FreePort(t, "127.0.0.9")
	a := newEcho(t, "web1", "127.0.0.1")
	want := table1(key, lb.Virtual{}, reals{a.addr: a.real(100)})
	for k, v := range table1(a.addr, lb.Virtual{Name: "http on 127.0.0.1"}, reals{a.addr: a.real(100)}) {
		want[k] = v
	}
	for range 2 {
		err := e.Apply(t.Context(), lb.Diff(want, observe(t, e)))
		if text := fmt.Sprintf("http on 127.0.0.1: another program on this server uses port %d", a.addr.Port()); err == nil || err.Error() != text {
			t.Errorf("the error is %v, want %s", err, text)
		}
		if hint := fmt.Sprintf("ss -ltnp 'sport = :%d'", a.addr.Port()); fault.HintOf(err) != hint {
			t.Errorf("the hint is %q, want %q", fault.HintOf(err), hint)
		}
		mustDial(t, key)
	}
	if n := masterStatus(t, e).reloads; n != 0 {
		t.Errorf("what cannot be done was tried with %d reloads", n)
	}
}

func TestWithoutHAProxyNothingIsChanged(t *testing.T) {
	e := newEngine(t)
	e.programs = []string{"haproxy-that-is-not-there"}
	key := addr("127.0.0.9:8080")
	if got := observe(t, e); len(got) != 0 {
		t.Errorf("it has %v", got)
	}
	err := e.Apply(t.Context(), lb.Diff(table1(key, lb.Virtual{}, reals{}), lb.Table{}))
	if err == nil || err.Error() != "haproxy is not installed on this server" || !strings.HasSuffix(fault.HintOf(err), "install haproxy") {
		t.Errorf("the error is %v, hint %q", err, fault.HintOf(err))
	}
	if _, err := os.Stat(e.dir); !os.IsNotExist(err) {
		t.Errorf("%s was made: %v", e.dir, err)
	}
	if list, err := e.Sessions(t.Context()); len(list) != 0 || err != nil {
		t.Errorf("sessions %v, %v", list, err)
	}
	if err := e.End(t.Context(), key); err != nil {
		t.Error(err)
	}
}

// TestAnotherHAProxyGoesOn runs an administrator's HAProxy beside that of iwx.
func TestAnotherHAProxyGoesOn(t *testing.T) {
	e, key, theirs := newEngine(t), testenv.FreePort(t, "127.0.0.9"), testenv.FreePort(t, "127.0.0.9")
	a := newEcho(t, "web1", "127.0.0.1")
	dir := t.TempDir()
	file := filepath.Join(dir, "haproxy.cfg")
	config := fmt.Sprintf("defaults\n mode tcp\n timeout connect 1s\n timeout client 1m\n timeout server 1m\nlisten x\n bind %s\n server s %s\n", theirs, a.addr)
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(e.programs[1], "-W", "-db", "-f", file)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Signal(syscall.SIGTERM); _ = cmd.Wait() })
	testenv.Until(t, "theirs listens", func() bool { c, err := dial(theirs); return err == nil && c.Close() == nil })
	held := mustDial(t, theirs)
	apply(t, e, table1(key, lb.Virtual{}, reals{a.addr: a.real(100)}))
	apply(t, e, table1(key, lb.Virtual{Scheduler: "lc"}, reals{a.addr: a.real(100)}))
	apply(t, e, lb.Table{})
	if err := held.say("hello"); err != nil {
		t.Error(err)
	}
	mustDial(t, theirs)
	if text, err := os.ReadFile(file); err != nil || string(text) != config {
		t.Errorf("their configuration: %v\n%s", err, text)
	}
}

// On an overloaded server, the HAProxy that one pass has started comes up after the next pass has found none.
func TestInstanceThatCameUpLateIsNotEnded(t *testing.T) {
	e, key := newEngine(t), testenv.FreePort(t, "127.0.0.9")
	a := newEcho(t, "web1", "127.0.0.1")
	want := table1(key, lb.Virtual{}, reals{a.addr: a.real(100)})
	apply(t, e, want)
	before, held := masterStatus(t, e), mustDial(t, key)
	if err := e.settle(t.Context(), worker{running: false}, want, false); err != nil {
		t.Fatal(err)
	}
	if after := masterStatus(t, e); after.pid != before.pid {
		t.Errorf("master %d was replaced by %d", before.pid, after.pid)
	}
	if err := held.say("hello"); err != nil {
		t.Errorf("a connection from before: %v", err)
	}
}
