package nodestatus

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/state"
)

// now is the time in the tests. The pages are those of a manager.
var now = time.Unix(10000, 0)

func row(name, word string) Row {
	return Row{Node: cluster.Node{Name: name, Membership: cluster.Member, LastSeen: now, Status: cluster.Status{State: word}}}
}

// seen returns the rows with their conditions.
func seen(t *testing.T, rows ...Row) []Row {
	t.Helper()
	server := &local.Server{Identity: &cluster.Identity{Role: cluster.RoleManager}}
	if slices.ContainsFunc(rows, func(r Row) bool { return r.Halted() }) { // Their hints depend on the entry.
		store, err := state.Create(t.Context(), filepath.Join(t.TempDir(), "state.db"))
		if err != nil {
			t.Fatal(err)
		}
		defer store.Close()
		server.Store = store
	}
	server.Now = func() time.Time { return now }
	for i := range rows {
		var err error
		if rows[i].Conditions, err = Conditions(t.Context(), server, &rows[i].Node); err != nil {
			t.Fatal(err)
		}
	}
	return rows
}

// shown returns the error column of a row, and the hints of a page with these rows.
func shown(t *testing.T, rows ...Row) (trouble string, hints []string) {
	t.Helper()
	seen(t, rows...)
	var stderr strings.Builder
	c := &cli.Context{Stderr: &stderr}
	if err := c.FinishStatus(cli.Output{}, All(rows)); (err != nil) != (stderr.Len() > 0) {
		t.Errorf("%v, hints %q", err, stderr.String())
	}
	for line := range strings.Lines(stderr.String()) {
		hints = append(hints, strings.TrimPrefix(strings.TrimSpace(line), "hint: "))
	}
	return rows[0].Trouble(now), hints
}

func TestVerdict(t *testing.T) {
	silent := row("web9", "halted")
	silent.SilentSince = time.Unix(2, 0)
	tests := []struct {
		rows []Row
		want string
	}{
		{nil, "no nodes yet: iwx-node add NAME"},
		{[]Row{row("web1", "current")}, "1 node: current"},
		{[]Row{row("web1", "current"), row("web2", "current")}, "2 nodes: current"},
		{[]Row{row("web1", "current"), row("web2", "replaying")}, "2 nodes: 1 current, 1 replaying"},
		{[]Row{row("web1", "halted")}, "1 node: 1 halted (web1)"},
		{[]Row{row("web1", "paused"), row("web2", "current"), silent, row("web3", "halted"), row("web4", "halted")},
			"5 nodes: 2 halted (web3, web4), 1 unreachable (web9), 1 paused (web1), 1 current"},
		{[]Row{row("a", "diverged"), row("b", "diverged"), row("c", "diverged"), row("d", "diverged"), row("e", "diverged"), row("f", "diverged")},
			"6 nodes: 6 diverged (a, b, c, d and 2 more)"},
	}
	for _, tt := range tests {
		if got := Verdict(seen(t, tt.rows...)); got != tt.want {
			t.Errorf("%q, want %q", got, tt.want)
		}
	}
}

// TestSeverity: an unknown state counts as a failure.
func TestSeverity(t *testing.T) {
	for word, want := range map[string]condition.Severity{
		"current": condition.OK, "replaying": condition.OK, "paused": condition.OK,
		"halted": condition.Failed, "unknown outcome": condition.Failed, "diverged": condition.Failed, "rewound": condition.Failed,
		"needs resync": condition.Failed, "needs upgrade": condition.Failed, "new word": condition.Failed, "unreachable": condition.Unknown, "": condition.Unknown,
	} {
		r := row("web1", word)
		if got := Queue(&r.Node); got.Severity != want {
			t.Errorf("%q is %s, want %s", word, got.Severity, want)
		}
	}
}

// TestOthers: everything that needs attention is in the verdict, the column of errors and the
// hints. For a silent node, other conditions are not shown, since they are unknown.
func TestOthers(t *testing.T) {
	hung, drifted, fine, unknown := row("web1", "current"), row("web2", "current"), row("web3", "current"), row("web4", "current")
	hung.Status.Mounts = []converge.MountHealth{{Path: "/srv/a", State: converge.MountMissing, Error: "it is not mounted"}, {Path: "/srv/b", State: converge.MountHung, Since: now.Add(-time.Minute).UnixMilli()}}
	drifted.Status.Sites = &site.Report{Drifts: []site.Drift{{Domain: "a.example", Description: "user a is missing"}}, More: 2}
	fine.Status.Mounts, fine.Status.Sites = []converge.MountHealth{{Path: "/srv/b", State: converge.MountOK}}, &site.Report{Sites: 1}
	unknown.Status.Sites = &site.Report{Error: "it took too long"}
	silent := hung
	silent.Name, silent.SilentSince = "web9", now
	rows := seen(t, hung, drifted, fine, unknown, silent)
	want := "5 nodes: 1 unreachable (web9), 4 current; storage missing on web1; storage hung on web1; sites drifted on web2; sites unknown on web4"
	if got := Verdict(rows); got != want {
		t.Errorf("%q, want %q", got, want)
	}
	for i, want := range []string{
		"storage /srv/a: missing: it is not mounted (and 1 more)", "sites a.example: drifted: user a is missing (and 1 more)", "", "sites: unknown: it took too long", "",
	} {
		if got := rows[i].Trouble(now); got != want {
			t.Errorf("%s: %q, want %q", rows[i].Name, got, want)
		}
	}
	if _, hints := shown(t, drifted, unknown); !slices.Equal(hints, []string{"iwx-site sync web2", "iwx-site check --node web4"}) {
		t.Errorf("hints %q", hints)
	}
}

func blocked(name, word string, seq uint64) Row {
	r := row(name, word)
	r.Status.Blocked = &cluster.Blocked{Seq: seq, Attempts: 1, Error: "no luck"}
	return r
}

// TestHints: every node with a problem has a hint, the most severe first, and
// nodes with the same problem share one.
func TestHints(t *testing.T) {
	silent := row("web9", "current")
	silent.SilentSince = time.Unix(2, 0)
	stuck := row("web8", "halted")
	stuck.Status.Blocked = &cluster.Blocked{Seq: 3, Error: "disk full"}
	many := []Row{row("ok", "current")}
	for _, name := range []string{"a", "b", "c", "d", "e", "f", "g", "h"} {
		r := silent
		r.Name = name
		many = append(many, r)
	}
	ahead, back, claims := row("web1", "diverged"), row("web2", "rewound"), row("web3", "rewound")
	ahead.MaybeLostFrom, back.MaybeLostFrom = 4, 4
	unknown := []string{"check on web3 how far entry 5 got", "if it finished: iwx-queue done --yes web3 5", "to run it again: iwx-queue retry web3",
		"to continue without it: iwx-queue skip --yes web3 5"}
	for name, tt := range map[string]struct {
		rows []Row
		want []string
	}{
		"none":          {[]Row{row("web1", "current"), row("web2", "paused"), row("web4", "replaying")}, nil},
		"two":           {[]Row{blocked("web1", "halted", 5), row("web2", "current"), blocked("web4", "halted", 5)}, haltHints(5, "web1", "web4")},
		"apart":         {[]Row{blocked("web1", "halted", 5), blocked("web4", "halted", 6)}, append(haltHints(5, "web1"), haltHints(6, "web4")...)},
		"gravest first": {[]Row{silent, blocked("web3", "unknown outcome", 5), stuck}, append(unknown, "on web8: journalctl -u iwx-queued", "no response from web9: check power and network; if the server is up, log in and run: iwx-cluster-setup status")},
		"diverged":      {[]Row{ahead, back, claims}, []string{"recover the lost entries from web1: iwx-queue recover; or discard them: iwx-queue accept web1", "recover the lost entries from web2: iwx-queue recover; or discard them: iwx-queue accept web2", "on web3: journalctl -u iwx-queued"}},
		"all of them":   {many, []string{"no response from a b c d e f g h: check power and network; if the server is up, log in and run: iwx-cluster-setup status"}},
	} {
		if _, got := shown(t, tt.rows...); !slices.Equal(got, tt.want) {
			t.Errorf("%s: %q, want %q", name, got, tt.want)
		}
	}
	var apart []Row
	for i := range 9 {
		apart = append(apart, blocked("web"+string(rune('1'+i)), "halted", uint64(i+1)))
	}
	if _, got := shown(t, apart...); len(got) != 25 || got[24] != "3 more hints are not shown; check each server separately to see them" {
		t.Errorf("%q", got)
	}
}

// TestFetch: a node that lacks an entry is not current, and is reported only
// after a while.
func TestFetch(t *testing.T) {
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	for name, tt := range map[string]struct {
		word                   string
		queued, joined, heard  time.Duration // ago
		began                  time.Duration
		state, trouble, advice string
	}{
		"on its way":         {"current", time.Second, time.Hour, time.Hour, time.Hour, "current", "", ""},
		"for a while":        {"current", 90 * time.Second, time.Hour, time.Hour, time.Hour, "fetching", "has not fetched entry 8 for 1m", ""},
		"while it replays":   {"replaying", 90 * time.Second, time.Hour, time.Hour, time.Hour, "fetching", "has not fetched entry 8 for 1m", ""},
		"too long":           {"current", 2 * time.Minute, time.Hour, time.Hour, time.Hour, "fetching", "has not fetched entry 8 for 2m", "on web1: iwx-cluster-setup status"},
		"it is new":          {"current", time.Hour, time.Second, time.Second, time.Hour, "current", "", ""},
		"it is back":         {"current", time.Hour, time.Hour, 4 * time.Second, time.Hour, "current", "", ""},
		"the manager is new": {"current", time.Hour, time.Hour, time.Hour, time.Second, "current", "", ""},
		"halted besides":     {"halted", time.Hour, time.Hour, time.Hour, time.Hour, "halted", "", "on web1: journalctl -u iwx-queued"},
		"paused besides":     {"paused", time.Hour, time.Hour, time.Hour, time.Hour, "paused", "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			r := row("web1", tt.word)
			r.JoinedAt, r.ReachableSince, r.LastSeen = ago(tt.joined), ago(tt.heard), now
			r.Fetch = unfetched(&r.Node, 8, ago(tt.queued), ago(tt.began), now)
			trouble, hints := shown(t, r)
			if got := r.QueueState(); got != tt.state || trouble != tt.trouble || strings.Join(hints, "") != tt.advice {
				t.Errorf("%s, %q, hints %q; want %s, %q, %q", got, trouble, hints, tt.state, tt.trouble, tt.advice)
			}
		})
	}
}

// TestWaiting: a node that waits for its turn is not replaying.
func TestWaiting(t *testing.T) {
	r, old, busy := row("web1", "replaying"), row("web2", "replaying"), row("web3", "paused")
	r.Status.WaitsAt, busy.Status.WaitsAt = 5, 5
	if got, want := Verdict(seen(t, r, old, busy, blocked("web4", "halted", 5))), "4 nodes: 1 halted (web4), 1 paused (web3), 1 waiting (web1), 1 replaying"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	if trouble, hints := shown(t, r, old, busy); trouble != "waiting for its turn at entry 5" || hints != nil {
		t.Errorf("%q, %q", trouble, hints)
	}
}

// TestDisplaced: a node that connects from another address is reported with both addresses, after
// any problem of its queue.
func TestDisplaced(t *testing.T) {
	r := row("web1", "current")
	r.Address, r.SourceAddr = netip.MustParseAddr("10.91.0.11"), netip.MustParseAddr("10.91.0.77")
	if trouble, hints := shown(t, r); trouble != "" || hints != nil {
		t.Error("it is reported before it needs attention")
	}
	r.AddressMismatch = true
	halted := blocked("web2", "halted", 5)
	halted.AddressMismatch, halted.Address, halted.SourceAddr = true, r.Address, r.SourceAddr
	if got, _ := shown(t, r); got != "address: changed: is connecting from 10.91.0.77 instead of its address 10.91.0.11" {
		t.Errorf("trouble %q", got)
	}
	if got, want := Verdict(seen(t, r, halted)), "2 nodes: 1 halted (web2), 1 current; address changed on web1, web2"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	want := append(haltHints(5, "web2"),
		"if web1 has moved to that address: iwx-node edit web1 --address 10.91.0.77; otherwise find out who is using its certificate: iwx-node show web1",
		"if web2 has moved to that address: iwx-node edit web2 --address 10.91.0.77; otherwise find out who is using its certificate: iwx-node show web2")
	if _, got := shown(t, r, halted); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// TestBackAndNotConnected: a node that went back to an older state is reported with a hint. A node
// that has not connected since a restore is not shown with its state from the backup.
func TestBackAndNotConnected(t *testing.T) {
	back := row("web1", "current")
	back.Status.Done, back.WentBack = 42, &cluster.WentBack{From: 42, To: 40, At: now.Add(-2 * time.Minute).UnixMilli()}
	trouble, hints := shown(t, back)
	if trouble != "journal: went back: from entry 42 to 40 2m ago, and is repeating the later entries" || len(hints) != 1 {
		t.Errorf("%q, hints %q", trouble, hints)
	}
	if got, want := Verdict(seen(t, back, row("web2", "current"))), "2 nodes: current; journal went back on web1"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	back.WentBack.At = now.Add(-25 * time.Hour).UnixMilli()
	if got, _ := shown(t, back); got != "" {
		t.Errorf("after a day: %q", got)
	}
	absent := row("web3", "")
	absent.MaybeLostFrom, absent.SilentSince = 4, time.Unix(2, 0)
	absent.Status.Blocked = &cluster.Blocked{Seq: 3, Error: "as the backup has it"}
	if got, _ := shown(t, absent); absent.QueueState()+": "+got != "unreachable: has not connected since this manager was restored" {
		t.Error(got)
	}
}

// haltHints returns the hints for nodes that are halted at an entry.
func haltHints(seq int, nodes ...string) []string {
	return []string{
		fmt.Sprint("to see the output: iwx-queue show ", seq),
		"once the cause is fixed: iwx-queue retry " + strings.Join(nodes, " "),
		fmt.Sprintf("to continue without it: iwx-queue skip --yes %s %d", strings.Join(nodes, ","), seq),
		fmt.Sprint("to cancel it on all nodes: iwx-queue cancel --yes ", seq),
	}
}

func TestRestartedNodeWithNothingToReplayIsCurrent(t *testing.T) {
	for _, tt := range []struct {
		reported         string
		done, head, last uint64
		want             string
	}{
		{"replaying", 0, 0, 0, "current"},
		{"replaying", 7, 7, 7, "current"},
		{"replaying", 7, 7, 8, "replaying"}, // It has yet to fetch an entry.
		{"replaying", 7, 8, 7, "replaying"}, // An entry was queued while the status was being read.
		{"paused", 7, 7, 7, "paused"},
	} {
		nodes := []cluster.Node{{Status: cluster.Status{State: tt.reported, Done: tt.done, Head: tt.head}}}
		if markCurrent(nodes, tt.last); nodes[0].Status.State != tt.want {
			t.Errorf("%+v: got %s", tt, nodes[0].Status.State)
		}
	}
}

func TestNodeThatIsTooOld(t *testing.T) {
	for version, want := range map[string]bool{
		"0.1.2619": true, "0.1-dev": true, "0.2.3387": true, "0.2.3205+local": true, "0.2.3587": false,
		"0.2.3388+local": false, "0.2.3588+local": false, "0.2-dev": false, "0.10.1": false, "": false,
	} {
		r := row("web1", "current")
		r.Status.Version = version
		if slices.ContainsFunc(seen(t, r)[0].Conditions, func(c condition.Condition) bool { return c.State == "needs upgrade" }) != want {
			t.Errorf("%s: needs upgrade should be %t", version, want)
		}
	}
}

// TestRefusedNode checks that the status says why a node is silent if the manager refuses its protocol.
func TestRefusedNode(t *testing.T) {
	for protocol, want := range map[int]bool{cluster.ProtocolOldest - 1: true, cluster.ProtocolOldest: false} {
		queue := Queue(&cluster.Node{Name: "web1", Membership: cluster.Member, Protocol: protocol})
		if (queue.Hint == tooOldHint) != want {
			t.Errorf("protocol %d: %+v", protocol, queue)
		}
	}
}
