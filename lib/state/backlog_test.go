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
	revision := queue.Revision{Kind: queue.RevisionPush, IsOneOff: targets.Scope != queue.ScopeBaseline}
	for _, path := range paths {
		revision.Rules = append(revision.Rules, queue.Rule{Path: path})
		revision.Files = append(revision.Files, queue.Item{Kind: queue.ItemFile, Path: path, Content: []byte(name)})
	}
	l.queue(name, targets, *revision.Command())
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
	l.expect(nil, []string{"add", "old", "new"})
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

// TestOwedPushesStayOwed: a later push has only its own changes, so it replaces none of the earlier ones.
func TestOwedPushesStayOwed(t *testing.T) {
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
