package dns

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/dns"
	"iwx/lib/dns/bind"
	"iwx/lib/dns/dnsitem"
	"iwx/lib/local"
)

// zonesLimit is enough for 10,000 new zones on a slow server. For a thousand, BIND needs seconds.
const zonesLimit = 10 * time.Minute

// Appliers returns the applier of the item that makes a server serve the zones: as their primary on the manager, and as
// a secondary on a node.
func Appliers(s *local.Server, now func() time.Time) []desired.Applier {
	var applier converge.Applier = secondaryApplier{zoneApplier{s, now}}
	if s.IsManager() {
		applier = &primaryApplier{zoneApplier: zoneApplier{s, now}}
	}
	return []desired.Applier{{Kind: dnsitem.Kind, Applier: applier, Limit: zonesLimit}}
}

// zoneApplier is the common part of the appliers of dnsitem.Kind.
type zoneApplier struct {
	server *local.Server
	now    func() time.Time
}

// Remove implements converge.Applier. It removes everything from BIND, unless that is not installed any more.
func (a zoneApplier) Remove(ctx context.Context, _ converge.Item) error {
	b, err := NameServer(a.server, a.now)
	if err != nil {
		return nil
	}
	return b.Leave(ctx)
}

// primaryApplier is the applier of dnsitem.Kind on the manager.
type primaryApplier struct {
	zoneApplier
	checked atomic.Pointer[checkedZones]        // by the last check; nil if something was to do
	files   atomic.Pointer[map[string]zoneFile] // that were as they should be, by zone; nil if BIND did not serve all of them
	planned atomic.Pointer[plannedZones]        // by the last check; nil if nothing was to do
}

// plannedZones has the change that Check has found, so that Apply need not compare thousands of zones again.
type plannedZones struct {
	item string // the spec of the item
	plan *bind.Plan
}

// zoneFile is the file of a zone with all that it was made from. While none of that changes, it need not be read.
type zoneFile struct {
	zone     *dns.Zone
	defaults *dns.Defaults
	stamp    string // bind.Server.ZoneStamp
}

// stays returns a function that reports whether a zone need not be rendered: the zone, the defaults and the
// file's stamp are those of the last successful check. The function also adds each zone to found, for the
// next check.
func (a *primaryApplier) stays(found map[string]zoneFile) func(*bind.Server, *dns.Zone, *dns.Defaults) bool {
	var known map[string]zoneFile
	if files := a.files.Load(); files != nil {
		known = *files
	}
	var former, present *dns.Defaults // that were compared last
	same := false
	return func(b *bind.Server, z *dns.Zone, in *dns.Defaults) bool {
		file := zoneFile{z, in, b.ZoneStamp(z.Name)}
		found[z.Name] = file
		old, is := known[z.Name]
		if !is || file.stamp == "" || file.stamp != old.stamp || !reflect.DeepEqual(file.zone, old.zone) {
			return false
		}
		// All zones share their defaults, so compare each pair only once.
		if former != old.defaults || present != in {
			former, present, same = old.defaults, in, reflect.DeepEqual(old.defaults, in)
		}
		return same
	}
}

// checkedZones are zones whose files are as they should be. A check of thousands takes seconds, and there is one every
// 30 seconds: while nothing changes, most of them ask BIND alone.
type checkedZones struct {
	item  string              // the spec of the item
	files string              // bind.Server.Stamp
	zones map[string]zoneFile // also the refused ones
	want  *bind.Primary       // without the texts of the zones
	until time.Time           // when the files are read again: another file of BIND's may have changed
}

// stay reports whether no file of a zone has changed.
func (c *checkedZones) stay(b *bind.Server) bool {
	for name, file := range c.zones {
		if b.ZoneStamp(name) != file.stamp {
			return false
		}
	}
	return true
}

// recheckZones is how long checkedZones count.
const recheckZones = 10 * time.Minute

// Check implements converge.Applier. It compares BIND's files with the zones, and then asks whether BIND
// serves them.
func (a *primaryApplier) Check(ctx context.Context, item converge.Item) (change string, err error) {
	a.planned.Store(nil)
	b, _ := NameServer(a.server, a.now)
	files := ""
	if b != nil {
		files = b.Stamp(a.server.Paths.Config, desired.ZoneTemplateFile(a.server))
	}
	// Skip the files if nothing has changed since a recent check: thousands of zones take seconds.
	known := a.checked.Load()
	if known != nil && known.item == string(item.Spec) && known.files == files && a.now().Before(known.until) && known.stay(b) {
		if b.CheckAnswering(ctx, known.want.Key) != nil {
			return "start serving zones with BIND", nil
		}
		return "", a.verifyServed(ctx, b, known.want)
	}

	a.checked.Store(nil)
	expected := 0
	if files := a.files.Load(); files != nil {
		expected = len(*files)
	}
	found := make(map[string]zoneFile, expected)
	b, want, err := wantedBIND(ctx, a.server, a.now, a.stays(found))
	if err != nil || want == nil {
		return "", err
	}
	plan, err := b.Plan(ctx, want)
	if err != nil {
		return "", err
	}
	if change := plan.String(); change != "" {
		a.planned.Store(&plannedZones{string(item.Spec), plan})
		return change, nil
	}
	// The files are up to date. Remember that for the next checks, without the texts of the zones.
	changed := changedZones(want)
	for i := range want.Zones {
		want.Zones[i].Text = nil
	}
	a.checked.Store(&checkedZones{string(item.Spec), files, found, want, a.now().Add(recheckZones)})
	valid := found
	if len(want.Refused) > 0 {
		valid = maps.Clone(found)
		maps.DeleteFunc(valid, func(name string, _ zoneFile) bool { _, is := want.Refused[name]; return is })
	}
	a.files.Store(&valid)
	if b.CheckAnswering(ctx, want.Key) != nil {
		return "start serving zones with BIND", nil
	}
	return "", a.verifyServed(ctx, b, changed)
}

// changedZones returns the configuration with those zones alone that were rendered. After a change of a few, BIND is
// asked about these. The next check asks about all.
func changedZones(want *bind.Primary) *bind.Primary {
	changed := *want
	changed.Zones = slices.DeleteFunc(slices.Clone(want.Zones), func(z bind.Zone) bool { return z.Text == nil })
	return &changed
}

// verifyServed fails unless BIND serves the zones in want, and lets the nodes transfer the zones that are kept by
// hand.
func (a *primaryApplier) verifyServed(ctx context.Context, b *bind.Server, want *bind.Primary) error {
	refused, err := b.Unserved(ctx, want)
	if err == nil {
		err = refused.Err()
	}
	if err == nil && want.Fault != "" {
		return errors.New(want.Fault)
	}
	if err = errors.Join(err, b.CheckManualZoneTransfers(ctx, want)); err != nil {
		a.files.Store(nil) // ask about all zones until they are served
	}
	return err
}

// Apply implements converge.Applier. It writes the changed zones, starts BIND, and checks that it serves
// them.
func (a *primaryApplier) Apply(ctx context.Context, item converge.Item) error {
	plan, err := a.plan(ctx, item)
	if err != nil || plan == nil {
		return err
	}
	b, want := plan.Server, plan.Want
	if want.Refused, err = plan.Serve(ctx); err != nil {
		return err
	}
	if _, err := b.Start(ctx); err != nil {
		return err
	}
	if err := b.CheckAnswering(ctx, want.Key); err != nil {
		return err
	}
	return a.verifyServed(ctx, b, changedZones(want))
}

// plan returns what has to change in BIND, nil if that is not used. It takes the plan of the check before, if there
// is one: the caller has held the lock of the profile since then.
func (a *primaryApplier) plan(ctx context.Context, item converge.Item) (*bind.Plan, error) {
	if planned := a.planned.Swap(nil); planned != nil && planned.item == string(item.Spec) {
		return planned.plan, nil
	}
	b, want, err := wantedBIND(ctx, a.server, a.now, a.stays(map[string]zoneFile{}))
	if err != nil || want == nil {
		return nil, err
	}
	return b.Plan(ctx, want)
}

// secondaryApplier is the applier of dnsitem.Kind on a node.
type secondaryApplier struct{ zoneApplier }

// begin returns the BIND of this server and the configuration in the item.
func (a secondaryApplier) begin(item converge.Item) (*bind.Server, *dnsitem.Secondary, error) {
	var want dnsitem.Secondary
	if err := item.Decode(&want); err != nil {
		return nil, nil, err
	}
	b, err := NameServer(a.server, a.now)
	return b, &want, err
}

// Check implements converge.Applier. It checks that the node's BIND is a secondary of the manager's, answers,
// and has the present zones.
func (a secondaryApplier) Check(ctx context.Context, item converge.Item) (change string, err error) {
	b, want, err := a.begin(item)
	if err != nil {
		return "", err
	}
	if change, err := b.FollowChange(want); change != "" || err != nil {
		return change, err
	}
	if b.CheckAnswering(ctx, want.Key) != nil {
		return "start serving zones with BIND", nil
	}
	behind, err := b.Behind(ctx, want)
	if n := len(behind); n > 0 {
		return fmt.Sprintf("fetch %d changed zones", n), nil
	}
	return "", err
}

// Apply implements converge.Applier. It makes the node's BIND a secondary of the manager's, starts it, and
// has it transfer the zones that are behind.
func (a secondaryApplier) Apply(ctx context.Context, item converge.Item) error {
	b, want, err := a.begin(item)
	if err != nil {
		return err
	}
	if err := b.Follow(ctx, want); err != nil {
		return err
	}
	if _, err := b.Start(ctx); err != nil {
		return err
	}
	if err := b.AwaitCatalog(ctx, want); err != nil {
		return err
	}
	behind, err := b.Behind(ctx, want)
	if err != nil {
		return err
	}
	return b.Refresh(ctx, behind)
}
