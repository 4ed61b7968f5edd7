package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/rogpeppe/go-internal/testscript"
	"golang.org/x/sys/unix"

	"iwx/lib/ops/sites/render"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/host"
	"iwx/lib/sys/process"
)

// daemons is the key under which a script keeps those it has started, by root.
type daemons struct{}

func running(ts *testscript.TestScript) map[string]*exec.Cmd {
	return ts.Value(daemons{}).(map[string]*exec.Cmd)
}

// asUnit is a script that runs a daemon with the umask of its unit.
const asUnit = `umask 077; exec "$0" "$@"`

// start runs a daemon in the background. Its log is ROOT/queued.log. Negated, it waits until
// the daemon has ended by itself.
func start(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) < 1 {
		ts.Fatalf("usage: [!] start ROOT [FLAG...]")
	}
	root := ts.MkAbs(args[0])
	if former := running(ts)[root]; former != nil { // it ends by itself, and may still have its lock
		until(ts, "the former iwx-queued below "+root+" ends", func() bool { return former.Process.Signal(syscall.Signal(0)) != nil })
	}
	log, err := os.OpenFile(filepath.Join(root, "queued.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	ts.Check(err)
	defer log.Close()
	showLog(ts, log.Name())
	cmd := exec.Command("sh", append([]string{"-c", asUnit, filepath.Join(ts.Getenv("TOOLS"), "iwx-queued"), "--root", root}, args[1:]...)...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = root, log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // a node of a killed test would go on asking for its manager
	cmd.Env = []string{"PATH=" + ts.Getenv("PATH"), "HOME=/no-home", "TMPDIR=" + ts.Getenv("TMPDIR"), "TZ=UTC", "GORACE=" + raceOptions, "SSL_CERT_FILE=" + ts.Getenv("SSL_CERT_FILE")}
	cmd.Env = append(cmd.Env, render.LimitedInTests+"="+ts.Getenv(render.LimitedInTests))
	ts.Check(cmd.Start())
	started, err := process.Get(cmd.Process.Pid)
	ts.Check(err)
	ended := make(chan struct{})
	go func() { cmd.Wait(); close(ended) }()
	running(ts)[root] = cmd
	ts.Defer(func() {
		killTrees([]process.Process{started}) // A killed daemon cannot end its helpers.
		<-ended
	})
	if neg {
		until(ts, "iwx-queued below "+root+" ends", func() bool { return closed(ended) })
		return
	}
	until(ts, "iwx-queued runs below "+root, func() bool {
		if closed(ended) {
			ts.Fatalf("iwx-queued ended:\n%s", ts.ReadFile(filepath.Join(root, "queued.log")))
		}
		return works(ts.Getenv("TOOLS"), root)
	})
}

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// works reports whether a daemon has opened its wake socket, and on a manager
// its API. It asks with the tools in a directory, or with those in PATH if that is "".
func works(tools, root string) bool {
	if !listens(root) {
		return false
	}
	if _, err := os.Stat(filepath.Join(host.At(root).PKI, "ca.key")); err != nil {
		return true // a node
	}
	out, _ := exec.Command(filepath.Join(tools, "iwx-cluster-setup"), "--root", root, "status", "-H", "-o", "manager").Output()
	return string(out) == "answers\n"
}

// listens reports whether a wake socket is open.
func listens(root string) bool {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	dir, err := os.Open(host.At(root).Run)
	if err != nil {
		return false
	}
	defer dir.Close()
	address := fmt.Sprintf("/proc/self/fd/%d/wake", dir.Fd())
	return unix.Connect(fd, &unix.SockaddrUnix{Name: address}) == nil
}

// end ends a daemon as systemd would.
func end(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: end ROOT")
	}
	root := ts.MkAbs(args[0])
	cmd := daemonOf(ts, root)
	ts.Check(cmd.Process.Signal(syscall.SIGTERM))
	until(ts, "iwx-queued below "+root+" ends", func() bool {
		return cmd.Process.Signal(syscall.Signal(0)) != nil
	})
	delete(running(ts), root)
}

// sendSignal sends a signal to a daemon, and waits for the effect: the daemon has ended,
// has stopped, or has read its settings again.
func sendSignal(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: signal SIG ROOT")
	}
	sig := unix.SignalNum("SIG" + args[0])
	if sig == 0 {
		ts.Fatalf("%s is not a signal", args[0])
	}
	root := ts.MkAbs(args[1])
	cmd := daemonOf(ts, root)
	reads := func() int { return strings.Count(ts.ReadFile(filepath.Join(root, "queued.log")), `msg="settings `) }
	before := 0
	if sig == syscall.SIGHUP {
		before = reads()
	}
	if sig == syscall.SIGSTOP { // not while the daemon writes its state, or others would wait for it
		for _, name := range []string{"state.db.next", "state.db.write"} {
			turn, err := flock.Open(filepath.Join(strings.TrimSuffix(root, "/lb"), "var/lib/iwx", name))
			ts.Check(err)
			defer turn.Close()
			ts.Check(flock.Lock(turn))
		}
	}
	ts.Check(cmd.Process.Signal(sig))
	switch sig {
	case syscall.SIGHUP:
		until(ts, "iwx-queued below "+root+" reads its settings", func() bool { return reads() > before })
	case syscall.SIGSTOP:
		ts.Check(unix.Waitid(unix.P_PID, cmd.Process.Pid, nil, unix.WSTOPPED, nil))
	case syscall.SIGKILL:
		until(ts, "the killed iwx-queued is gone", func() bool {
			return cmd.Process.Signal(syscall.Signal(0)) != nil
		})
		delete(running(ts), root)
	}
}

func daemonOf(ts *testscript.TestScript, root string) *exec.Cmd {
	cmd := running(ts)[root]
	if cmd == nil {
		ts.Fatalf("no iwx-queued was started below %s", root)
	}
	return cmd
}
