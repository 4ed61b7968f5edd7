package dns

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/dns"
	"iwx/lib/dns/bind"
	"iwx/lib/local"
	"iwx/lib/state"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// TestZoneStays: a zone is rendered again if something that it is made from has changed, or its file, and only then.
func TestZoneStays(t *testing.T) {
	root := t.TempDir()
	paths := host.FamilyOf(root).DNS
	file := filepath.Join(root, paths.Zones, "a.example.zone")
	write := func(path, text string) {
		t.Helper()
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write(filepath.Join(root, paths.Config), "")
	write(file, "as it should be")
	b := bind.Find(root, nil)

	a, found := &primaryApplier{}, map[string]zoneFile{}
	look := func(found map[string]zoneFile, change func(*dns.Zone, *dns.Defaults)) bool {
		zone, in := dns.Zone{Name: "a.example", Hosts: []string{"www"}}, dns.Defaults{Hostmaster: "root@example.net"}
		change(&zone, &in)
		return a.stays(found)(b, &zone, &in)
	}
	nothing := func(*dns.Zone, *dns.Defaults) {}
	if look(found, nothing) {
		t.Error("a zone stays before its file was compared")
	}
	a.files.Store(&found)
	for _, tt := range []struct {
		what   string
		change func(*dns.Zone, *dns.Defaults)
		stays  bool
	}{
		{"nothing", nothing, true},
		{"a record", func(z *dns.Zone, _ *dns.Defaults) { z.Sets = []dns.Set{{Name: "@", Type: "MX"}} }, false},
		{"an alias", func(z *dns.Zone, _ *dns.Defaults) { z.Hosts = nil }, false},
		{"the hostmaster", func(_ *dns.Zone, in *dns.Defaults) { in.Hostmaster = "" }, false},
		{"another zone", func(z *dns.Zone, _ *dns.Defaults) { z.Name = "b.example" }, false},
		{"its file", func(*dns.Zone, *dns.Defaults) { write(file, "edited by hand") }, false},
		{"no file", func(*dns.Zone, *dns.Defaults) { os.Remove(file) }, false},
	} {
		if got := look(map[string]zoneFile{}, tt.change); got != tt.stays {
			t.Errorf("after a change of %s, the zone stays: %v", tt.what, got)
		}
	}
}

// TestCheckedZonesStay: a check that skips the files notices a zone's file that was edited in place, and one more file.
func TestCheckedZonesStay(t *testing.T) {
	root := t.TempDir()
	paths := host.FamilyOf(root).DNS
	write := func(path, text string) {
		t.Helper()
		path = filepath.Join(root, path)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	write(paths.Config, "")
	b := bind.Find(root, nil)
	write(paths.Zones+"/first.example.zone", "")
	without, made := b.Stamp(), b.ZoneStamp("first.example")
	testenv.Until(t, "the clock of the file system has advanced", func() bool {
		write(paths.Zones+"/first.example.zone", "")
		return b.ZoneStamp("first.example") != made
	})
	write(paths.Zones+"/a.example.zone", "as it should be")
	if b.Stamp() == without {
		t.Error("a new file is not noticed")
	}
	checked := &checkedZones{zones: map[string]zoneFile{"a.example": {stamp: b.ZoneStamp("a.example")}}}
	if !checked.stay(b) {
		t.Error("a file has changed by itself")
	}
	if write(paths.Zones+"/a.example.zone", "edited"); checked.stay(b) {
		t.Error("an edited file is not noticed")
	}
}

// TestPlanOfCheck: Apply takes the plan of the last check, once, and only if that has succeeded for the same item.
func TestPlanOfCheck(t *testing.T) {
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	write := func(path, text string) {
		must(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644))
	}
	paths := host.At(t.TempDir())
	write(filepath.Join(paths.Root, host.FamilyOf(paths.Root).DNS.Config), "")
	must(os.MkdirAll(paths.Lib, 0o700))
	store, err := state.Create(t.Context(), paths.State)
	must(err)
	defer store.Close()
	id := &cluster.Identity{
		Role: cluster.RoleManager, Name: "mgr", ClusterID: "aaaaaaaaaaaaaaaaaaaaaaaaaa",
		Address: netip.MustParseAddr("192.0.2.9"), Manager: netip.MustParseAddrPort("192.0.2.10:2480"),
	}
	must(store.SetIdentity(t.Context(), id))
	a := &primaryApplier{zoneApplier: zoneApplier{&local.Server{Paths: paths, Store: store, Identity: id}, time.Now}}
	item, zones := converge.Item{Spec: []byte("1")}, 0
	addZone := func() {
		zones++
		must(store.PutZone(t.Context(), &dns.Zone{Name: fmt.Sprintf("z%d.example", zones), Imported: true}))
	}
	addZone()
	for _, tt := range []struct {
		after  string
		step   func()
		reused bool
	}{
		{"nothing", func() {}, true},
		{"an Apply", func() { _, err := a.plan(t.Context(), item); must(err) }, false},
		{"a change of the item", func() { item.Spec = []byte("2") }, false},
		{"a check that fails", func() {
			write(paths.Config, "nonsense")
			if _, err := a.Check(t.Context(), item); err == nil {
				t.Error("the check accepts invalid settings")
			}
			write(paths.Config, "")
		}, false},
	} {
		_, err := a.Check(t.Context(), item)
		must(err)
		addZone() // the plan of the check lacks it
		tt.step()
		plan, err := a.plan(t.Context(), item)
		must(err)
		if reused := len(plan.Want.Zones) < zones; reused != tt.reused {
			t.Errorf("after %s, the plan of the check is used: %t", tt.after, reused)
		}
	}
}
