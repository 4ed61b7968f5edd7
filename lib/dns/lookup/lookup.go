// Package lookup asks what the public DNS says about a name: where it points, who serves it, and what its parent zone
// publishes. It is for records that somebody has just changed, so it prefers the authoritative servers to a cache.
// Public gives the answers that other mail servers get.
package lookup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// Resolver asks the recursive name servers of this machine, and the authoritative ones that they name.
type Resolver struct {
	Servers []string // as HOST:PORT
}

// New returns the resolver of etc/resolv.conf below root. Without that file, every lookup fails.
func New(root string) *Resolver { return &Resolver{Servers: serversIn(root, "etc/resolv.conf")} }

// serversIn returns the name servers that a file below root lists, as HOST:PORT.
func serversIn(root, file string) (list []string) {
	config, err := dns.ClientConfigFromFile(filepath.Join("/", root, file))
	if err != nil {
		return nil
	}
	for _, server := range config.Servers {
		list = append(list, net.JoinHostPort(server, "53"))
	}
	return list
}

// askLimit is how long one server may take to answer.
const askLimit = 3 * time.Second

// ask returns the first usable answer of the servers. A name that does not exist is not an error. Signatures are not
// checked, since a zone with a wrong DS record is among the things to find out about.
func ask(ctx context.Context, servers []string, name string, kind uint16, recursive bool) (*dns.Msg, error) {
	query := newQuery(name, kind, recursive)
	query.CheckingDisabled = true
	return exchange(ctx, servers, query, func(answer *dns.Msg) bool { return recursive || answer.Authoritative })
}

func newQuery(name string, kind uint16, recursive bool) *dns.Msg {
	query := new(dns.Msg).SetQuestion(dns.Fqdn(name), kind).SetEdns0(1232, false)
	query.RecursionDesired = recursive
	return query
}

// exchange sends a query to one server after the other, until usable accepts the answer.
func exchange(ctx context.Context, servers []string, query *dns.Msg, usable func(*dns.Msg) bool) (*dns.Msg, error) {
	err := errors.New("/etc/resolv.conf lists no name server")
	for _, server := range servers {
		var answer *dns.Msg
		answer, _, err = (&dns.Client{Timeout: askLimit}).ExchangeContext(ctx, query, server)
		if err == nil && answer.Truncated {
			answer, _, err = (&dns.Client{Timeout: askLimit, Net: "tcp"}).ExchangeContext(ctx, query, server)
		}
		switch {
		case err != nil:
		case answer.Rcode != dns.RcodeSuccess && answer.Rcode != dns.RcodeNameError:
			err = fmt.Errorf("%s answers %s", server, dns.RcodeToString[answer.Rcode])
		case !usable(answer):
			err = fmt.Errorf("%s does not serve that zone", server)
		default:
			return answer, nil
		}
	}
	question := query.Question[0]
	return nil, fmt.Errorf("cannot look up %s %s: %w", plain(question.Name), dns.TypeToString[question.Qtype], err)
}

// records returns the records of one type that an answer has for exactly that name.
func records[T dns.RR](answer *dns.Msg, name string) (list []T) {
	for _, rr := range answer.Answer {
		if record, is := rr.(T); is && plain(rr.Header().Name) == name {
			list = append(list, record)
		}
	}
	return list
}

func plain(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }

func parentOf(name string) string {
	_, parent, _ := strings.Cut(name, ".")
	return parent
}

// Addresses returns the IPv4 and IPv6 addresses of a name.
func (r *Resolver) Addresses(ctx context.Context, name string) (list []netip.Addr, err error) {
	for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
		answer, err := ask(ctx, r.Servers, name, kind, true)
		if err != nil {
			return list, err
		}
		for _, rr := range answer.Answer {
			if rr.Header().Rrtype == kind {
				addr, _ := netip.ParseAddr(dns.Field(rr, 1))
				list = append(list, addr)
			}
		}
	}
	return list, nil
}

// Zone returns the zone that a name lies in, and the names of its name servers.
func (r *Resolver) Zone(ctx context.Context, name string) (zone string, servers []string, err error) {
	for zone = name; ; zone = parentOf(zone) {
		answer, failed := ask(ctx, r.Servers, zone, dns.TypeNS, true)
		if failed == nil {
			for _, ns := range records[*dns.NS](answer, zone) {
				servers = append(servers, plain(ns.Ns))
			}
		} else if err = failed; !strings.HasPrefix(zone, "_") { // Such a name may be a CNAME that leads nowhere.
			return "", nil, err
		}
		if servers != nil {
			slices.Sort(servers)
			return zone, servers, nil
		}
		if zone == "" {
			return "", nil, fmt.Errorf("cannot find the name servers of %s", name)
		}
	}
}

// authorities returns an address for each name server of the zone that a name lies in.
func (r *Resolver) authorities(ctx context.Context, name string) (list []string) {
	const most = 4
	_, servers, _ := r.Zone(ctx, name) // The callers fall back on the resolver, which reports the error.
	for _, server := range servers[:min(len(servers), most)] {
		if addrs, _ := r.Addresses(ctx, server); addrs != nil {
			list = append(list, netip.AddrPortFrom(addrs[0], 53).String())
		}
	}
	return list
}

// askFresh asks a server of the zone that contains within, or the resolver if a firewall is in the way.
func (r *Resolver) askFresh(ctx context.Context, within, name string, kind uint16) (*dns.Msg, error) {
	servers := r.authorities(ctx, within)
	if answer, err := ask(ctx, servers[:min(len(servers), 1)], name, kind, false); err == nil {
		return answer, nil
	}
	return ask(ctx, r.Servers, name, kind, true)
}

// ErrLoop is in the error of Follow if the aliases never end.
var ErrLoop = errors.New("the CNAME records form a loop")

// Follow returns name, followed by each name that its CNAME records lead to.
func (r *Resolver) Follow(ctx context.Context, name string) (chain []string, err error) {
	const most = 10 // about what resolvers follow
	for chain = []string{name}; ; chain = append(chain, name) {
		answer, err := r.askFresh(ctx, parentOf(name), name, dns.TypeCNAME)
		if err != nil {
			return chain, err
		}
		aliases := records[*dns.CNAME](answer, name)
		if aliases == nil {
			return chain, nil
		}
		if name = plain(aliases[0].Target); slices.Contains(chain, name) || len(chain) > most {
			return chain, fmt.Errorf("%w: %s", ErrLoop, strings.Join(append(chain, name), " -> "))
		}
	}
}

// HasText reports whether every name server of a name that answers has a TXT record with that text.
func (r *Resolver) HasText(ctx context.Context, name, text string) (bool, error) {
	has := func(answer *dns.Msg) bool {
		return slices.ContainsFunc(records[*dns.TXT](answer, name), func(txt *dns.TXT) bool { return strings.Join(txt.Txt, "") == text })
	}
	answered := false
	for _, server := range r.authorities(ctx, name) {
		if answer, err := ask(ctx, []string{server}, name, dns.TypeTXT, false); err == nil {
			if answered = true; !has(answer) {
				return false, nil
			}
		}
	}
	if answered {
		return true, nil
	}
	answer, err := ask(ctx, r.Servers, name, dns.TypeTXT, true)
	return err == nil && has(answer), err
}

// DS returns the DS records that the parent of a zone has for it, each as "TAG ALGORITHM TYPE DIGEST", and how long
// resolvers may cache them.
func (r *Resolver) DS(ctx context.Context, zone string) (list []string, ttl time.Duration, err error) {
	answer, err := r.askFresh(ctx, parentOf(zone), zone, dns.TypeDS)
	if err != nil {
		return nil, 0, err
	}
	for _, ds := range records[*dns.DS](answer, zone) {
		list = append(list, fmt.Sprintf("%d %d %d %s", ds.KeyTag, ds.Algorithm, ds.DigestType, strings.ToUpper(ds.Digest)))
		ttl = time.Duration(ds.Hdr.Ttl) * time.Second
	}
	for _, rr := range answer.Ns {
		if list == nil && plain(rr.Header().Name) == zone {
			return nil, 0, fmt.Errorf("cannot look up %s DS: the resolver answers from that zone instead of its parent", zone)
		}
	}
	slices.Sort(list)
	return list, ttl, nil
}
