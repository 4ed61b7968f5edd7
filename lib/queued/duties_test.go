package queued

import (
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/condition"
	"iwx/lib/condition/board"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/mail/mailitem"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/status"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/testenv"
)

// TestEveryDutyMayFail breaks each duty in turn. It has to become a condition, and must not hide another one. A duty that
// is in neither list below has to report through daemon.Round as soon as it starts.
func TestEveryDutyMayFail(t *testing.T) {
	unused := slices.AppendSeq(slices.Collect(maps.Keys(trials())), maps.Keys(untried()))
	for _, role := range []cluster.Role{cluster.RoleManager, cluster.RoleNode} {
		shared := openDaemon(t, role)
		for _, member := range shared.duties {
			unused = slices.DeleteFunc(unused, func(name string) bool { return name == member.Name })
			// A node that cannot delay its shutdown has nothing to report: it leaves the pools when its checks fail.
			if untried()[member.Name] != "" || role == cluster.RoleNode && member.Name == "shutdown guard" {
				continue
			}
			t.Run(string(role)+" "+member.Name, func(t *testing.T) {
				if trial := trials()[member.Name]; trial != nil {
					trial(t, openDaemon(t, role), member.Name)
					return
				}
				failRounds(t, shared, member.Name)
			})
		}
	}
	if len(unused) > 0 {
		t.Errorf("these duties do not exist: %q", unused)
	}
}

// trial makes a duty of a daemon fail, and checks the outcome.
type trial func(t *testing.T, d *testDaemon, name string)

// trials has the duties that need more than failRounds.
func trials() map[string]trial {
	return map[string]trial{
		// These have rounds, but not at once.
		"purge relay":     after(addSite, failRounds),
		"SQLite":          after(addSite, failRounds),
		"purges":          after(addSite, failRounds),
		"query limit":     after(setDatabaseServer, failRounds),
		"mail guard":      after(addMail, failRounds),
		"readiness":       after(addEndpoint, failRounds),
		"failover":        after(becomeWitness, failRounds),
		"watch":           after(serveState, failRounds),
		"first backup":    after(requestBackup, failRounds),
		"channel":         after(hearManager, failRounds),
		"report":          after(loadJournal, failRounds),
		"traffic":         after(loadJournal, failRounds),
		"confirmations":   after(becomeStandby, failRounds),
		"site cleanup":    failRoundsInVirtualTime,
		"another manager": failRoundsInVirtualTime,
		"facts":           failRoundsInVirtualTime,

		// These have conditions of their own.
		"profile":        after(addUnknownItem, showsInStatus(condition.KindProfile)),
		"fetch":          after(loadJournal, showsOnNode(condition.KindManager)), // No manager is running.
		"sites":          after(blockSiteLock, showsOnNode(condition.KindSites)),
		"mirror":         after(becomeStandby, showsOnNode(condition.KindMirror)), // Likewise.
		"shutdown guard": failShutdownGuard,

		// These end the daemon, which the status and iwx-alert@.service report.
		"api":      after(blockAPISocket, endsDaemon),
		"channels": after(blockChannelSocket, endsDaemon),
		"state":    after(removeState, endsDaemon),
		"replay":   after(closeState, endsDaemon),
		"watchdog": after(setInvalidWatchdog, endsDaemon),
	}
}

// untried has the duties that this test cannot make fail, with the reason.
func untried() map[string]string {
	return map[string]string{
		"lease":      "it only works in memory",
		"tell":       "it only writes the line of systemctl status",
		"changes":    "it only empties queues of the kernel; if one overflows, the standby scans",
		"shutdown":   "it makes one announcement, which the standby does not depend on",
		"reload":     "it is not repeated, and the status loads the settings itself",
		"wake":       "it is not repeated, and the status reads the certificate itself",
		"iwx-api":    "the status connects to iwx-api itself",
		"new mail":   "it needs a complete mirror of the mailboxes, and the standby's survey reports it",
		"fence test": "it needs an armed cluster; see the script cluster-failover",
		"leave":      "it needs a mount that is in use; see the lab's script node-delete",
	}
}

// skippingClock is a clock that a test can set ahead.
type skippingClock struct{ ahead atomic.Int64 }

func (c *skippingClock) now() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }

// testDaemon is the daemon of a server with its duties, which do not run yet. Its board has otherCondition.
type testDaemon struct {
	*daemonBase
	manager *managerDaemon // nil on a node
	node    *nodeDaemon    // nil on the manager
	duties  []daemon.Member
	clock   skippingClock
}

func otherCondition() condition.Condition {
	return condition.Condition{Kind: condition.KindService, Item: "named", State: "down", Severity: condition.Failed}
}

// openDaemon returns the daemon of a server in a new cluster.
func openDaemon(t *testing.T, role cluster.Role) *testDaemon {
	servers := newTestCluster(t, 1)
	root := servers.root
	if role == cluster.RoleNode {
		root = servers.nodes[0]
	}
	d := new(testDaemon)
	c := &cli.Context{Context: t.Context(), Root: root, Now: d.clock.now, Stderr: io.Discard, Getenv: func(string) string { return "" }}
	t.Cleanup(c.Clean)
	d.daemonBase = value(begin(c, value(local.Open(c))(t)))(t)
	t.Cleanup(d.end)
	if d.IsManager() {
		d.manager = value(d.asManager(c))(t)
		must(t, d.manager.rules.Refresh(c))
		d.duties = d.manager.duties()
	} else {
		d.node = value(d.asNode(c))(t)
		t.Cleanup(func() { d.node.runner.Close() })
		d.duties = d.node.duties()
	}
	d.duties = append(d.duties, d.machineDuties()...) // failRounds does not let them do their work.
	d.Board.Set("another watcher", []condition.Condition{otherCondition()})
	return d
}

func (d *testDaemon) duty(name string) daemon.Member {
	return d.duties[slices.IndexFunc(d.duties, func(m daemon.Member) bool { return m.Name == name })]
}

// start runs a duty until the test ends.
func (d *testDaemon) start(ctx context.Context, t *testing.T, name string) {
	ctx, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- d.duty(name).Run(ctx) }()
	t.Cleanup(func() {
		stop()
		must(t, <-ended)
	})
}

// startFailing runs a duty whose rounds keep failing instead of doing their work. It closes the channel after the first.
func (d *testDaemon) startFailing(t *testing.T, name string) <-chan struct{} {
	failed := make(chan struct{})
	noteFailure := sync.OnceFunc(func() { close(failed) })
	keepFailing := func(failure string, _ func() error) error {
		defer noteFailure()
		fail := func() error { return errors.New("on purpose") }
		_ = d.Board.Round(name, failure, fail)
		d.clock.ahead.Add(int64(board.Patience))
		return d.Board.Round(name, failure, fail)
	}
	d.start(daemon.WithRecorder(t.Context(), keepFailing), t, name)
	return failed
}

// awaitCondition waits until find returns a problem that matches the pattern. The other condition has to be there too.
func awaitCondition(t *testing.T, pattern condition.Pattern, find func() []condition.Condition) {
	t.Helper()
	var problems []condition.Condition
	testenv.Until(t, "the duty is reported", func() bool {
		problems = condition.NeedingAttention(find())
		return slices.ContainsFunc(problems, pattern.Matches)
	})
	isOther := condition.Pattern{Kind: otherCondition().Kind, Items: []string{otherCondition().Item}}.Matches
	if !slices.ContainsFunc(problems, isOther) {
		t.Error("it hides another condition")
	}
}

func failingDuty(name string) condition.Pattern {
	return condition.Pattern{Kind: condition.KindDuty, Items: []string{name}}
}

func failRounds(t *testing.T, d *testDaemon, name string) {
	d.startFailing(t, name)
	awaitCondition(t, failingDuty(name), d.Board.Conditions)
}

// failRoundsInVirtualTime is failRounds for a duty that begins with a long pause.
func failRoundsInVirtualTime(t *testing.T, d *testDaemon, name string) {
	synctest.Test(t, func(t *testing.T) {
		select {
		case <-d.startFailing(t, name):
		case <-time.After(24 * time.Hour):
		}
		awaitCondition(t, failingDuty(name), d.Board.Conditions)
	})
}

// showsInStatus expects a problem of a kind in the server's status, which only the duty brings about.
func showsInStatus(kind string) trial {
	return func(t *testing.T, d *testDaemon, name string) {
		d.startAndAwait(t, name, kind, func() []condition.Condition { return value(status.Inspect(t.Context(), d.Server))(t).All() })
	}
}

// showsOnNode is showsInStatus for what a node's daemon has to say, a day later.
func showsOnNode(kind string) trial {
	return func(t *testing.T, d *testDaemon, name string) {
		later := *d.Server
		later.Now = func() time.Time { return d.Now().Add(24 * time.Hour) }
		d.startAndAwait(t, name, kind, func() []condition.Condition {
			node := cluster.Node{Name: d.Identity.Name, Membership: cluster.Member, LastSeen: d.Now()}
			node.Status = d.node.replayer.Status()
			d.node.extend(&node.Status)
			return value(nodestatus.Conditions(t.Context(), &later, &node))(t)
		})
	}
}

func (d *testDaemon) startAndAwait(t *testing.T, name, kind string, find func() []condition.Condition) {
	pattern := condition.Pattern{Kind: kind}
	if slices.ContainsFunc(condition.NeedingAttention(find()), pattern.Matches) {
		t.Fatal("the condition is there before the duty has run")
	}
	d.start(t.Context(), t, name)
	awaitCondition(t, pattern, find)
}

func failShutdownGuard(t *testing.T, d *testDaemon, name string) {
	writeFile(t, d.Paths.Config, "[standby]\non_shutdown = \"switchover\"\n") // That needs systemd.
	must(t, d.reload(t.Context()))
	showsInStatus(condition.KindReboot)(t, d, name)
}

func endsDaemon(t *testing.T, d *testDaemon, name string) {
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Wait())
	defer cancel()
	if err := daemon.Run(ctx, d.log, d.duty(name)); err == nil {
		t.Error("the daemon has no error")
	}
}

// after returns a trial that begins with prepare.
func after(prepare func(*testing.T, *testDaemon), next trial) trial {
	return func(t *testing.T, d *testDaemon, name string) {
		prepare(t, d)
		next(t, d, name)
	}
}

func writeFile(t *testing.T, path, text string) {
	must(t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(t, os.WriteFile(path, []byte(text), 0o600))
}

// setProfile makes one item the server's profile.
func (d *testDaemon) setProfile(t *testing.T, kind string, spec any) {
	item := value(converge.Make(kind, "example", spec))(t)
	revision := converge.Document{Items: []converge.Item{item}}.Revision()
	d.keeper.Receive(&revision)
}

func addMail(t *testing.T, d *testDaemon)        { d.setProfile(t, mailitem.Kind, struct{}{}) }
func addUnknownItem(t *testing.T, d *testDaemon) { d.setProfile(t, "unknown", struct{}{}) }

func addSite(t *testing.T, d *testDaemon) {
	writeFile(t, filepath.Join(d.SiteUnits, "example.com.json"), "{}")
}

func addEndpoint(t *testing.T, d *testDaemon) {
	writeFile(t, filepath.Join(d.Health, "endpoint.json"), "{}")
}

func setDatabaseServer(_ *testing.T, d *testDaemon) {
	config := *d.LatestConfig()
	config.Database.Server = "127.0.0.1"
	d.SetLatestConfig(config)
}

func becomeWitness(t *testing.T, d *testDaemon) {
	ring := failover.Ring{Servers: make([]failover.Server, failover.Witness)}
	d.setProfile(t, failover.Kind, failover.Spec{Ring: ring, Role: failover.Witness})
}

func becomeStandby(t *testing.T, d *testDaemon) {
	loadJournal(t, d)
	key, _, err := statebackup.NewRecoveryKey()
	must(t, err)
	writeFile(t, d.StandbyKey, key)
	d.setProfile(t, standby.Kind, standby.Spec{Directory: "/mirror", Interval: time.Minute})
}

func serveState(_ *testing.T, d *testDaemon) {
	d.manager.worker = d.watchdog.Worker("watch", stuckAfter)
}
func requestBackup(_ *testing.T, d *testDaemon) { d.manager.backup.Due.Set() }
func hearManager(_ *testing.T, d *testDaemon)   { d.node.link.Heard(1) }

// loadJournal starts a node's replayer, which other duties wait for.
func loadJournal(t *testing.T, d *testDaemon) {
	if d.IsManager() {
		return
	}
	d.start(t.Context(), t, "replay")
	must(t, d.node.replayer.WaitLoaded(t.Context()))
}

func blockSiteLock(t *testing.T, d *testDaemon) {
	loadJournal(t, d)
	must(t, os.MkdirAll(d.SiteLock, 0o700))
}

func blockAPISocket(t *testing.T, d *testDaemon) {
	must(t, d.manager.front.Init(t.Context()))
	writeFile(t, d.API, "not a directory")
}

func blockChannelSocket(t *testing.T, d *testDaemon) { must(t, os.RemoveAll(d.Run)) }
func removeState(t *testing.T, d *testDaemon)        { must(t, os.Remove(d.State)) }
func closeState(t *testing.T, d *testDaemon)         { must(t, d.Store.Close()) }
func setInvalidWatchdog(t *testing.T, _ *testDaemon) { t.Setenv("WATCHDOG_USEC", "soon") }

// TestPanicOfADutyIsRecorded follows a failure from a duty's own code to the board.
func TestPanicOfADutyIsRecorded(t *testing.T) {
	d := openDaemon(t, cluster.RoleManager)
	work := func(context.Context) error {
		d.clock.ahead.Add(int64(board.Patience))
		panic("on purpose")
	}
	member := d.recorded([]daemon.Member{d.periodic("example", always, daemon.Every(time.Millisecond), work, "cannot work")})[0]
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- member.Run(ctx) }()
	awaitCondition(t, failingDuty("example"), d.Board.Conditions)
	stop()
	must(t, <-ended)
}
