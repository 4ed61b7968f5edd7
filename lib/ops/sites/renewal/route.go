package renewal

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"time"

	"iwx/lib/dns"
	"iwx/lib/dns/lookup"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/site"
	"iwx/lib/site/certorder"
	"iwx/lib/sys/fault"
)

// lookLimit is how long the lookups for one name may take.
const lookLimit = 20 * time.Second

// A router chooses how names are validated.
type router struct {
	resolver  *lookup.Resolver
	public    *lookup.Public // finds the addresses that the authority sees
	providers map[string]certorder.Provider
	zones     *dnsops.Zones
}

// newRouter reads the zones and providers once for all sites of a renewal.
func (r *renewal) newRouter() (*router, error) {
	providers, err := r.Store.DNSProviders(r.ctx)
	if err != nil {
		return nil, err
	}
	zones, err := dnsops.Read(r.ctx, r.Server)
	if err != nil {
		return nil, err
	}
	public := lookup.NewPublic(r.Root)
	public.Inside = zones.Cluster.InsideAddresses()
	return &router{resolver: lookup.New(r.Root), public: public, providers: providers, zones: zones}, nil
}

// providersChanged reports whether the DNS providers differ from those that this renewal has used.
func (r *renewal) providersChanged() bool {
	t, err := r.router()
	current, readErr := r.Store.DNSProviders(r.ctx)
	return err == nil && readErr == nil && !reflect.DeepEqual(t.providers, current)
}

// look returns how to validate a name. A record is preferred if the administrator has arranged for one, or if the name
// points elsewhere. After a record has failed, a file gets its turn, so that a wrong token alone costs no certificate.
func (t *router) look(ctx context.Context, name string, last certorder.Failure, insist bool) (s sight) {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	domain, isWildcard := strings.CutPrefix(name, site.Wildcard)
	record := certorder.Label + domain
	chain, followErr := t.resolver.Follow(ctx, record)
	place := "nowhere"
	addrs, err := t.public.Addresses(ctx, domain)
	if slices.ContainsFunc(addrs, t.isOurs) {
		place = "here"
	} else if addrs != nil {
		place = "elsewhere"
	}

	// If the end of the chain is out of reach, a record at its start replaces a CNAME that a wildcard has produced.
	if s.Route = t.routeTo(ctx, chain[len(chain)-1]); s.Record == "" && len(chain) > 1 {
		s.Route = t.routeTo(ctx, record)
	}
	isLoop := errors.Is(followErr, lookup.ErrLoop)
	if err == nil && (followErr == nil || isLoop) {
		s.summary = fmt.Sprintf("%s %.4x", place, sha256.Sum256(fmt.Append(nil, chain, s.Record, s.Provider)))
	}
	switch {
	case isLoop && (isWildcard || place != "here"):
		s.Route, s.problem = certorder.Route{Record: record}, fault.Hint(followErr, "correct them at the DNS provider: dig CNAME %s", record)
		if !isWildcard && (place == "elsewhere" || insist) { // It may be behind a CDN.
			s.Route, s.problem = certorder.Route{}, nil
		}
	case isWildcard && s.Record == "" && len(chain) > 1:
		s.Record, s.problem = record, fault.Hint(fault.Errorf("%s is a CNAME for %s, where iwx cannot create records", record, chain[len(chain)-1]),
			"delete that CNAME if the former host has left it; otherwise %s", t.offerDNS(ctx, domain))
	case isWildcard && s.Record == "":
		s.Record, s.problem = record, fault.Hint(fault.Errorf("a wildcard must be validated through DNS, but %s is served outside the cluster", domain), "%s", t.offerDNS(ctx, domain))
	case isWildcard:
	case isLoop, last.ByDNS && (place != "nowhere" || insist), s.Provider == nil && len(chain) == 1 && place != "elsewhere":
		s.Route = certorder.Route{}
	}
	return s
}

func (t *router) isOurs(addr netip.Addr) bool {
	return slices.Contains(t.zones.Defaults.Web, addr) ||
		slices.ContainsFunc(t.zones.Defaults.Servers, func(s dns.Host) bool { return slices.Contains(s.Addrs, addr) })
}

// routeTo returns who can create a record; the zero Route for nobody.
func (t *router) routeTo(ctx context.Context, record string) certorder.Route {
	zone, provider := dns.IndexOf(t.zones.List).Of(record), certorder.ProviderOf(t.providers, record)
	if zone != nil && t.zones.Cluster.DNS != nil && zone.CanHold(t.zones.Defaults, record) {
		if delegated, err := t.zones.IsDelegated(ctx, t.resolver, zone); delegated || err != nil && provider == nil {
			return certorder.Route{Record: record}
		}
	}
	if provider == nil {
		return certorder.Route{}
	}
	return certorder.Route{Record: record, Provider: provider}
}

// offerDNS says how a domain whose zone is elsewhere can be validated through DNS.
func (t *router) offerDNS(ctx context.Context, domain string) string {
	provider := "give iwx access to the DNS provider: iwx-dns provider set cloudflare|PROGRAM ZONE"
	if zone := t.zones.Public(ctx, t.resolver); zone != "" {
		return fmt.Sprintf("add this record at its DNS provider: %s%s. CNAME %[2]s._acme.%s.\nor %s", certorder.Label, domain, zone, provider)
	}
	return provider + "\nor delegate a zone to the cluster, and point " + certorder.Label + domain + " into it with a CNAME"
}

// advise says what to do about a name of a site that the authority has refused.
func (t *router) advise(ctx context.Context, domain, name string) string {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	var lines []string
	if addrs, err := t.public.Addresses(ctx, name); err == nil && !strings.HasPrefix(name, site.Wildcard) {
		switch others := slices.DeleteFunc(slices.Clone(addrs), t.isOurs); {
		case addrs == nil:
			lines = append(lines, name+" has no address; point it to the cluster")
		case len(others) == len(addrs):
			lines = append(lines, fmt.Sprintf("%s points to %s; to get the certificate before it points here, %s", name, others[0], t.offerDNS(ctx, name)))
		case len(others) > 0:
			lines = append(lines, fmt.Sprintf("%s also points to %s, which is not the cluster; delete that record", name, others[0]))
		}
	}
	if name != domain {
		lines = append(lines, fmt.Sprintf("if the site no longer needs that name: iwx-site edit %s --no-alias '%s'", domain, name))
	}
	return strings.Join(lines, "\n")
}
