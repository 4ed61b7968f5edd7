package harness

import (
	"cmp"
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/cluster/standby"
	"iwx/lib/state"
	"iwx/lib/sys/host"
)

// This file changes the roles of a script's servers. It runs the commands that an administrator would, and does the
// work of systemd and NFS: it stops and starts the daemons, and points the nodes' links at the new manager's share.

// share is the default share, below a server's root. On the nodes of a script with sites, it is a symbolic link.
const share = "srv/iwx"

// managerRoot returns the root directory of the script's current manager.
func managerRoot(ts *testscript.TestScript) string {
	return cmp.Or(ts.Getenv("IWX_ROOT"), ts.Getenv("M"))
}

// run runs a command that has to succeed, shows it in the script's log, and returns its output.
func run(ts *testscript.TestScript, command string, args ...string) string {
	ts.Logf("> %s %s", command, strings.Join(args, " "))
	ts.Check(ts.Exec(command, args...))
	return ts.ReadFile("stdout")
}

// nameOf returns the name of the server below a root.
func nameOf(ts *testscript.TestScript, root string) string {
	return strings.TrimSpace(table(ts, "iwx-cluster-setup status -H -o name", "--root", root))
}

// switchOver is the command "switch-over [-as-is] ROOT". It does what iwx-node reboot --all does at the manager's turn:
// the node at ROOT takes over, and the old manager rejoins as the standby. With -as-is, the node is the standby already,
// and may be behind.
func switchOver(ts *testscript.TestScript, neg bool, args []string) {
	isAsIs := len(args) == 2 && args[0] == "-as-is"
	if neg || len(args) != 1 && !isAsIs {
		ts.Fatalf("usage: switch-over [-as-is] ROOT")
	}
	former, successor := managerRoot(ts), ts.MkAbs(args[len(args)-1])
	if !isAsIs {
		prepareStandby(ts, successor)
	}
	end(ts, false, []string{successor})
	promote(ts, successor)
	awaitExit(ts, former)
	completePromotion(ts, successor)
	rejoin(ts, former)
}

// failOver is the command "fail-over ROOT". The manager is killed, the node at ROOT replaces it, and the old manager
// then comes back and rejoins as the standby. The cluster needs another node, which tells it of its successor.
func failOver(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: fail-over ROOT")
	}
	successor := ts.MkAbs(args[0])
	prepareFailover(ts, successor)
	sendSignal(ts, false, []string{"KILL", managerRoot(ts)})
	end(ts, false, []string{successor})
	replaceDeadManager(ts, successor)
}

// prepareFailover makes a node the standby, and waits until it has all that it needs without the manager.
func prepareFailover(ts *testscript.TestScript, root string) {
	prepareStandby(ts, root)
	backUpEarly(ts, root)
	awaitMirror(ts, root)
}

// replaceDeadManager promotes the standby, and rejoins the old manager. Neither daemon may be running.
func replaceDeadManager(ts *testscript.TestScript, successor string) {
	former := managerRoot(ts)
	promote(ts, successor, "--fenced")
	completePromotion(ts, successor)
	awaitNodes(ts, successor, nil, func(string) bool { return true })

	// Both managers would listen at the same loopback address, so the new one makes room for a moment.
	end(ts, false, []string{successor})
	start(ts, true, []string{former})
	start(ts, false, []string{successor})
	for _, root := range slices.Sorted(maps.Keys(running(ts))) {
		// A node that has met the replaced manager would wait for half a minute before it connects again.
		if root != former && root != successor && listens(root) {
			end(ts, false, []string{root})
			start(ts, false, []string{root})
		}
	}
	rejoin(ts, former)
}

// prepareStandby makes a node the standby unless it is already, and waits until it can take over.
func prepareStandby(ts *testscript.TestScript, root string) {
	run(ts, "iwx-node", "--root", managerRoot(ts), "edit", nameOf(ts, root), "--standby", "--wait-timeout", ts.Getenv("WAIT"))
}

// backUpEarly does the work of setup.EarlyBackup, which needs systemd: if the standby cannot open the manager's last
// backup, it creates one, and waits until the standby has a copy.
func backUpEarly(ts *testscript.TestScript, root string) {
	manager := managerRoot(ts)
	store, err := state.Open(context.Background(), host.At(manager).State)
	ts.Check(err)
	defer store.Close()
	needed, err := store.NeedsBackup(context.Background(), time.Now())
	ts.Check(err)
	if !needed {
		return
	}
	run(ts, "iwx-cluster-setup", "--root", manager, "backup")
	const copied = `cd "$0"/var/lib/iwx/backups && test -f "$1"/var/lib/iwx/backups/$(ls *.backup | tail -n 1)`
	waitFor(ts, false, []string{"sh", "-c", copied, manager, root})
}

// awaitMirror waits until the standby has all files that the manager has now.
func awaitMirror(ts *testscript.TestScript, root string) {
	now := time.Now()
	until(ts, "the mirror below "+root+" is up to date", func() bool {
		mirror, err := standby.ReadState(filepath.Join(root, "srv/iwx-mirror"))
		ts.Check(err)
		return mirror.AsOf().After(now)
	})
}

// promote runs the part of a promotion that comes before the start of the new manager's daemon.
func promote(ts *testscript.TestScript, root string, flags ...string) {
	unlinkShare(ts, root)
	command := append([]string{"iwx-standby", "--root", root, "promote"}, flags...)
	ts.Logf("> %s", strings.Join(command, " "))
	exits(ts, false, append([]string{"4"}, command...))
	ts.Setenv("IWX_ROOT", root)
	for node := range running(ts) {
		if unlinkShare(ts, node) {
			linkShare(ts, node)
		}
	}
}

func completePromotion(ts *testscript.TestScript, root string) {
	start(ts, false, []string{root})
	run(ts, "iwx-standby", "--root", root, "promote")
}

// awaitExit waits until the daemon of a replaced manager has stopped by itself.
func awaitExit(ts *testscript.TestScript, root string) {
	daemon := daemonOf(ts, root)
	until(ts, "iwx-queued below "+root+" ends", func() bool { return daemon.Process.Signal(syscall.Signal(0)) != nil })
}

// rejoin makes a replaced manager the standby, starts it, and waits until it has connected.
func rejoin(ts *testscript.TestScript, root string) {
	run(ts, "iwx-standby", "--root", root, "rejoin")
	linkShare(ts, root)
	start(ts, false, []string{root})
	name := nameOf(ts, root)
	until(ts, name+" connects to the new manager", func() bool {
		return table(ts, "iwx-node status -H -o state", "--root", managerRoot(ts), name) != "unreachable\n"
	})
}

// unlinkShare removes a node's link to the manager's share, and reports whether there was one.
func unlinkShare(ts *testscript.TestScript, root string) bool {
	link := filepath.Join(root, share)
	if _, err := os.Readlink(link); err != nil {
		return false
	}
	ts.Check(os.Remove(link))
	return true
}

// linkShare gives a node the share of the current manager. It replaces an empty mount point.
func linkShare(ts *testscript.TestScript, root string) {
	link := filepath.Join(root, share)
	ts.Check(os.MkdirAll(filepath.Dir(link), 0o755))
	if err := os.Remove(link); !os.IsNotExist(err) {
		ts.Check(err)
	}
	ts.Check(os.Symlink(filepath.Join(managerRoot(ts), share), link))
}
