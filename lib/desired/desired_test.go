package desired_test

import (
	"path/filepath"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/state"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestDesired: a node uses the document that it has received.
func TestDesired(t *testing.T) {
	store, err := state.Create(t.Context(), filepath.Join(t.TempDir(), "state"))
	must(t, err)
	defer store.Close()
	s := &local.Server{Store: store, Identity: &cluster.Identity{Role: cluster.RoleNode}}
	if rev, err := desired.Desired(t.Context(), s); err != nil || rev.Version != "" {
		t.Errorf("%+v, %v", rev, err)
	}
	item, err := statebackup.Copy{Keep: 7}.Item()
	must(t, err)
	must(t, store.Profile().Receive(t.Context(), converge.Document{Items: []converge.Item{item}}.Revision()))
	rev, err := desired.Desired(t.Context(), s)
	if err != nil || len(rev.Items) != 1 || rev.Version != rev.Document.Version() {
		t.Errorf("%+v, %v", rev, err)
	}
}
