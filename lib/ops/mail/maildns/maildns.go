// Package maildns finds out where the public DNS sends the mail of each domain, and has the state follow that.
//
// A Finder looks up one domain, and Record stores its answer by the rule in mail.Routing. The manager's Watcher does
// that for all domains, again and again, and the verbs do it for theirs. The status only reads what is stored.
package maildns

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"iwx/lib/desired"
	"iwx/lib/dns"
	"iwx/lib/dns/lookup"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Resolver is the part of lookup.Public that finds mail servers.
type Resolver interface {
	LookupMX(ctx context.Context, name string) ([]*net.MX, error)
	LookupIPAddr(ctx context.Context, host string) ([]net.IPAddr, error)
}

// Failure returns why a lookup has failed, or nil if it has only found no such records.
func Failure(err error) error {
	var failed *net.DNSError
	switch {
	case !errors.As(err, &failed):
		return err
	case failed.IsNotFound:
		return nil
	case failed.UnwrapErr != nil:
		return failed.UnwrapErr
	}
	return err
}

// Addresses returns the IP addresses of a name. It is no error if there are none.
func Addresses(ctx context.Context, r Resolver, name string) (list []netip.Addr, err error) {
	found, err := r.LookupIPAddr(ctx, name)
	for _, ip := range found {
		addr, _ := netip.AddrFromSlice(ip.IP)
		list = append(list, addr.Unmap())
	}
	return list, Failure(err)
}

// Finder looks up mail servers in the public DNS, and tells the cluster's from others.
type Finder struct {
	Public *lookup.Public
	Limit  time.Duration // for each call

	resolver Resolver
	own      []netip.Addr // at which the cluster accepts mail
	absent   []netip.Addr // of former managers that have not rejoined

	// Behind NAT, and without cluster.public_addresses, the cluster cannot recognize its own address. A host in one of
	// these domains may then be the cluster.
	behindNAT bool
	domains   []string
}

// NewFinder returns a finder for a cluster that has these mail domains.
func NewFinder(server *local.Server, cluster *desired.Cluster, domains []string) *Finder {
	public := lookup.NewPublic(server.Root)
	if public.Servers == nil && !server.Sandboxed() {
		public.Servers = []string{"127.0.0.1:53"} // resolv.conf(5) has this default.
	}
	values := cluster.ZoneValues("")
	f := &Finder{
		Public: public, Limit: 20 * time.Second, resolver: public,
		own: slices.Concat(values.Mail, cluster.MailAddresses()), absent: values.Managers.Absent, domains: slices.Clone(domains),
	}
	present, _ := host.Addresses() // Without them, those that the cluster has recorded still count.
	f.own = append(f.own, cluster.OtherMailAddresses(lists.Map(present, host.Address.Addr))...)
	f.behindNAT = slices.ContainsFunc(values.Mail, func(addr netip.Addr) bool { return addr.IsGlobalUnicast() && !host.IsPublic(addr) })
	public.Inside = cluster.InsideAddresses()
	for _, s := range cluster.Servers() {
		f.own = slices.Concat(f.own, s.Addrs, cluster.Public(s.Addrs...))
		f.domains = append(f.domains, strings.ToLower(s.Name))
	}
	return f
}

// Server is an MX record. Host is empty in one that says that the domain accepts no mail (RFC 7505).
type Server struct {
	Host       string
	Preference uint16
}

// Servers returns the MX records of a domain, the most preferred first.
func (f *Finder) Servers(ctx context.Context, domain string) ([]Server, error) {
	list, err := f.resolver.LookupMX(ctx, domain)
	return lists.Map(list, func(mx *net.MX) Server {
		return Server{Host: strings.TrimSuffix(strings.ToLower(mx.Host), "."), Preference: mx.Pref}
	}), Failure(err)
}

// Answer is the result of looking up a domain's MX record. Exactly one of MX, Missing and Err is set.
type Answer struct {
	MX      *mail.MX // a clear answer
	Missing string   // says which record does not exist
	Err     error    // why it is unknown where the record leads

	Servers    []Server // all records
	Unresolved string   // one of the most preferred hosts that has no address
}

// Find looks up where other servers take a domain's mail first.
func (f *Finder) Find(ctx context.Context, domain string) (a Answer) {
	ctx, cancel := context.WithTimeout(ctx, f.Limit)
	defer cancel()
	servers, err := f.Servers(ctx, domain)
	if err != nil {
		return Answer{Err: err}
	}
	if len(servers) == 0 {
		return Answer{Missing: domain + " has no MX record"}
	}
	a.Servers = servers
	var mx mail.MX
	var others []string
	var doubt error
	anyExists := false
	for _, server := range servers {
		if server.Preference != servers[0].Preference || server.Host == "" {
			continue
		}
		mx.Hosts = append(mx.Hosts, server.Host)
		addrs, err := Addresses(ctx, f.resolver, server.Host)
		if err == nil && len(addrs) == 0 {
			a.Unresolved = server.Host
			continue
		}
		if err == nil {
			err = f.doubtAbout(domain, server.Host, addrs)
		}
		if err != nil {
			doubt = err
		}
		anyExists = true
		if overlap(addrs, f.own) {
			mx.Here = true
		} else if err == nil {
			others = append(others, server.Host)
		}
	}
	mx.Hosts = lists.Unique(mx.Hosts)
	if mx.Here && others != nil {
		mx.Others = &mail.MX{Hosts: lists.Unique(others)}
	}
	switch {
	case doubt != nil && !mx.Here:
		a.Err = doubt
	case len(mx.Hosts) > 0 && !anyExists:
		a.Missing = "the MX record of " + domain + " points to " + a.Unresolved + ", which has no address"
	default:
		a.MX = &mx
	}
	return a
}

// doubtAbout returns why a host may be meant as the cluster even if it has none of its addresses, or nil.
func (f *Finder) doubtAbout(domain, name string, addrs []netip.Addr) error {
	if overlap(addrs, f.absent) {
		err := fault.Errorf("%s has the address of a former manager", name)
		return fault.Hint(err, "rejoin that server, or correct the address: iwx-mail domain records %s", domain)
	}
	if !f.behindNAT || !slices.ContainsFunc(addrs, host.IsPublic) {
		return nil
	}
	label, _, _ := strings.Cut(name, ".")
	if !dns.Within(name, domain) && !slices.ContainsFunc(f.domains, func(d string) bool { return d == label || dns.Within(name, d) }) {
		return nil
	}
	err := fault.Errorf("%s may be this cluster, which is behind NAT and does not know its public address", name)
	return fault.Hint(err, "set cluster.public_addresses; see iwx-network(7)")
}

func overlap[T comparable](a, b []T) bool {
	return slices.ContainsFunc(a, func(one T) bool { return slices.Contains(b, one) })
}

// Locate reports whether a mail server's name has an address, and whether that is the cluster's.
func (f *Finder) Locate(ctx context.Context, name string) (exists, own bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, f.Limit)
	defer cancel()
	addrs, err := Addresses(ctx, f.resolver, name)
	return len(addrs) > 0, overlap(addrs, f.own), err
}

// IsServedElsewhere reports whether a zone's name is known to exist in the public DNS, with none of these name servers.
func (f *Finder) IsServedElsewhere(ctx context.Context, zone string, servers []string) bool {
	ctx, cancel := context.WithTimeout(ctx, f.Limit)
	defer cancel()
	hosts, exists, err := f.Public.NameServers(ctx, zone)
	return err == nil && exists && !overlap(hosts, servers)
}

// IsShadowed is lookup.Public.IsShadowed with the time limit.
func (f *Finder) IsShadowed(ctx context.Context, domain string) bool {
	ctx, cancel := context.WithTimeout(ctx, f.Limit)
	defer cancel()
	return f.Public.IsShadowed(ctx, domain)
}
