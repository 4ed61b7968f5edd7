package appliers_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/ops/appliers"
	"iwx/lib/site/siteitem"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newNode returns a node below a root directory of its own.
func newNode(t *testing.T) *local.Server {
	t.Helper()
	paths := host.At(t.TempDir())
	must(t, os.MkdirAll(paths.Lib, 0o700))
	store, err := state.Create(t.Context(), paths.State)
	must(t, err)
	t.Cleanup(func() { store.Close() })
	id := &cluster.Identity{Role: cluster.RoleNode, ClusterName: "shop", NodeID: "n1", Name: "web1"}
	must(t, store.SetIdentity(t.Context(), id))
	return &local.Server{Paths: paths, Store: store, Identity: id}
}

// keepsCopies records that the node copies backups, and gives it one copy.
func keepsCopies(t *testing.T, s *local.Server) {
	t.Helper()
	item, err := statebackup.Copy{Keep: 7}.Item()
	must(t, err)
	must(t, s.Store.Profile().Receive(t.Context(), converge.Document{Items: []converge.Item{item}}.Revision()))
	must(t, s.Store.Profile().Begin(t.Context(), item))
	must(t, os.Mkdir(s.Backups, 0o700))
	must(t, os.WriteFile(filepath.Join(s.Backups, "iwx-shop-20261123T000000Z.backup"), nil, 0o600))
}

func begun(t *testing.T, s *local.Server) int {
	t.Helper()
	saved, err := s.Store.Profile().Load(t.Context())
	must(t, err)
	return len(saved.Begun)
}

func TestTakeBack(t *testing.T) {
	s := newNode(t)
	must(t, appliers.TakeBack(t.Context(), s, time.Now)) // there is nothing to undo
	keepsCopies(t, s)
	must(t, appliers.TakeBack(t.Context(), s, time.Now))
	if _, err := os.Lstat(s.Backups); !errors.Is(err, os.ErrNotExist) || begun(t, s) > 0 {
		t.Errorf("the copies are still there: %v, %d begun", err, begun(t, s))
	}
}

// TestTakeBackFails: an item that cannot be undone is reported, and stays in the journal.
func TestTakeBackFails(t *testing.T) {
	s := newNode(t)
	keepsCopies(t, s)
	must(t, os.Rename(s.Backups, s.Backups+".old"))
	must(t, os.WriteFile(s.Backups, nil, 0o600))
	err := appliers.TakeBack(t.Context(), s, time.Now)
	want := "backup daily cannot be undone: " + s.Backups + ": not a directory"
	if err == nil || err.Error() != want || fault.CodeOf(err) != fault.Unhealthy || begun(t, s) != 1 {
		t.Errorf("got %v, %d begun", err, begun(t, s))
	}
	must(t, os.Remove(s.Backups))
	must(t, appliers.TakeBack(t.Context(), s, time.Now))
}

// TestTurns: the daemon and a tool do not converge a server at the same time.
func TestTurns(t *testing.T) {
	s := newNode(t)
	daemon := appliers.Converger(s, time.Now, slog.New(slog.DiscardHandler), nil)
	tool := appliers.Converger(s, time.Now, slog.New(slog.DiscardHandler), nil)
	unlock, err := daemon.Lock(t.Context())
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := tool.Converge(ctx, converge.Document{}.Revision()); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("beside another: %v", err)
	}
	done := make(chan error, 1)
	go func() {
		_, err := tool.Converge(t.Context(), converge.Document{}.Revision())
		done <- err
	}()
	unlock()
	select {
	case err := <-done:
		must(t, err)
	case <-time.After(testenv.Wait()):
		t.Error("its turn does not come")
	}
}

// TestResign: a former manager keeps what a node has too, and the node's new journal takes that over.
func TestResign(t *testing.T) {
	s := newNode(t)
	keepsCopies(t, s)
	lasting := converge.Item{Kind: siteitem.KindLocalhost, Name: "database"}
	must(t, s.Store.Profile().Begin(t.Context(), lasting))
	must(t, os.MkdirAll(s.Localhost, 0o755))
	must(t, appliers.Resign(t.Context(), s, time.Now))
	if atomicfile.Exists(s.Backups) || !atomicfile.Exists(s.Localhost) {
		t.Fatal("it has not removed exactly what belongs to the role")
	}

	items, err := appliers.Lasting(t.Context(), s)
	must(t, err)
	rejoined := newNode(t)
	rejoined.Paths = s.Paths
	must(t, appliers.Converger(rejoined, time.Now, slog.New(slog.DiscardHandler), nil).Adopt(t.Context(), items))
	must(t, appliers.TakeBack(t.Context(), rejoined, time.Now))
	if atomicfile.Exists(s.Localhost) {
		t.Error("the node does not remove an item that it no longer needs")
	}
}
