package mailcheck

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"blitiri.com.ar/go/spf"

	"iwx/lib/ops/mail/maildns"
	"iwx/lib/sys/lists"
)

// resolver looks up DNS records as other mail servers do. A name without records is no error.
type resolver struct{ spf.DNSResolver }

// lookUp calls the DNS lookup find for a name, with a time limit.
func lookUp[T any](ctx context.Context, name string, find func(ctx context.Context, name string) ([]T, error)) ([]T, error) {
	limited, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	list, err := find(limited, name)
	return list, maildns.Failure(err)
}

func (r resolver) addresses(ctx context.Context, name string) ([]netip.Addr, error) {
	return lookUp(ctx, name, func(ctx context.Context, name string) ([]netip.Addr, error) { return maildns.Addresses(ctx, r, name) })
}

// txt returns the TXT records of a name that begin with prefix, in any case.
func (r resolver) txt(ctx context.Context, name, prefix string) ([]string, error) {
	list, err := lookUp(ctx, name+".", r.LookupTXT)
	return lists.Filter(list, func(text string) bool { return strings.HasPrefix(strings.ToLower(text), strings.ToLower(prefix)) }), err
}

// reverseNames returns the reverse names of an address.
func (r resolver) reverseNames(ctx context.Context, addr netip.Addr) ([]string, error) {
	list, err := lookUp(ctx, addr.String(), r.LookupAddr)
	return lists.Map(list, func(name string) string { return strings.TrimSuffix(name, ".") }), err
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
