package balancer

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"testing"
	"time"

	"iwx/lib/converge"
	"iwx/lib/lb/endpoint"
	"iwx/lib/local"
	"iwx/lib/state"
	"iwx/lib/sys/host"
)

// fitting is an applier whose items are ok or fail, as the test says.
type fitting struct{ err error }

func (f *fitting) Check(context.Context, converge.Item) (string, error) { return "", f.err }
func (f *fitting) Apply(context.Context, converge.Item) error           { return f.err }
func (f *fitting) Remove(context.Context, converge.Item) error          { return f.err }

// TestEndpointUsesDesiredProfile: a new server may take traffic only when it has applied all
// items of the last profile that it received. An earlier profile does not count, even if it was
// applied completely.
func TestEndpointUsesDesiredProfile(t *testing.T) {
	paths := host.At(t.TempDir())
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.MkdirAll(paths.Lib, 0o700))
	store, err := state.Create(t.Context(), paths.State)
	must(err)
	defer store.Close()
	files, works := endpoint.Files(paths.Health), &fitting{}
	must(files.WriteSpec(endpoint.Spec{}))
	keeper, err := converge.NewKeeper(t.Context(), &converge.Converger{
		Appliers: map[string]converge.Applier{"mount": works, "backup": works}, Journal: store.Profile(), Now: time.Now, Log: slog.New(slog.DiscardHandler),
	})
	must(err)
	r := &Readiness{Server: &local.Server{Paths: paths, Store: store}, Keeper: keeper, Mounts: func() []converge.MountHealth { return nil }}
	receive := func(specs ...string) {
		t.Helper()
		var doc converge.Document
		for i, spec := range specs {
			item, err := converge.Make([]string{"mount", "backup"}[i], "/srv/iwx", spec)
			must(err)
			doc.Items = append(doc.Items, item)
		}
		rev := doc.Revision()
		keeper.Receive(&rev)
	}
	settled := true
	r.HasBaseline = func() bool { return settled }
	is := func(want string) {
		t.Helper()
		got, err := r.save()
		if err != nil || got.Reason != want {
			t.Errorf("got %+v, %v, want %q", got, err, want)
		}
	}
	receive("1")
	is("its profile is not applied: mount /srv/iwx is pending")
	works.err = errors.New("no such host")
	keeper.Once(t.Context())
	is("its profile is not applied: mount /srv/iwx: no such host")
	works.err, settled = nil, false
	keeper.Once(t.Context())
	is("it is new and has not replayed the baseline yet")
	settled = true
	receive("2")
	is("its profile is not applied: mount /srv/iwx is pending")
	keeper.Once(t.Context())
	receive("2", "1") // clients do not notice if this item is late
	is("")
	receive("3")
	is("") // the server was added, and stays
}
