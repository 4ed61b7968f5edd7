package realip

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"iwx/lib/site/siteitem"
	"iwx/lib/site/unit"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/lists"
)

// varnish is the page cache, which limits logins.
type varnish struct{ units unit.Units }

func (varnish) String() string { return "varnish" }

func (v varnish) differs(_ context.Context, spec siteitem.ClientAddress) (bool, error) {
	return !slices.Equal(v.units.Trusted(), spec.Balancers), nil
}

func (v varnish) put(_ context.Context, spec siteitem.ClientAddress) (changed bool, err error) {
	return true, atomicfile.Write(v.units.TrustedFile(), []byte(lists.Join(spec.Balancers, " ", netip.Prefix.String)), 0o600)
}

func (v varnish) drop(context.Context) error { return atomicfile.Remove(v.units.TrustedFile()) }

func (v varnish) Reload(ctx context.Context) error {
	if answer := v.units.AskCache(ctx, unit.CacheRequest{Trust: true}); answer.Error != "" {
		return errors.New(answer.Error)
	}
	return nil
}
