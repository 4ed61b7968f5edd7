package desired

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/dns"
	"iwx/lib/dns/bind"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// KindDNS is the kind of the item with which a server serves the cluster's zones.
const KindDNS = "dns"

// DNS has the configuration of the cluster's name servers, and what its zones are made from beside
// the cluster itself. If it is nil, iwx does not change BIND.
type DNS struct {
	Revision uint64 // of the zones in the state
	Template string // of a site's zone; "" is the built-in one
	Fault    string // why the template cannot be read; the item's applier reports it

	Keys map[string]string // state.TransferKeys

	Outside      []bind.Peer // dns.secondaries
	OutsideFault string      // why their key cannot be used; the item's applier reports it
}

// loadDNS reads what the zones are made from, and creates missing keys for zone transfers. It returns nil if
// iwx does not manage BIND: dns.provider is "none", or it is unset and BIND is missing or there is no zone.
func loadDNS(ctx context.Context, s *local.Server, members []cluster.Registration) (*DNS, error) {
	provider := s.Config.DNS.Provider
	if provider == "none" || provider == "" && bind.Find(s.Root, nil) == nil {
		return nil, nil
	}
	revision, some, err := s.Store.ZonesRevision(ctx)
	if err != nil || provider == "" && !some {
		return nil, err
	}
	d := &DNS{Revision: revision}
	if d.Template, err = zoneTemplate(s); err != nil {
		d.Fault = err.Error()
	}
	if d.Outside, err = outsideServers(ctx, s); err != nil {
		d.OutsideFault = fault.Message(err)
	}
	var nodes []string
	for i := range members {
		if !members[i].SharesKey { // a daemon of the first release takes any key in the state for the one of all
			nodes = append(nodes, members[i].ID)
		}
	}
	d.Keys, err = s.Store.TransferKeys(ctx, nodes, func() string {
		key := make([]byte, sha256.Size) // the size of the hash, RFC 2104 §3
		_, _ = rand.Read(key)            // it never fails
		return base64.StdEncoding.EncodeToString(key)
	})
	return d, err
}

// outsideServers returns the secondary name servers outside the cluster.
func outsideServers(ctx context.Context, s *local.Server) (list []bind.Peer, err error) {
	settings := &s.Config.DNS
	if len(settings.Secondaries) == 0 {
		return nil, nil
	}
	if settings.UnsignedTransfers {
		list = lists.Map(settings.Secondaries, func(addr string) bind.Peer { return bind.Peer{Addr: netip.MustParseAddr(addr)} })
	}
	if settings.TransferKey == "" {
		return list, settings.CheckTransfers()
	}
	var key bind.Key
	text, err := input.ReadFile(ctx, filepath.Join("/", s.Root, settings.TransferKey), 64<<10)
	if err == nil {
		key, err = bind.ParseKey(input.Text(text))
	}
	if err != nil {
		return nil, fault.Errorf("cannot send zones to dns.secondaries: dns.transfer_key: %w", err)
	}
	for _, addr := range settings.Secondaries {
		list = append(list, bind.Peer{Addr: netip.MustParseAddr(addr), Key: key})
	}
	return list, nil
}

// Zones returns the zones of the sites, and those that an administrator has added. It leaves out
// sites that are being deleted, and zones that are in BIND by hand.
func (c *Cluster) Zones(ctx context.Context, s *local.Server) ([]dns.Zone, error) {
	names, err := s.Store.SiteNames(ctx)
	if err != nil {
		return nil, err
	}
	edited, err := s.Store.Zones(ctx)
	if err != nil {
		return nil, err
	}
	return ZonesOf(ctx, s, names, edited)
}

// ZonesOf returns the zones for the given names of sites and the zones that an administrator has edited or
// added, with the TXT records of ACME challenges. It leaves out zones that are in BIND by hand.
func ZonesOf(ctx context.Context, s *local.Server, names []string, edited []dns.Zone) ([]dns.Zone, error) {
	adopted, err := s.Store.AdoptedZones(ctx)
	if err != nil {
		return nil, err
	}
	keys, err := s.Store.ZoneKeys(ctx)
	if err != nil {
		return nil, err
	}
	for name, key := range keys { // A signed zone must not merge into one above it, which happens unless it is stored.
		if key.Active && !slices.ContainsFunc(edited, func(z dns.Zone) bool { return z.Name == name }) {
			edited = append(slices.Clip(edited), dns.Zone{Name: name})
		}
	}
	challenges, err := s.Store.ACMERecords(ctx)
	if err != nil {
		return nil, err
	}
	zones := dns.Needed(names, edited, adopted)
	index := dns.IndexOf(zones)
	domains, err := s.Store.ZoneMailWhere(ctx, func(name string) bool { return index.Of(name) != nil })
	for _, stored := range domains {
		zone, d := index.Of(stored.Name), MailDomain(stored.HostedDomain)
		d.Copied = stored.Copied
		zone.Mail = append(zone.Mail, d)
	}
	dns.AddTexts(zones, challenges)
	for i := range zones {
		z := &zones[i]
		if z.Key, z.Week = nil, 0; keys[z.Name].Active {
			z.Key, z.Week = keys[z.Name].Key, dns.SigningWeek(z.Name, s.Now())
		}
	}
	return zones, err
}

// MailDomain returns what zones need to know of a mail domain.
func MailDomain(d mail.HostedDomain) dns.MailDomain {
	record, _ := mail.KeyRecord(d.Key) // A domain without a key has no record.
	return dns.MailDomain{Name: d.Name, SendOnly: d.SendOnly, Selector: mail.Selector, DKIM: record}
}

// BINDZone returns a zone as BIND gets it. text is the result of dns.Render.
func BINDZone(z *dns.Zone, text func(serial uint32) string) bind.Zone {
	served := bind.Zone{Name: z.Name, Text: text, Shift: z.Shift}
	if z.Key != nil {
		served.Signer = &bind.Signer{DNSKEY: z.Key.DNSKEY(), Tag: z.Key.Tag(), Private: z.Key.Private, Week: z.Week}
	}
	return served
}

// templateFile returns the path of the administrator's template of zones.
func templateFile(s *local.Server) string { return filepath.Join(s.Templates, "default.zone") }

// zoneTemplate returns the administrator's template of zones, "" for none.
func zoneTemplate(s *local.Server) (string, error) {
	text, err := atomicfile.ReadText(templateFile(s))
	return string(input.Text([]byte(text))), err
}

// ZoneDefaults returns the template of the zones, and the values for it that come from this
// cluster.
func (c *Cluster) ZoneDefaults(ctx context.Context, s *local.Server) (*dns.Defaults, error) {
	template, err := zoneTemplate(s)
	in := c.zoneDefaults(template)
	if err == nil && c.Mail.Revision != "" {
		err = c.AddSenders(ctx, s, in)
	}
	return in, err
}

// AddSenders sets the SPF mechanisms, which ZoneDefaults leaves out while the cluster has no mail domain.
func (c *Cluster) AddSenders(ctx context.Context, s *local.Server, in *dns.Defaults) error {
	sources := in.Managers.Present // The standby sends after a takeover. A broken Postfix must not hold up the zones.
	if outgoing, err := mailserver.FindOutgoing(ctx, s.Root); err == nil {
		sources = append(outgoing.Public(c.Config.Cluster), sources[1:]...)
	}
	in.Senders = nil
	for i, addr := range sources {
		if host.IsPublic(addr) && !slices.Contains(sources[:i], addr) {
			in.Senders = append(in.Senders, dns.SPFTerm(addr))
		}
	}
	relay, err := s.Store.SmartHost(ctx)
	if relay != nil {
		in.Relay = relay.SPFTerms()
	}
	return err
}

// zoneDefaults returns the template with the values for it: the cluster's servers, and the addresses of web
// and mail.
func (c *Cluster) zoneDefaults(template string) *dns.Defaults {
	in := &dns.Defaults{
		Template:    template,
		Nameservers: c.Config.DNS.Names(), Hostmaster: c.Config.DNS.Hostmaster,
		Servers: c.Servers(), Web: c.Public(c.reachedAt("http", "https")...), Mail: c.Public(c.MailAddresses()...),
	}
	if own := c.ownAddress(); c.restrictsMail() && c.MailAddresses()[0] == own && c.Config.Cluster.Public(own) == nil {
		in.Mail = []netip.Addr{own}
	}
	for i := range in.Servers {
		in.Servers[i].Addrs = c.Public(in.Servers[i].Addrs...)
	}
	c.addFormerManagers(in)
	in.Backups = lists.Filter(in.Servers, func(server dns.Host) bool {
		return len(server.Addrs) > 0 && slices.ContainsFunc(c.Config.Mail.BackupMX, func(name string) bool { return strings.EqualFold(name, server.Name) })
	})
	return in
}

// Servers returns the manager and then the nodes, each with its cluster address.
func (c *Cluster) Servers() []dns.Host {
	list := []dns.Host{{Name: c.Identity.Name, Addrs: []netip.Addr{c.ownAddress()}}}
	for i := range c.Members {
		if n := &c.Members[i]; n.Membership == cluster.Member && n.Address.IsValid() {
			list = append(list, dns.Host{Name: n.Name, Addrs: []netip.Addr{n.Address}})
		}
	}
	return list
}

// ownAddress returns the manager's own address, or the quorum IP in a cluster that an earlier version set
// up.
func (c *Cluster) ownAddress() netip.Addr {
	if c.Identity.Address.IsValid() {
		return c.Identity.Address
	}
	return c.Identity.Manager.Addr()
}

// reachedAt returns the addresses at which clients reach the services: their virtual IPs, else all
// virtual IPs, else the manager.
func (c *Cluster) reachedAt(services ...string) (list []netip.Addr) {
	for i := range c.Balancing.Policies {
		if p := &c.Balancing.Policies[i]; slices.Contains(services, p.Service) {
			list = append(list, p.VIP)
		}
	}
	if list == nil {
		list = c.Balancing.Addrs()
	}
	if list == nil {
		list = append(list, c.ownAddress())
	}
	slices.SortFunc(list, netip.Addr.Compare)
	return slices.Compact(list)
}

// MailAddresses returns where mail arrives, after any NAT. Without lb.share_ports, the mail servers leave the virtual
// IPs to HAProxy, so nothing listens there unless it balances SMTP.
func (c *Cluster) MailAddresses() []netip.Addr {
	if c.restrictsMail() && !c.hasPolicy(func(p *lb.Policy) bool { return p.Service == "smtp" }) {
		return []netip.Addr{c.ownAddress()}
	}
	return c.reachedAt("smtp")
}

// Primary returns the configuration of the manager's BIND with all zones rendered, nil if BIND is
// not used.
func (c *Cluster) Primary(ctx context.Context, s *local.Server) (*bind.Primary, error) {
	return c.primary(ctx, s, func(*dns.Zone, *dns.Defaults) bool { return false })
}

// primary returns the configuration of the manager's BIND, nil if BIND is not used. It does not render the
// zones for which unchanged returns true, and leaves their Text nil: thousands would take a second. Zones
// that cannot be rendered go into Refused.
func (c *Cluster) primary(ctx context.Context, s *local.Server, unchanged func(*dns.Zone, *dns.Defaults) bool) (*bind.Primary, error) {
	if c.DNS == nil {
		return nil, nil
	}
	adopted, err := s.Store.AdoptedZones(ctx)
	if err != nil {
		return nil, err
	}
	zones, err := c.Zones(ctx, s)
	if err != nil {
		return nil, err
	}
	defaults, err := c.ZoneDefaults(ctx, s)
	if err != nil {
		return nil, err
	}
	p := &bind.Primary{Refused: bind.Refused{}, Others: adopted, Secondaries: c.secondaries(), Key: c.transferKey(nil), Fault: c.DNS.OutsideFault}
	p.Zones = slices.Grow(p.Zones, len(zones))
	for i := range zones {
		if unchanged(&zones[i], defaults) {
			p.Zones = append(p.Zones, bind.Zone{Name: zones[i].Name})
			continue
		}
		text, err := dns.Render(&zones[i], defaults)
		if err != nil {
			p.Refused[zones[i].Name] = fault.Message(err)
		}
		p.Zones = append(p.Zones, BINDZone(&zones[i], text))
	}
	return p, nil
}

// secondaries returns the servers that transfer the zones: those outside the cluster, and then the nodes.
func (c *Cluster) secondaries() []bind.Peer {
	list := slices.Clone(c.DNS.Outside)
	for i := range c.Members {
		if n := &c.Members[i]; n.Address.IsValid() {
			list = append(list, bind.Peer{Addr: n.Address, Key: c.transferKey(n)})
		}
	}
	return list
}

// transferKey returns the key for zone transfers of a node, or of the manager for nil.
func (c *Cluster) transferKey(n *cluster.Registration) bind.Key {
	if n == nil || n.SharesKey {
		return bind.Key{Name: bind.KeyName, Secret: c.DNS.Keys[""]}
	}
	return bind.Key{Name: n.Name + "." + bind.KeyName, Secret: c.DNS.Keys[n.ID]}
}

// NameServer returns the BIND of this server. It fails if none is installed.
func NameServer(s *local.Server, now func() time.Time) (*bind.Server, error) {
	b := bind.Find(s.Root, now)
	if b == nil {
		return nil, bind.Missing()
	}
	b.Address, b.Systemd = s.Identity.Address, !s.Sandboxed()
	return b, nil
}

// ServeZones makes the manager's BIND serve the present zones, and returns those that are refused. It does
// not write the files of zones that are equal to one of known. The caller holds the lock of the profile, or
// is its applier.
func ServeZones(ctx context.Context, s *local.Server, now func() time.Time, known ...dns.Zone) (bind.Refused, error) {
	former := map[string]*dns.Zone{}
	for i := range known {
		former[known[i].Name] = &known[i]
	}
	b, want, err := zones(ctx, s, now, func(b *bind.Server, z *dns.Zone, _ *dns.Defaults) bool {
		return former[z.Name] != nil && reflect.DeepEqual(former[z.Name], z) && b.ZoneStamp(z.Name) != ""
	})
	if err != nil || want == nil {
		return nil, err
	}
	return b.Serve(ctx, want)
}

// zones returns the manager's BIND and its desired configuration, both nil if BIND is not used. Zones for
// which unchanged returns true are not rendered. It reads the settings again: the appliers of a daemon have
// those from its start.
func zones(ctx context.Context, s *local.Server, now func() time.Time, unchanged func(*bind.Server, *dns.Zone, *dns.Defaults) bool) (*bind.Server, *bind.Primary, error) {
	config, err := conf.Load(ctx, s.Paths.Config)
	if err != nil {
		return nil, nil, err
	}
	fresh := *s
	fresh.Config = config
	c, err := Load(ctx, &fresh)
	if err != nil || c.DNS == nil {
		return nil, nil, err
	}
	b, err := NameServer(s, now)
	if err != nil {
		return nil, nil, err
	}
	want, err := c.primary(ctx, s, func(z *dns.Zone, in *dns.Defaults) bool { return unchanged(b, z, in) })
	return b, want, err
}

// zoneApplier is the common part of the appliers of KindDNS.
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

// primaryApplier is the applier of KindDNS on the manager.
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
		files = b.Stamp(a.server.Paths.Config, templateFile(a.server))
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
	b, want, err := zones(ctx, a.server, a.now, a.stays(found))
	if err != nil || want == nil {
		return "", err
	}
	plan, err := b.Plan(want)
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
	b, want, err := zones(ctx, a.server, a.now, a.stays(map[string]zoneFile{}))
	if err != nil || want == nil {
		return nil, err
	}
	return b.Plan(want)
}

// secondaryApplier is the applier of KindDNS on a node.
type secondaryApplier struct{ zoneApplier }

// begin returns the BIND of this server and the configuration in the item.
func (a secondaryApplier) begin(item converge.Item) (*bind.Server, *bind.Secondary, error) {
	var want bind.Secondary
	if err := item.Decode(&want); err != nil {
		return nil, nil, err
	}
	if want.Key.Name == "" { // it is from a manager of an earlier version
		want.Key.Name = bind.KeyName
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
