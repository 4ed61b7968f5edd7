package mailtool

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// resolver finds what others find in the DNS. A name without records is no error.
type resolver struct{ *net.Resolver }

// resolver returns the resolver of the server, which resolv.conf(5) names. With a root directory of its own,
// that is the file below it.
func (m *mailboxes) resolver() resolver {
	if !m.HasRoot() {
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

// look calls a lookup for an absolute name, with a limit.
func look[T any](ctx context.Context, name string, find func(ctx context.Context, name string) ([]T, error)) ([]T, error) {
	limited, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	list, err := find(limited, name)
	if missing := (*net.DNSError)(nil); errors.As(err, &missing) && missing.IsNotFound {
		return nil, nil
	}
	return list, err
}

func (r resolver) addresses(ctx context.Context, name string) ([]netip.Addr, error) {
	list, err := look(ctx, name+".", func(ctx context.Context, name string) ([]netip.Addr, error) {
		return r.LookupNetIP(ctx, "ip", name)
	})
	for i := range list {
		list[i] = list[i].Unmap()
	}
	return list, err
}

// mx returns the names of the servers that take mail for a domain.
func (r resolver) mx(ctx context.Context, domain string) (names []string, err error) {
	list, err := look(ctx, domain+".", r.LookupMX)
	for _, mx := range list {
		names = append(names, strings.TrimSuffix(strings.ToLower(mx.Host), "."))
	}
	return names, err
}

// txt returns the TXT records of a name that begin so.
func (r resolver) txt(ctx context.Context, name, prefix string) (found []string, err error) {
	list, err := look(ctx, name+".", r.LookupTXT)
	for _, text := range list {
		if strings.HasPrefix(strings.ToLower(text), strings.ToLower(prefix)) {
			found = append(found, text)
		}
	}
	return found, err
}

// reverseNames returns the reverse names of an address.
func (r resolver) reverseNames(ctx context.Context, addr netip.Addr) ([]string, error) {
	list, err := look(ctx, addr.String(), r.LookupAddr)
	for i := range list {
		list[i] = strings.TrimSuffix(list[i], ".")
	}
	return list, err
}

// spfResult is what SPF says of an address: RFC 7208 §2.6.
type spfResult string

// objection says what others object to; "" if they accept the address. records is the number of SPF records.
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

// maxLookups is the limit of RFC 7208 §4.6.4.
const maxLookups = 10

// spf evaluates the SPF record of a domain for an address. It knows no macros, and neither exists nor ptr:
// these do not match.
func (r resolver) spf(ctx context.Context, domain string, addr netip.Addr, lookups *int) spfResult {
	records, err := r.txt(ctx, domain, "v=spf1")
	if err != nil || len(records) != 1 {
		return "permerror"
	}
	redirect := ""
	for _, term := range strings.Fields(strings.ToLower(records[0]))[1:] {
		if name, found := strings.CutPrefix(term, "redirect="); found {
			redirect = name
			continue
		}
		result := spfResult("pass")
		if i := strings.IndexByte("+-~?", term[0]); i >= 0 {
			result, term = []spfResult{"pass", "fail", "softfail", "neutral"}[i], term[1:]
		}
		kind, rest, given := strings.Cut(term, ":")
		if kind, _, _ = strings.Cut(kind, "/"); !given {
			rest = domain + strings.TrimPrefix(term, kind)
		}
		matches := false
		switch kind {
		case "all":
			matches = true
		case "ip4", "ip6":
			matches = within(addr, rest, "")
		case "a", "mx", "include":
			if *lookups++; *lookups > maxLookups {
				return "permerror"
			}
			name, length, _ := strings.Cut(rest, "/")
			if kind == "include" {
				nested := r.spf(ctx, name, addr, lookups)
				if nested == "permerror" {
					return nested
				}
				matches = nested == "pass"
				break
			}
			hosts := []string{name}
			if kind == "mx" {
				hosts, _ = r.mx(ctx, name)
			}
			for _, host := range hosts {
				addrs, _ := r.addresses(ctx, host)
				for _, a := range addrs {
					matches = matches || within(addr, a.String(), length)
				}
			}
		}
		if matches {
			return result
		}
	}
	if *lookups++; redirect != "" && *lookups <= maxLookups {
		return r.spf(ctx, redirect, addr, lookups)
	}
	return "neutral"
}

// within reports whether an address is in a network, written "192.0.2.1", "192.0.2.0/24", or with the length
// for itself, where "24//64" has those for both families.
func within(addr netip.Addr, network, length string) bool {
	text, own, _ := strings.Cut(network, "/")
	of, err := netip.ParseAddr(text)
	if err != nil || of.Is4() != addr.Is4() {
		return false
	}
	if own == "" {
		v4, v6, _ := strings.Cut(length, "//")
		if own = v4; of.Is6() {
			own = v6
		}
	}
	bits := of.BitLen()
	if own != "" {
		if bits, err = strconv.Atoi(own); err != nil {
			return false
		}
	}
	prefix, err := of.Prefix(bits)
	return err == nil && prefix.Contains(addr)
}
