package status

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/site/job"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/host"
)

// alertingServer returns a server with an empty state.
func alertingServer(t *testing.T) *local.Server {
	store, err := state.Create(t.Context(), filepath.Join(t.TempDir(), "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	return &local.Server{
		Caller: local.CallerOf(&cli.Context{Context: t.Context(), Now: time.Now}), Store: store,
		Paths: host.At(t.TempDir()), Config: conf.Default(), Identity: &cluster.Identity{Name: "web1"},
	}
}

var readOnly = condition.Condition{Kind: condition.KindDatabases, State: "not writable", Severity: condition.Failed}

// A switchover makes MariaDB read-only on purpose. That must raise no alert, even if the checks began before it.
func TestPauseThatBeginsDuringTheChecks(t *testing.T) {
	server := alertingServer(t)
	sent := filepath.Join(t.TempDir(), "sent")
	spec := alert.Spec{Command: "cat >" + sent}

	for _, switchoverBegins := range []bool{true, false} {
		switching := false
		alerter := Alerter{Server: server, Log: slog.New(slog.DiscardHandler), Paused: func() bool { return switching }}
		alerter.Find = func(context.Context) (*alert.Situation, error) {
			switching = switchoverBegins
			return &alert.Situation{Manager: "web1", Conditions: []condition.Condition{readOnly}}, nil
		}
		if err := alerter.sendDue(t.Context(), &spec); err != nil {
			t.Fatal(err)
		}
		if alerted := atomicfile.Exists(sent); alerted == switchoverBegins {
			t.Fatalf("a switchover began: %t; an alert was sent: %t", switchoverBegins, alerted)
		}
	}
}

// The delay of a problem goes on through a restart of the daemon, but starts again after a reboot.
func TestDowntimeIsNotPartOfTheDelay(t *testing.T) {
	for _, rebooted := range []bool{true, false} {
		server := alertingServer(t)
		sent := filepath.Join(t.TempDir(), "sent")
		spec := alert.Spec{Command: "cat >" + sent, Delay: time.Second}
		checkWithNewDaemon := func(now time.Time) {
			server.Now = func() time.Time { return now }
			alerter := Alerter{Server: server, Log: slog.New(slog.DiscardHandler)}
			alerter.Find = func(context.Context) (*alert.Situation, error) {
				return &alert.Situation{Manager: "web1", Conditions: []condition.Condition{readOnly}}, nil
			}
			if err := alerter.sendDue(t.Context(), &spec); err != nil {
				t.Fatal(err)
			}
		}

		now := time.Now()
		pause := spec.Delay
		if rebooted {
			pause = job.Clock() + time.Hour
		}
		checkWithNewDaemon(now.Add(-pause))
		checkWithNewDaemon(now)
		if alerted := atomicfile.Exists(sent); alerted == rebooted {
			t.Fatalf("the server was rebooted: %t; an alert was sent at once: %t", rebooted, alerted)
		}
		checkWithNewDaemon(now.Add(spec.Delay))
		if !atomicfile.Exists(sent) {
			t.Fatal("no alert was sent after the delay")
		}
	}
}
