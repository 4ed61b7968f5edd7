package queued

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"iwx/lib/cli"
	"iwx/lib/condition"
	"iwx/lib/condition/board"
	"iwx/lib/local"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/testenv"
)

// withoutFirstRound has the duties that begin with no round of work, each with the way in which its failure becomes a
// condition. Any other duty has to report through daemon.Round.
func withoutFirstRound() map[string]string {
	reasons := map[string]string{}
	add := func(reason string, names ...string) {
		for _, name := range names {
			reasons[name] = reason
		}
	}
	add("an error ends the daemon", "api", "channels", "state", "watchdog", "reload", "lease", "wake", "tell", "shutdown", "shutdown guard")
	add("its rounds begin later, or once it is needed", "watch", "purge relay", "purges", "query limit", "database accounts",
		"site cleanup", "first backup", "another manager", "primary", "traffic")
	add("the manager does not answer, or the node is unreachable", "iwx-api", "fetch", "report", "pulse", "channel")
	add("the queue has that condition", "replay", "pools", "leave")
	add("the subject has conditions of its own", "mounts", "profile", "renew", "sites", "facts", "readiness", "mail guard",
		"changes", "mirror", "new mail", "failover", "fence test")
	return reasons
}

// skippingClock is a clock that a test can set ahead.
type skippingClock struct{ ahead atomic.Int64 }

func (c *skippingClock) now() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }

// openDaemon returns the daemon of a server with its duties, which do not run yet.
func openDaemon(t *testing.T, root string, clock *skippingClock) (*daemonBase, []daemon.Member) {
	c := &cli.Context{Context: t.Context(), Root: root, Now: clock.now, Stderr: io.Discard, Getenv: func(string) string { return "" }}
	t.Cleanup(c.Clean)
	d := value(begin(c, value(local.Open(c))(t)))(t)
	t.Cleanup(d.end)
	if d.IsManager() {
		m := value(d.asManager(c))(t)
		must(t, m.rules.Refresh(c))
		return d, m.duties()
	}
	n := value(d.asNode(c))(t)
	t.Cleanup(func() { n.runner.Close() })
	return d, n.duties()
}

// TestEveryDutyMayFail breaks each duty in turn. It has to become a condition, and must not hide another one.
func TestEveryDutyMayFail(t *testing.T) {
	other := condition.Condition{Kind: condition.KindService, Item: "named", State: "down", Severity: condition.Failed}
	cluster := newTestCluster(t, 1)
	for _, root := range []string{cluster.root, cluster.nodes[0]} {
		clock := new(skippingClock)
		d, duties := openDaemon(t, root, clock)
		d.Board.Set("another watcher", []condition.Condition{other})
		for _, member := range duties {
			if withoutFirstRound()[member.Name] != "" {
				continue
			}
			t.Run(string(d.Identity.Role)+" "+member.Name, func(t *testing.T) {
				keepFailing := func(failure string, _ func() error) error {
					fail := func() error { return errors.New("on purpose") }
					_ = d.Board.Round(member.Name, failure, fail)
					clock.ahead.Add(int64(board.Patience))
					return d.Board.Round(member.Name, failure, fail)
				}
				ctx, stop := context.WithCancel(daemon.WithRecorder(t.Context(), keepFailing))
				ended := make(chan error, 1)
				go func() { ended <- member.Run(ctx) }()
				isReported := condition.Pattern{Kind: condition.KindDuty, Items: []string{member.Name}}.Matches
				testenv.Until(t, "the duty is reported", func() bool { return slices.ContainsFunc(d.Board.Conditions(), isReported) })
				if !slices.Contains(d.Board.Conditions(), other) {
					t.Error("it hides another condition")
				}
				stop()
				must(t, <-ended)
			})
		}
	}
}

// TestPanicOfADutyIsRecorded follows a failure from a duty's own code to the board.
func TestPanicOfADutyIsRecorded(t *testing.T) {
	clock := new(skippingClock)
	d, _ := openDaemon(t, newTestCluster(t, 0).root, clock)
	work := func(context.Context) error {
		clock.ahead.Add(int64(board.Patience))
		panic("on purpose")
	}
	member := d.recorded([]daemon.Member{d.periodic("example", always, daemon.Every(time.Millisecond), work, "cannot work")})[0]
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- member.Run(ctx) }()
	testenv.Until(t, "the duty is reported", func() bool { return len(d.Board.Conditions()) > 0 })
	stop()
	must(t, <-ended)
	if c := d.Board.Conditions()[0]; c.Kind != condition.KindDuty || c.Item != "example" || c.Severity == condition.OK {
		t.Errorf("%+v", c)
	}
}
