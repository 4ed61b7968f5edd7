package realip

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/converge"
	"iwx/lib/site/siteitem"
)

// recorder is a program that records what Change does to it.
type recorder struct {
	is, refuses string
	done        []string
	dies        bool // after the change and before the reload
}

// errDied is the error of an interrupted run.
var errDied = errors.New("the power is cut")

func (p *recorder) String() string { return "recorder" }
func (p *recorder) differs(_ context.Context, s siteitem.ClientAddress) (bool, error) {
	return p.is != text(s), nil
}
func (p *recorder) drop(context.Context) error {
	p.is, p.done = "", append(p.done, "drop")
	return nil
}
func (p *recorder) Reload(context.Context) error { p.done = append(p.done, "reload"); return nil }
func text(s siteitem.ClientAddress) string       { return s.Balancers[0].String() }
func httpItem(t *testing.T, a string) converge.Item {
	item, err := siteitem.ClientAddressItem("http", siteitem.ClientAddress{Balancers: []netip.Prefix{netip.MustParsePrefix(a + "/32")}})
	if err != nil {
		t.Fatal(err)
	}
	return item
}

func (p *recorder) put(_ context.Context, s siteitem.ClientAddress) (bool, error) {
	if p.refuses == text(s) {
		return false, errors.New("syntax error")
	}
	p.is = text(s)
	p.done = append(p.done, "put "+p.is)
	if p.dies {
		return false, errDied
	}
	return true, nil
}

// TestChange: a program reloads once for each change. If the run was killed before the reload, the
// change is repeated. A refused change causes no reload.
func TestChange(t *testing.T) {
	a := &Applier{Pending: filepath.Join(t.TempDir(), "clients")}
	p := &recorder{refuses: "192.0.2.9/32"}
	apply := func(address string) error {
		item := httpItem(t, address)
		var spec siteitem.ClientAddress
		if err := item.Decode(&spec); err != nil {
			t.Fatal(err)
		}
		return a.change(t.Context(), item, p, &spec)
	}
	steps := []struct {
		address, done string
		dies, fails   bool
		pending       bool
	}{
		{address: "192.0.2.1", done: "put 192.0.2.1/32 reload"},
		{address: "192.0.2.1"},
		{address: "192.0.2.9", fails: true, pending: true},
		{address: "192.0.2.1", done: "put 192.0.2.1/32 reload"},
		{address: "192.0.2.2", done: "put 192.0.2.2/32", dies: true, fails: true, pending: true},
		{address: "192.0.2.2", done: "put 192.0.2.2/32 reload"},
		{address: "192.0.2.2"},
	}
	for i, step := range steps {
		p.done, p.dies = nil, step.dies
		err := apply(step.address)
		if got := strings.Join(p.done, " "); got != step.done || (err != nil) != step.fails || a.isPending(httpItem(t, step.address), p) != step.pending {
			t.Errorf("step %d: %q, %v, pending %v; want %+v", i+1, got, err, !step.pending, step)
		}
	}
}

// TestUnknownService: an item of a newer manager has a hint, and a server without any of the
// programs has nothing to do.
func TestUnknownService(t *testing.T) {
	a := &Applier{Root: t.TempDir(), Pending: filepath.Join(t.TempDir(), "clients"), Lock: func(context.Context) (func(), error) {
		return nil, errors.New("nothing is to be locked")
	}}
	item, err := siteitem.ClientAddressItem("gopher", siteitem.ClientAddress{Balancers: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")}})
	if err != nil {
		t.Fatal(err)
	}
	if err := a.Apply(t.Context(), item); err == nil || !strings.Contains(err.Error(), "cannot configure client addresses for gopher") {
		t.Errorf("%v", err)
	}
	if err := a.Remove(t.Context(), item); err != nil {
		t.Errorf("its removal: %v", err)
	}
	if change, err := a.Check(t.Context(), httpItem(t, "192.0.2.1")); change != "" || err != nil {
		t.Errorf("%q, %v", change, err)
	}
	if err := a.Apply(t.Context(), httpItem(t, "192.0.2.1")); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(a.Pending); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("notes were written: %v", err)
	}
}
