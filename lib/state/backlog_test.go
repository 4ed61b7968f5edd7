package state_test

import (
	"slices"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/state"
)

// namedLog queues entries on a manager, and remembers a name for each.
type namedLog struct {
	t     *testing.T
	store *state.Store
	names map[uint64]string
}

var forBaseline = queue.Targets{Scope: queue.ScopeBaseline}

func (l *namedLog) queue(name string, targets queue.Targets, command queue.Command) {
	l.t.Helper()
	body, err := command.Encode()
	must(l.t, err)
	op, err := l.store.Append(l.t.Context(), state.Draft{Kind: queue.KindCommand, Targets: targets, Body: body})
	must(l.t, err)
	l.names[op.Seq] = name
}

func (l *namedLog) add(name string, targets queue.Targets) {
	l.queue(name, targets, queue.Command{Argv: []string{"true"}})
}

func (l *namedLog) run(name string, targets queue.Targets) {
	l.t.Helper()
	body, err := (&queue.Command{Argv: []string{"true"}}).Encode()
	must(l.t, err)
	id, err := l.store.Hold(l.t.Context(), state.Held{Targets: targets, Body: body})
	must(l.t, err)
	op, err := l.store.Release(l.t.Context(), id, false, nil)
	must(l.t, err)
	l.names[op.Seq] = name
}

func (l *namedLog) push(name string, targets queue.Targets, paths ...string) {
	var push queue.Push
	for _, path := range paths {
		push.Items = append(push.Items, queue.Item{Kind: queue.ItemFile, Path: path, Content: []byte(name)})
	}
	var command queue.Command
	command.Argv, command.Env, command.Stdin = push.Command()
	l.queue(name, targets, command)
}

// takeOver makes the server web1 the manager.
func (l *namedLog) takeOver(backlog state.Backlog) {
	l.t.Helper()
	_, err := l.store.RaiseEpoch(l.t.Context(), 0, "promoted", 1)
	must(l.t, err)
	must(l.t, l.store.BeginTerm(l.t.Context(), "web1", backlog))
}

func (l *namedLog) expect(overdue, owed []string) {
	l.t.Helper()
	name := func(entries []state.OwedEntry, err error) (names []string) {
		must(l.t, err)
		for _, entry := range entries {
			names = append(names, l.names[entry.Seq])
		}
		return names
	}
	equal(l.t, "overdue", name(l.store.Overdue(l.t.Context())), overdue)
	equal(l.t, "owed", name(l.store.Owed(l.t.Context())), owed)
}

func newNamedLog(t *testing.T) *namedLog {
	t.Parallel()
	return &namedLog{t: t, store: newManager(t), names: map[uint64]string{}}
}

func TestManagerOwesOnlyBaselineAdds(t *testing.T) {
	l := newNamedLog(t)
	for _, targets := range []queue.Targets{queue.Members(), forBaseline} {
		l.run("run", targets)
		l.push("push", targets, "/etc/motd")
		l.queue("site", targets, queue.Command{Argv: []string{"iwx-site", "apply"}})
	}
	l.add("add", queue.Members())
	l.add("baseline add", forBaseline)
	l.expect(nil, []string{"baseline add"})
}

func TestPushesAfterAnOwedCommandRestoreTheirFiles(t *testing.T) {
	l := newNamedLog(t)
	l.push("before", forBaseline, "/a")
	l.add("add", forBaseline)
	l.push("old", forBaseline, "/b")
	l.push("new", queue.Members(), "/b")
	l.push("for another", queue.Nodes("web2"), "/b")
	l.expect(nil, []string{"add", "new"})
}

func TestRestoredManagerOwesTheBaseline(t *testing.T) {
	l := newNamedLog(t)
	l.push("old", forBaseline, "/a")
	l.push("new", forBaseline, "/a")
	l.run("baseline run", forBaseline)
	l.run("run", queue.Members())
	l.queue("packages", forBaseline, queue.Command{Argv: []string{"iwx-cluster-setup", "install"}})
	l.takeOver(state.Backlog{Start: 6})
	l.expect([]string{"new", "baseline run"}, []string{"new", "baseline run", "packages"})

	_, err := l.store.ListBacklog(t.Context())
	must(t, err)
	l.expect([]string{"new", "baseline run"}, []string{"new", "baseline run", "packages"})
}

func TestOwedPushesRevertNoFile(t *testing.T) {
	l := newNamedLog(t)
	l.add("done", queue.Members())
	l.push("a", queue.Members(), "/a")
	l.push("b and c", queue.Members(), "/b", "/c")
	l.add("for another", queue.Nodes("web2"))
	l.takeOver(state.Backlog{Start: 1, Seen: 2, Entries: []uint64{2}})
	all := []string{"a", "b and c"}
	l.expect(all, all)

	l.push("newer a", queue.Members(), "/a")
	l.push("newer b", queue.Members(), "/b")
	l.push("d", queue.Members(), "/d")
	all = []string{"b and c", "newer b"}
	l.expect(all, all)
}

func TestOwnPushesFollowOverdueCommands(t *testing.T) {
	l := newNamedLog(t)
	l.add("for it", queue.Nodes("web1"))
	l.takeOver(state.Backlog{Start: 1})
	l.push("own", queue.Members(), "/a")
	all := []string{"for it", "own"}
	l.expect(all, all)
}

func TestPromotedNodeIsNoLongerListed(t *testing.T) {
	l := newNamedLog(t)
	admit(t, l.store, member("web1", "web1"))
	l.takeOver(state.Backlog{Start: 3})
	for range 2 { // A promotion may be interrupted and repeated.
		must(t, l.store.FinishPromotion(t.Context(), "m1", "root", at(9)))
		nodes, err := l.store.Nodes(t.Context())
		must(t, err)
		servers, err := l.store.Servers(t.Context())
		must(t, err)
		isNode := func(n cluster.Node) bool { return n.Membership != cluster.Managing }
		if len(nodes) != 0 || len(servers) != 2 || slices.ContainsFunc(servers, isNode) {
			t.Errorf("got nodes %+v and servers %+v, want only two managers", nodes, servers)
		}
	}
	id, err := l.store.Identity(t.Context())
	must(t, err)
	equal(t, "ID and start", []any{id.NodeID, id.Start}, []any{"web1", uint64(3)})
}

// expectStandings checks the standing of each push that touches a path, newest first.
func (l *namedLog) expectStandings(path string, want ...string) {
	l.t.Helper()
	pushes, err := l.store.PushesOf(l.t.Context(), []string{path})
	must(l.t, err)
	missed, err := l.store.Missed(l.t.Context(), 0)
	must(l.t, err)
	var got []string
	for _, push := range pushes {
		standing := "applied"
		if missed[push.Seq] {
			standing = "missed"
		}
		got = append(got, l.names[push.Seq]+" "+standing)
	}
	equal(l.t, "pushes of "+path, got, want)
}

func TestStandingOfPushes(t *testing.T) {
	l := newNamedLog(t)
	l.push("before it joined", queue.Members(), "/etc/a")
	l.push("replayed", queue.Members(), "/etc/b")
	l.push("for another", queue.Nodes("web2"), "/etc/c")
	l.push("owed", queue.Members(), "/etc/b")
	l.push("beside", queue.Members(), "/etc-old/a")
	l.takeOver(state.Backlog{Start: 2, Seen: 5, Entries: []uint64{4}})
	l.push("own", queue.Members(), "/etc/a")

	l.expectStandings("/etc/a", "own applied", "before it joined missed")
	l.expectStandings("/etc/b/below", "owed missed", "replayed applied")
	l.expectStandings("/etc", "own applied", "owed missed", "for another missed", "replayed applied", "before it joined missed")
	l.expectStandings("/usr")
}

// expectTracked checks the tracked pushes that are in effect for some paths, newest first.
func (l *namedLog) expectTracked(paths []string, want ...string) {
	l.t.Helper()
	var got []string
	must(l.t, l.store.Tracked(l.t.Context(), paths, func(push state.TrackedPush) error {
		got = append(got, l.names[push.Seq])
		return nil
	}))
	equal(l.t, "tracked pushes", got, want)
}

func TestOverwrittenPushesAreNotRead(t *testing.T) {
	l := newNamedLog(t)
	l.push("first", forBaseline, "/etc/a")
	l.push("second", forBaseline, "/etc/a")
	l.push("both", forBaseline, "/etc/b", "/etc/c")
	l.push("half", forBaseline, "/etc/b")
	l.push("untracked", queue.Members(), "/etc/a")
	l.expectTracked(nil, "half", "both", "second")
	l.expectTracked([]string{"/etc/c"}, "both")
	l.expectTracked([]string{"/etc"}, "half", "both", "second")
	l.expectTracked([]string{"/etc-old"})

	cancel := queue.Void{Seq: 2, Disposition: queue.Cancelled}
	_, err := l.store.Append(t.Context(), state.Draft{Kind: queue.KindVoid, Targets: forBaseline, Body: cancel.Encode()})
	must(t, err)
	l.expectTracked([]string{"/etc/a"}, "first")
	l.push("all", forBaseline, "/etc/a", "/etc/b", "/etc/c")
	l.expectTracked(nil, "all")
}
