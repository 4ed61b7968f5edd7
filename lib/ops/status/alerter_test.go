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
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/host"
)

// A switchover makes MariaDB read-only on purpose. That must raise no alert, even if the checks began before it.
func TestPauseThatBeginsDuringTheChecks(t *testing.T) {
	store, err := state.Create(t.Context(), filepath.Join(t.TempDir(), "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	server := &local.Server{
		Caller: local.CallerOf(&cli.Context{Context: t.Context(), Now: time.Now}), Store: store,
		Paths: host.At(t.TempDir()), Config: conf.Default(), Identity: &cluster.Identity{Name: "web1"},
	}
	readOnly := condition.Condition{Kind: condition.KindDatabases, State: "not writable", Severity: condition.Failed}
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
