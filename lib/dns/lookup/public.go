package lookup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// Public looks names up as the rest of the world does. It never reads /etc/hosts. If the resolver answers from data of
// its own, such as a zone that nobody has delegated to it, Public follows the delegations from the parent zone instead.
//
// Its Lookup methods behave like those of net.Resolver: a name without such records gives a net.DNSError with IsNotFound.
type Public struct {
	Servers []string // the recursive ones, as HOST:PORT

	// Inside has the address at which to reach each of the cluster's name servers, by its public one. Many routers do not
	// pass packets from behind their NAT back inside.
	Inside map[netip.Addr]netip.Addr
}

// resolvedStub is where systemd-resolved listens. It answers from /etc/hosts too, and hides whose answer it passes on.
const resolvedStub = "127.0.0.53:53"

// NewPublic uses the resolvers in etc/resolv.conf below root, or those behind systemd-resolved.
func NewPublic(root string) *Public {
	servers := serversIn(root, "etc/resolv.conf")
	if !slices.Contains(servers, resolvedStub) {
		return &Public{Servers: servers}
	}
	if behind := serversIn(root, "run/systemd/resolve/resolv.conf"); behind != nil {
		servers = behind
	}
	return &Public{Servers: servers}
}

// Limits that end loops in other people's zones.
const (
	mostAliases   = 10
	mostReferrals = 10
	mostNesting   = 3 // of lookups for the addresses of name servers
	mostServers   = 4 // that are tried for one zone
)

// askResolver asks the recursive servers. As the C library does, it tries each twice.
func (p *Public) askResolver(ctx context.Context, name string, kind uint16) (*dns.Msg, error) {
	usable := func(answer *dns.Msg) bool { return answer.RecursionAvailable || answer.Authoritative }
	return exchange(ctx, slices.Repeat(p.Servers, 2), newQuery(name, kind, true), usable)
}

// IsShadowed reports whether the resolver answers for a name from data of its own. Other programs on this server get
// those answers.
func (p *Public) IsShadowed(ctx context.Context, name string) bool {
	answer, err := p.askResolver(ctx, name, dns.TypeSOA)
	return err == nil && answer.Authoritative
}

// answer returns the public answer for exactly one name. nesting counts the lookups that are waiting for this one.
func (p *Public) answer(ctx context.Context, name string, kind uint16, nesting int) (*dns.Msg, error) {
	answer, err := p.askResolver(ctx, name, kind)
	if err != nil || !answer.Authoritative {
		return answer, err
	}
	zone, servers, err := p.zoneAbove(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("the resolver has its own records for %s, and cannot find the public ones: %w", name, err)
	}
	for range mostReferrals {
		answer, err := exchange(ctx, servers, newQuery(name, kind, false), func(answer *dns.Msg) bool {
			_, hosts := referral(answer, zone, name)
			return answer.Authoritative || hosts != nil
		})
		if err != nil || answer.Authoritative {
			return answer, err
		}
		var hosts []string
		zone, hosts = referral(answer, zone, name)
		servers = p.reach(hosts, answer, func(host string) ([]netip.Addr, error) { return p.addresses(ctx, host, nesting+1) })
		if servers == nil {
			return nil, fmt.Errorf("cannot find the name servers of %s", zone)
		}
	}
	return nil, fmt.Errorf("%s is delegated too many times", name)
}

// zoneAbove returns the closest zone above a name that the resolver knows from outside, and its servers. A resolver's
// own copy of the root zone counts too (RFC 8806).
func (p *Public) zoneAbove(ctx context.Context, name string) (zone string, servers []string, err error) {
	for zone = parentOf(name); ; zone = parentOf(zone) {
		answer, err := p.askResolver(ctx, zone, dns.TypeNS)
		if err != nil {
			return "", nil, err
		}
		hosts := nameServers(records[*dns.NS](answer, zone))
		if zone != "" && (answer.Authoritative || hosts == nil) {
			continue
		}
		servers = p.reach(hosts, answer, func(host string) ([]netip.Addr, error) {
			return (&Resolver{Servers: p.Servers}).Addresses(ctx, host)
		})
		if servers == nil {
			return "", nil, fmt.Errorf("cannot find the name servers of %s", dns.Fqdn(zone))
		}
		return zone, servers, nil
	}
}

// referral returns the zone between from and name to which an answer refers, and its name servers.
func referral(answer *dns.Msg, from, name string) (zone string, hosts []string) {
	for _, rr := range answer.Ns {
		ns, is := rr.(*dns.NS)
		if is && dns.IsSubDomain(ns.Hdr.Name, dns.Fqdn(name)) && len(plain(ns.Hdr.Name)) > len(from) {
			zone, hosts = plain(ns.Hdr.Name), append(hosts, plain(ns.Ns))
		}
	}
	return zone, hosts
}

func nameServers(list []*dns.NS) (hosts []string) {
	for _, ns := range list {
		hosts = append(hosts, plain(ns.Ns))
	}
	return hosts
}

// reach returns where to ask some name servers, as HOST:PORT. It calls find for those whose addresses the answer lacks.
func (p *Public) reach(hosts []string, answer *dns.Msg, find func(host string) ([]netip.Addr, error)) (servers []string) {
	for _, host := range hosts[:min(len(hosts), mostServers)] {
		addrs := addressesIn(answer.Extra, host)
		if addrs == nil {
			addrs, _ = find(host) // The other servers may do, and the caller reports if none is left.
		}
		for _, addr := range addrs {
			if inside, isOwn := p.Inside[addr]; isOwn {
				addr = inside
			}
			servers = append(servers, netip.AddrPortFrom(addr, 53).String())
		}
	}
	return servers
}

// addressesIn returns the addresses that some records give a name.
func addressesIn(list []dns.RR, name string) (addrs []netip.Addr) {
	for _, rr := range list {
		header := rr.Header()
		if plain(header.Name) != name || header.Rrtype != dns.TypeA && header.Rrtype != dns.TypeAAAA {
			continue
		}
		if addr, err := netip.ParseAddr(dns.Field(rr, 1)); err == nil {
			addrs = append(addrs, addr.Unmap())
		}
	}
	return addrs
}

// follow returns the answer for the name at the end of a chain of aliases, and that name. It asks for each link, since
// any of them may lead into a zone of the resolver.
func (p *Public) follow(ctx context.Context, name string, kind uint16, nesting int) (*dns.Msg, string, error) {
	if nesting > mostNesting {
		return nil, "", errors.New("the name servers depend on each other")
	}
	name = plain(name)
	for range mostAliases {
		answer, err := p.answer(ctx, name, kind, nesting)
		if err != nil {
			return nil, "", err
		}
		aliases := records[*dns.CNAME](answer, name)
		if aliases == nil {
			return answer, name, nil
		}
		name = plain(aliases[0].Target)
	}
	return nil, "", fmt.Errorf("%w at %s", ErrLoop, name)
}

// Addresses returns the IPv4 and IPv6 addresses of a name. It is no error if there are none.
func (p *Public) Addresses(ctx context.Context, name string) ([]netip.Addr, error) {
	return p.addresses(ctx, name, 0)
}

func (p *Public) addresses(ctx context.Context, name string, nesting int) (list []netip.Addr, err error) {
	for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
		answer, target, err := p.follow(ctx, name, kind, nesting)
		if err != nil {
			return list, err
		}
		list = append(list, addressesIn(answer.Answer, target)...)
	}
	return list, nil
}

// NameServers returns the hosts in the NS records of a name, and whether that name exists at all.
func (p *Public) NameServers(ctx context.Context, name string) (hosts []string, exists bool, err error) {
	answer, err := p.answer(ctx, name, dns.TypeNS, 0)
	if err != nil {
		return nil, false, err
	}
	return nameServers(records[*dns.NS](answer, name)), answer.Rcode != dns.RcodeNameError, nil
}

// lookUp returns a value for each record of a name and type, or an error as net.Resolver does.
func lookUp[R dns.RR, T any](ctx context.Context, p *Public, name string, kind uint16, value func(R) T) (list []T, err error) {
	answer, target, err := p.follow(ctx, name, kind, 0)
	if err != nil {
		return nil, failure(name, err)
	}
	for _, record := range records[R](answer, target) {
		list = append(list, value(record))
	}
	if list == nil {
		return nil, notFound(name)
	}
	return list, nil
}

func failure(name string, err error) error {
	return &net.DNSError{Name: plain(name), Err: err.Error(), UnwrapErr: err, IsTemporary: true}
}

func notFound(name string) error {
	return &net.DNSError{Name: plain(name), Err: "no such host", IsNotFound: true}
}

// LookupMX returns the MX records of a name, sorted by preference.
func (p *Public) LookupMX(ctx context.Context, name string) ([]*net.MX, error) {
	list, err := lookUp(ctx, p, name, dns.TypeMX, func(mx *dns.MX) *net.MX { return &net.MX{Host: mx.Mx, Pref: mx.Preference} })
	slices.SortStableFunc(list, func(a, b *net.MX) int { return int(a.Pref) - int(b.Pref) })
	return list, err
}

// LookupTXT returns the text of each TXT record of a name.
func (p *Public) LookupTXT(ctx context.Context, name string) ([]string, error) {
	return lookUp(ctx, p, name, dns.TypeTXT, func(txt *dns.TXT) string { return strings.Join(txt.Txt, "") })
}

// LookupAddr returns the reverse names of an address.
func (p *Public) LookupAddr(ctx context.Context, addr string) ([]string, error) {
	name, err := dns.ReverseAddr(addr)
	if err != nil {
		return nil, err
	}
	return lookUp(ctx, p, name, dns.TypePTR, func(ptr *dns.PTR) string { return ptr.Ptr })
}

// LookupIPAddr returns the IPv4 and IPv6 addresses of a name.
func (p *Public) LookupIPAddr(ctx context.Context, name string) (list []net.IPAddr, err error) {
	addrs, err := p.Addresses(ctx, name)
	if err != nil {
		return nil, failure(name, err)
	}
	if addrs == nil {
		return nil, notFound(name)
	}
	for _, addr := range addrs {
		list = append(list, net.IPAddr{IP: addr.AsSlice()})
	}
	return list, nil
}
