package handover

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/state"
	"iwx/lib/sys/host"
)

// switchingManager returns a manager that has stopped for a switchover to web1.
func switchingManager(t *testing.T) *Role {
	t.Helper()
	paths := host.At(t.TempDir())
	if err := os.MkdirAll(paths.Lib, 0o700); err != nil {
		t.Fatal(err)
	}
	store, err := state.Create(t.Context(), paths.State)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	if err := store.SetIdentity(t.Context(), &cluster.Identity{Role: cluster.RoleManager, ClusterID: "00c1"}); err != nil {
		t.Fatal(err)
	}
	if err := store.SaveSuccessor(t.Context(), cluster.Successor{OwnEpoch: 1, Epoch: 1, Node: "web1", At: time.Now()}); err != nil {
		t.Fatal(err)
	}
	m := &Role{Server: &local.Server{Paths: paths, Store: store}}
	m.switching.Store(true)
	return m
}

// TestSwitchWaitsForUndo: a promote that was killed runs again while the manager still undoes its switchover.
func TestSwitchWaitsForUndo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := switchingManager(t)
		begun := make(chan error, 1)
		go func() { begun <- m.beginSwitch(t.Context()) }()
		time.Sleep(undoLimit - time.Second)
		if err := m.Server.Store.EndSwitch(t.Context()); err != nil {
			t.Error(err)
		}
		m.switching.Store(false)
		if err := <-begun; err != nil || !m.switching.Load() {
			t.Errorf("switching %t: %v", m.switching.Load(), err)
		}
	})
}

// TestSecondSwitchIsRefused: while one switchover goes on, the manager refuses another, and does not disturb the first.
func TestSecondSwitchIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := switchingManager(t)
		start := time.Now()
		err := m.beginSwitch(t.Context())
		if cluster.ReasonOf(err) != cluster.RefusedFailed || !strings.Contains(err.Error(), "still busy with another switch") {
			t.Errorf("error: %v", err)
		}
		if took := time.Since(start); took != undoLimit || !m.switching.Load() {
			t.Errorf("after %v: switching %t", took, m.switching.Load())
		}
	})
}

// TestKeyIsRefusedInSwitch: the answer to the standby's key says whether this manager serves.
func TestKeyIsRefusedInSwitch(t *testing.T) {
	m := switchingManager(t)
	if err := m.CheckServing(); cluster.ReasonOf(err) != cluster.RefusedFailed {
		t.Errorf("during a switch: %v", err)
	}
	m.switching.Store(false)
	if err := m.CheckServing(); err != nil {
		t.Errorf("after a switch that was undone: %v", err)
	}
	m.ended.Store(&cluster.Successor{OwnEpoch: 1, Epoch: 2})
	if err := m.CheckServing(); cluster.ReasonOf(err) != cluster.RefusedFailed {
		t.Errorf("after its role has ended: %v", err)
	}
}
