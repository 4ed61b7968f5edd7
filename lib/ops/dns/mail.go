package dns

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"

	"iwx/lib/desired/zonestate"
	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// MailRoute says where the MX records of a domain should lead. The zero value leaves the administrator's alone.
type MailRoute struct {
	Local bool     // to the cluster
	MX    []string // the data of records that lead elsewhere
}

// MailChange takes a zone through the addition, change or deletion of a mail domain.
type MailChange struct {
	*Zones
	Zone *dns.Zone // as it was before; nil if the cluster does not serve the domain's zone

	// Undelegated is set by a caller that knows that other name servers answer for the zone. Its MX records then mean nothing.
	Undelegated bool

	domain string
	route  MailRoute
	before []dns.Set
	watch  *zonestate.Watch
}

// BeginMail reads the zone of a mail domain that is about to change. It fails if the zone cannot have that route.
func BeginMail(ctx context.Context, server *local.Server, domain string, route MailRoute) (*MailChange, error) {
	z, err := ReadAround(ctx, server, domain)
	if err != nil {
		return nil, err
	}
	m := &MailChange{Zones: z, domain: domain, route: route}
	if z.Cluster.DNS != nil {
		m.Zone = dns.IndexOf(z.List).Of(domain)
	}
	if m.Zone == nil {
		return m, nil
	}
	if err := AddSenders(ctx, server, z.Cluster, z.Defaults); err != nil { // This may be the first domain.
		return nil, err
	}
	m.watch = z.Watch(ctx, m.Zone.Name)
	if m.before, err = m.Zone.Compose(z.Defaults); err == nil && route.MX != nil {
		trial := *m.Zone
		route.apply(&trial, z.Defaults, domain)
		err = trial.Check(z.Defaults, m.before)
	}
	return m, err
}

func (r MailRoute) apply(zone *dns.Zone, cluster *dns.Defaults, domain string) {
	name := zone.Relative(domain)
	if r.Local || r.MX != nil {
		zone.SetMX(name, r.MX)
	}
	if r.Local {
		zone.ResetMailHost(cluster, dns.MailDomain{Name: domain})
	}
}

// Finish serves the zone once the state has the change, and prints the records that differ. m.Zone must not be nil.
func (m *MailChange) Finish(ctx context.Context) error {
	held, err := lockFile(ctx, m.Server) // Unlike Lock, this lets the caller apply the profile afterwards.
	if err != nil {
		return err
	}
	defer held.Close()
	z, err := ReadAround(ctx, m.Server, m.Zone.Name)
	if err != nil {
		return err
	}
	zone, err := z.Named(ctx, m.Zone.Name)
	if err != nil {
		return err
	}
	servers, err := z.Store.ServerNames(ctx)
	if err != nil {
		return err
	}
	own, former := slices.Clone(zone.Sets), m.Zone.MailDomain(m.domain)
	if d := zone.MailDomain(m.domain); d != nil {
		next := *d
		next.Copied = former != nil && former.Copied
		zone.FollowMail(z.Defaults, next)
		m.route.apply(zone, z.Defaults, m.domain)
	} else if zone.Kept && zone.Key == nil && zone.Purpose(z.Defaults, nil, servers) == "" {
		z.Notef("no longer serving the zone of %s", zone.Name)
		return Commit(ctx, z, zone.Name, nil, func(ctx context.Context) error { return z.Store.DeleteZone(ctx, zone.Name) })
	}
	text, err := dns.Render(zone, z.Defaults)
	if err == nil && reflect.DeepEqual(own, zone.Sets) {
		err = Commit(ctx, z, zone.Name, new(BINDZone(zone, text)), func(context.Context) error { return nil })
	} else if err == nil {
		err = Save(ctx, z, zone, nil)
	}
	if err != nil {
		return err
	}
	z.Report(zone, m.before)
	if m.Undelegated {
		m.watch.Ignore(func(f dns.Finding) bool { return f.Domain == m.domain && f.Kind == dns.MailRoute })
	}
	m.watch.Report(ctx, func(f dns.Finding) bool { return f.Domain == m.domain && f.IsAboutMail() })
	return nil
}

// NameServers returns the hosts in the zone's own NS records. m.Zone must not be nil.
func (m *MailChange) NameServers() (hosts []string) {
	for _, set := range m.before {
		if set.Key() == (dns.Key{Name: dns.Apex, Type: "NS"}) {
			hosts = lists.Map(set.Data, dns.Target)
		}
	}
	return hosts
}

// PointMail is PointSites for the MX records and mail hosts of the mail domains in a zone.
func (z *Zones) PointMail(zone *dns.Zone) (removed []string, err error) {
	hosted := lists.Filter(zone.Mail, func(d dns.MailDomain) bool { return !d.SendOnly })
	if len(hosted) == 0 {
		return nil, fault.Hint(fault.New(fault.Failed, "the cluster hosts no mail in zone %s", zone.Name), "iwx-mail domain add %s --local-mx", zone.Name)
	}
	before := zone.Lines(zone.Sets)
	for _, d := range hosted {
		zone.ResetMailHost(z.Defaults, d)
		if sets, _ := zone.Compose(z.Defaults); !slices.Contains(zone.Lines(sets), d.Name+" MX "+d.MX()) { // Otherwise the rest are backups.
			zone.SetMX(zone.Relative(d.Name), nil)
		}
	}
	after := lists.Set(zone.Lines(zone.Sets))
	return lists.Filter(before, func(line string) bool { return !after[line] }), nil
}

// GenerateMail switches the Copied domains with mailboxes in a zone to generated records, and saves the zone.
// On an error, nothing changes.
func (z *Zones) GenerateMail(ctx context.Context, zone *dns.Zone) error {
	var domains []string
	for i, d := range zone.Mail {
		if d.Copied && !d.SendOnly {
			domains = append(domains, d.Name)
			zone.FollowMail(z.Defaults, d)
			zone.Mail[i].Copied = false
		}
	}
	if err := z.Store.SetMailCopied(ctx, domains, false); err != nil {
		return err
	}
	if err := Save(ctx, z, zone, nil); err != nil {
		return errors.Join(err, z.Store.SetMailCopied(context.WithoutCancel(ctx), domains, true))
	}
	return nil
}

// UpdateSPF serves the SPF records after a change of the smart host, and edits those that the administrator has written.
// former may be nil. It returns the updated domains, those whose record it does not serve, and what these need.
func UpdateSPF(ctx context.Context, server *local.Server, former *mail.SmartHost) (updated, elsewhere []string, terms string, err error) {
	z, err := LockAll(ctx, server)
	if err != nil {
		return nil, nil, "", err
	}
	directory, err := z.Store.MailAsEntered(ctx)
	if err != nil {
		return nil, nil, "", err
	}
	var formerTerms []string
	if former != nil {
		formerTerms = former.SPFTerms()
	}
	index := dns.IndexOf(z.List)
	for _, domain := range slices.Concat(directory.Domains, directory.SendOnly) {
		zone := index.Of(domain)
		if z.Cluster.DNS != nil && zone != nil && zone.AllowCluster(z.Defaults, domain, formerTerms) {
			if err := z.Store.PutZone(ctx, zone); err != nil {
				return updated, nil, "", err
			}
		}
		if z.Cluster.DNS == nil || zone == nil || !zone.AllowsCluster(z.Defaults, domain) {
			elsewhere = append(elsewhere, domain)
		} else if !slices.Equal(formerTerms, z.Defaults.Relay) {
			updated = append(updated, domain)
		}
	}
	_, err = ServeZones(ctx, server, server.Now)
	server.Poke()
	return updated, elsewhere, strings.TrimRight(" "+strings.Join(z.Defaults.SPFTerms(), " "), " "), err
}
