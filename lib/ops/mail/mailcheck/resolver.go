package mailcheck

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"blitiri.com.ar/go/spf"

	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/ops/mail/maildns"
	"iwx/lib/sys/lists"
)

// resolver looks up DNS records as other mail servers do. A name without records is no error.
type resolver struct{ spf.DNSResolver }

func newResolver(server *local.Server) resolver { return resolver{maildns.NewResolver(server)} }

func (r resolver) addresses(ctx context.Context, name string) ([]netip.Addr, error) {
	return maildns.Addresses(ctx, r, name)
}

// mx returns the names of the servers that take mail for a domain.
func (r resolver) mx(ctx context.Context, domain string) (names []string, err error) {
	list, err := maildns.LookUp(ctx, domain+".", r.LookupMX)
	return lists.Map(list, func(mx *net.MX) string { return strings.TrimSuffix(strings.ToLower(mx.Host), ".") }), err
}

// txt returns the TXT records of a name that begin with prefix, in any case.
func (r resolver) txt(ctx context.Context, name, prefix string) ([]string, error) {
	list, err := maildns.LookUp(ctx, name+".", r.LookupTXT)
	return lists.Filter(list, func(text string) bool { return strings.HasPrefix(strings.ToLower(text), strings.ToLower(prefix)) }), err
}

// reverseNames returns the reverse names of an address.
func (r resolver) reverseNames(ctx context.Context, addr netip.Addr) ([]string, error) {
	list, err := maildns.LookUp(ctx, addr.String(), r.LookupAddr)
	return lists.Map(list, func(name string) string { return strings.TrimSuffix(name, ".") }), err
}

// leadsHere reports whether one of a domain's mail servers is this cluster.
func (r resolver) leadsHere(ctx context.Context, domain string, hosts []string, cluster *dns.Defaults) bool {
	own := maildns.OwnAddresses(cluster)
	return slices.ContainsFunc(hosts, func(host string) bool {
		addrs, _ := r.addresses(ctx, host)
		return maildns.HasOwnAddress(addrs, cluster) ||
			host == mail.Host(domain) && (len(addrs) == 0 || slices.ContainsFunc(own, netip.Addr.IsPrivate)) // behind NAT, only the name can tell
	})
}

const invalidSPF = "the SPF record is invalid: "

// spfObjection returns why other servers would object to a domain's mail from addr under its SPF record, or "" if they
// would not. It fails if a name server does.
func (r resolver) spfObjection(ctx context.Context, domain, helo string, addr netip.Addr) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second) // RFC 7208 §4.6.4
	defer cancel()
	switch result, err := spf.CheckHostWithSender(addr.AsSlice(), helo, "postmaster@"+domain, spf.WithContext(ctx), spf.WithResolver(r.DNSResolver)); result {
	case spf.Pass:
		return "", nil
	case spf.TempError:
		return "", err
	case spf.None:
		return "Google and Yahoo reject mail without an SPF record", nil
	case spf.PermError:
		return fmt.Sprint(invalidSPF, err), nil
	default:
		return fmt.Sprintf("the SPF record does not allow mail from %s (%s)", addr, result), nil
	}
}

// ForeignMX returns a domain's mail servers if the public DNS sends its mail elsewhere. It does not wait for a slow
// name server.
func ForeignMX(ctx context.Context, server *local.Server, domain string, cluster *dns.Defaults) []string {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	r := newResolver(server)
	hosts, err := r.mx(ctx, domain)
	if err != nil || r.leadsHere(ctx, domain, hosts, cluster) {
		return nil
	}
	return hosts
}
