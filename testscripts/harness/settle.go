package harness

import (
	"cmp"
	"path/filepath"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
	"golang.org/x/sys/unix"

	"iwx/lib/state"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// settle is the command "settle [ROOT] [NODE[=STATE]...]". It waits until the manager knows that the nodes (by default
// all) have replayed the whole queue and applied their profiles, and until no daemon is still applying one or is about
// to reload a web server.
//
// NODE=STATE expects another state than current, such as halted. ROOT is the manager's, and defaults to $IWX_ROOT
// or $M.
func settle(ts *testscript.TestScript, neg bool, args []string) {
	if neg {
		ts.Fatalf("usage: settle [ROOT] [NODE[=STATE]...]")
	}
	root := managerRoot(ts)
	if len(args) > 0 && filepath.IsAbs(args[0]) {
		root, args = args[0], args[1:]
	}
	states := map[string]string{}
	for _, arg := range args {
		node, state, _ := strings.Cut(arg, "=")
		states[node] = cmp.Or(state, "current")
	}
	awaitNodes(ts, root, states, func(profile string) bool { return profile == "ok" })
	for server := range running(ts) {
		if listens(server) {
			lockProfile(ts, server)()
			awaitReloads(ts, server)
		}
	}
}

// awaitReloads waits until a server has tried every reload that was requested, except those that the failed reload of
// another server has stopped. It reads the table directly, because opening the state of an earlier version would
// migrate it.
func awaitReloads(ts *testscript.TestScript, root string) {
	db, err := testenv.OpenState(host.At(root).State)
	ts.Check(err)
	defer db.Close()
	count := func(query string, args ...any) (n int) {
		ts.Check(db.QueryRow("SELECT count(*) FROM "+query, args...).Scan(&n))
		return n
	}
	if count(`pragma_table_info('reload') WHERE name = 'held'`) == 0 {
		return
	}
	until(ts, "the web server below "+root+" is reloaded", func() bool {
		return count(`reload WHERE requested > tried AND held != ?`, state.WaitStopped) == 0
	})
}

// awaitNodes waits until the nodes have the given states, or all are current if there are none, and accept is true
// of their profile columns. The profile of a node that is cut off from the manager does not count.
func awaitNodes(ts *testscript.TestScript, root string, states map[string]string, accept func(profile string) bool) {
	until(ts, "the cluster settles", func() bool {
		ts.Check(ts.Exec("iwx-node", "--root", root, "list", "-H", "-o", "node,state,profile,conditions"))
		found := 0
		for line := range strings.Lines(ts.ReadFile("stdout")) {
			fields := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
			node, state, profile := fields[0], fields[1], fields[2]
			if len(states) > 0 && states[node] == "" {
				continue
			}
			cutOff := state == "unreachable" || state == "diverged"
			if state != cmp.Or(states[node], "current") || !cutOff && !accept(profile) {
				return false
			}
			found++
		}
		return found >= len(states)
	})
}

// locked is the command "locked ROOT CMD...". Use it to change files that the daemon there would restore, and to break
// the configuration of a web server, which would exit if that happened between the test and the signal of a reload.
func locked(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: locked ROOT CMD...")
	}
	defer lockProfile(ts, args[0])()
	defer takeLock(ts, host.At(args[0]).ReloadLock)()
	ts.Check(ts.Exec(args[1], args[2:]...))
}

// lockProfile takes the lock that a server holds while it applies its profile.
func lockProfile(ts *testscript.TestScript, root string) (unlock func()) {
	return takeLock(ts, filepath.Join(host.At(root).Run, "profile.lock"))
}

func takeLock(ts *testscript.TestScript, path string) (unlock func()) {
	lock, err := flock.Open(path)
	ts.Check(err)
	until(ts, path+" is free", func() bool {
		return unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil
	})
	return func() { lock.Close() }
}
