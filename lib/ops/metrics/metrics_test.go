package metrics

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// broken is a collector that cannot read its metrics.
type broken struct{}

func (broken) Describe(chan<- *prometheus.Desc) {}

func (broken) Collect(out chan<- prometheus.Metric) {
	out <- prometheus.NewInvalidMetric(newMetrics().info.Desc, errors.New("no state"))
}

// TestOldMetricsAreRemoved: while there are no new metrics, node_exporter does not show the old ones.
func TestOldMetricsAreRemoved(t *testing.T) {
	path := filepath.Join(t.TempDir(), "iwx.prom")
	if err := os.WriteFile(path, []byte("iwx_info 1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(broken{})
	synctest.Test(t, func(t *testing.T) {
		ctx, end := context.WithCancel(t.Context())
		defer end()
		go write(ctx, slog.New(slog.DiscardHandler), registry, path)
		synctest.Wait()
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%v, want no file", err)
		}
	})
}

// TestReplaced ends the metrics of a manager that was replaced, not during a switch that may fail.
func TestReplaced(t *testing.T) {
	store, err := state.Create(t.Context(), filepath.Join(t.TempDir(), "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	server := &local.Server{Store: store}
	if err := checkNotReplaced(t.Context(), server); err != nil {
		t.Error(err)
	}
	for i, want := range []fault.Code{fault.OK, fault.Unhealthy} {
		epoch := uint64(i + 1)
		successor := cluster.Successor{OwnEpoch: 1, Epoch: epoch, Node: "web1", At: time.Now()}
		if err := store.SaveSuccessor(t.Context(), successor); err != nil {
			t.Fatal(err)
		}
		if err := checkNotReplaced(t.Context(), server); fault.CodeOf(err) != want {
			t.Errorf("epoch %d: %v, want exit code %d", epoch, err, want)
		}
	}
}
