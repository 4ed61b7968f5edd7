package mailtool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// resolver looks up DNS records as other mail servers do. A name without records is no error.
type resolver struct{ dnsClient }

// dnsClient is the part of net.Resolver that resolver uses.
type dnsClient interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
	LookupMX(ctx context.Context, name string) ([]*net.MX, error)
	LookupTXT(ctx context.Context, name string) ([]string, error)
	LookupAddr(ctx context.Context, addr string) ([]string, error)
}

// resolver returns the server's DNS resolver. With --root, it uses the first name server in etc/resolv.conf
// below that directory.
func (m *mailboxes) resolver() resolver {
	if !m.Sandboxed() {
		return resolver{net.DefaultResolver}
	}
	file := filepath.Join(m.Root, "etc/resolv.conf")
	return resolver{&net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		text, err := atomicfile.ReadText(file)
		if err != nil {
			return nil, err
		}
		fields := strings.Fields(text)
		if len(fields) < 2 || fields[0] != "nameserver" {
			return nil, fault.Errorf("%s names no name server", file)
		}
		return (&net.Dialer{}).DialContext(ctx, network, net.JoinHostPort(fields[1], "53"))
	}}}
}

// lookUp calls the DNS lookup find for a name, with a time limit. A name without such records gives nil and
// no error.
func lookUp[T any](ctx context.Context, name string, find func(ctx context.Context, name string) ([]T, error)) ([]T, error) {
	limited, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	list, err := find(limited, name)
	if missing := (*net.DNSError)(nil); errors.As(err, &missing) && missing.IsNotFound {
		return nil, nil
	}
	return list, err
}

func (r resolver) addresses(ctx context.Context, name string) ([]netip.Addr, error) {
	list, err := lookUp(ctx, name+".", func(ctx context.Context, name string) ([]netip.Addr, error) {
		return r.LookupNetIP(ctx, "ip", name)
	})
	for i := range list {
		list[i] = list[i].Unmap()
	}
	return list, err
}

// mx returns the names of the servers that take mail for a domain.
func (r resolver) mx(ctx context.Context, domain string) (names []string, err error) {
	list, err := lookUp(ctx, domain+".", r.LookupMX)
	for _, mx := range list {
		names = append(names, strings.TrimSuffix(strings.ToLower(mx.Host), "."))
	}
	return names, err
}

// txt returns the TXT records of a name that begin with prefix, in any case.
func (r resolver) txt(ctx context.Context, name, prefix string) (found []string, err error) {
	list, err := lookUp(ctx, name+".", r.LookupTXT)
	for _, text := range list {
		if strings.HasPrefix(strings.ToLower(text), strings.ToLower(prefix)) {
			found = append(found, text)
		}
	}
	return found, err
}

// reverseNames returns the reverse names of an address.
func (r resolver) reverseNames(ctx context.Context, addr netip.Addr) ([]string, error) {
	list, err := lookUp(ctx, addr.String(), r.LookupAddr)
	for i := range list {
		list[i] = strings.TrimSuffix(list[i], ".")
	}
	return list, err
}

// isSPF reports whether the text of a TXT record is an SPF record: RFC 7208 §4.5.
func isSPF(text string) bool {
	version, _, _ := strings.Cut(text, " ")
	return strings.EqualFold(version, "v=spf1")
}

// spfRecords returns the SPF records of a domain.
func (r resolver) spfRecords(ctx context.Context, domain string) ([]string, error) {
	list, err := r.txt(ctx, domain, "")
	return slices.DeleteFunc(list, func(text string) bool { return !isSPF(text) }), err
}

// spfResult is the result of an SPF check of an address: RFC 7208 §2.6.
type spfResult string

// objection returns why other mail servers would object to mail from addr with this SPF result; "" if they
// accept it. records is the number of the domain's SPF records.
func (r spfResult) objection(addr netip.Addr, records int) string {
	switch {
	case records == 0:
		return "Google and Yahoo refuse mail without an SPF record"
	case records > 1:
		return fmt.Sprintf("others ignore SPF if a domain has %d records for it: keep one", records)
	case r == "pass":
		return ""
	case r == "permerror":
		return "others cannot use the SPF record: it has a mistake, or needs more than 10 lookups"
	}
	return fmt.Sprintf("the SPF record does not allow mail from %s (%s)", addr, string(r))
}

// maxLookups limits the terms that need DNS, and the MX records of one term (RFC 7208 §4.6.4).
const maxLookups = 10

// errPermanent means that a mechanism makes its record unusable.
var errPermanent = errors.New("permerror")

// errUnjudged means that the result depends on a term that spf does not evaluate.
var errUnjudged = errors.New("cannot judge the SPF record: its result depends on a macro, or on exists or ptr")

// spf evaluates the SPF record of a domain for the address of a sender (RFC 7208 §4). lookups counts the terms
// that need DNS, also in included records. It fails if a lookup fails (temperror), and with errUnjudged.
func (r resolver) spf(ctx context.Context, domain string, addr netip.Addr, lookups *int) (spfResult, error) {
	records, err := r.spfRecords(ctx, domain)
	if err != nil {
		return "", err
	}
	if len(records) != 1 {
		return "permerror", nil
	}
	// A mechanism that is not judged may match or not. That is all the same if the rest gives its result too.
	var possible []spfResult
	conclude := func(result spfResult, err error) (spfResult, error) {
		if err == nil && slices.ContainsFunc(possible, func(other spfResult) bool { return other != result }) {
			return "", errUnjudged
		}
		return result, err
	}
	redirect := ""
	for _, term := range strings.Fields(strings.ToLower(records[0]))[1:] {
		if name, found := strings.CutPrefix(term, "redirect="); found {
			redirect = name
			continue
		}
		// The qualifier before a mechanism is the result if that matches.
		result := spfResult("pass")
		if i := strings.IndexByte("+-~?", term[0]); i >= 0 {
			result, term = []spfResult{"pass", "fail", "softfail", "neutral"}[i], term[1:]
		}
		switch matches, err := r.matchMechanism(ctx, domain, term, addr, lookups); {
		case errors.Is(err, errUnjudged):
			possible = append(possible, result)
		case errors.Is(err, errPermanent):
			return conclude("permerror", nil)
		case err != nil:
			return "", err
		case matches:
			return conclude(result, nil)
		}
	}

	// No mechanism has matched: only now a redirect counts.
	if redirect == "" {
		return conclude("neutral", nil)
	}
	if *lookups++; *lookups > maxLookups {
		return conclude("permerror", nil)
	}
	if strings.Contains(redirect, "%") {
		return "", errUnjudged
	}
	return conclude(r.spf(ctx, redirect, addr, lookups))
}

// matchMechanism reports whether addr matches a mechanism in the SPF record of a domain (RFC 7208 §5). It adds
// its DNS lookups to lookups. It fails with errPermanent if they exceed the limit, or an included record is unusable.
func (r resolver) matchMechanism(ctx context.Context, domain, mechanism string, addr netip.Addr, lookups *int) (matches bool, err error) {
	// The form is KIND[:TARGET][/IPV4-LENGTH][//IPV6-LENGTH]. Only ip6 has its length after one slash.
	rest, length6, _ := strings.Cut(mechanism, "//")
	rest, length, _ := strings.Cut(rest, "/")
	kind, target, _ := strings.Cut(rest, ":")
	target = cmp.Or(target, domain)

	if slices.Contains([]string{"a", "mx", "include", "exists", "ptr"}, kind) {
		if *lookups++; *lookups > maxLookups {
			return false, errPermanent
		}
		if kind == "exists" || kind == "ptr" || strings.Contains(target, "%") { // a macro, §7
			return false, errUnjudged
		}
	}
	var hosts []string
	switch kind {
	case "all":
		return true, nil
	case "ip4", "ip6":
		network, err := netip.ParseAddr(target)
		return err == nil && inNetwork(addr, network, length), nil
	case "include":
		included, err := r.spf(ctx, target, addr, lookups)
		if included == "permerror" {
			err = errPermanent
		}
		return included == "pass", err
	case "a":
		hosts = []string{target}
	case "mx":
		if hosts, err = r.mx(ctx, target); err != nil {
			return false, err
		}
		if len(hosts) > maxLookups {
			return false, errPermanent
		}
	}

	// Compare addr with the addresses of the hosts, by the prefix length for its family.
	if addr.Is6() {
		length = length6
	}
	for _, host := range hosts {
		addrs, err := r.addresses(ctx, host)
		if err != nil {
			return false, err
		}
		if slices.ContainsFunc(addrs, func(network netip.Addr) bool { return inNetwork(addr, network, length) }) {
			return true, nil
		}
	}
	return false, nil
}

// inNetwork reports whether addr is in the network with a prefix length such as "24". Without a length, the two
// addresses must be equal. An invalid length matches nothing.
func inNetwork(addr, network netip.Addr, length string) bool {
	if length == "" {
		return addr == network
	}
	prefix, err := netip.ParsePrefix(network.String() + "/" + length)
	return err == nil && prefix.Contains(addr)
}
