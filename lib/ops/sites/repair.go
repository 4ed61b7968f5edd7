package sites

import (
	"context"
	"errors"
	"slices"

	"iwx/lib/ops/sites/reload"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// OrderAll returns the order that gives a node exactly the present sites. It fails if a site was made for
// another web server than the manager has now.
func (e *Editor) OrderAll(ctx context.Context) (*site.Order, error) {
	here, err := e.Store.SitesHere(ctx)
	if err != nil {
		return nil, err
	}
	for i := range here {
		if former := here[i].WebServer; former != e.webName {
			return nil, fault.Hint(fault.New(fault.Failed, "site %s was created for web server %q, but this server now uses %q", here[i].Domain, former, e.webName),
				"check site.web_server in iwx.toml(5)")
		}
	}
	rows, err := e.Store.Sites(ctx)
	return &site.Order{Specs: presentSpecs(rows), All: true}, err
}

// presentSpecs returns the specs of the sites that are not being deleted. The result is never nil.
func presentSpecs(rows []state.SiteRow) []site.Spec {
	specs := []site.Spec{}
	for i := range rows {
		if !rows[i].Deleted {
			specs = append(specs, rows[i].Spec)
		}
	}
	return specs
}

// Whether Repair makes homes.
const (
	WithHomes    = true
	WithoutHomes = false
)

// Repair applies all stored sites to this server again, and removes the virtual hosts and pools that belong
// to no site. With homes, it also makes missing homes. It skips sites whose certificate the web server would
// refuse, and reports them at the end. Deleted sites count until the nodes have removed them.
func (e *Editor) Repair(ctx context.Context, homes bool) error {
	here, err := e.Store.SitesHere(ctx)
	if err != nil {
		return err
	}
	specs := state.Specs(here)
	known := domainsOf(specs)
	leftovers, err := e.applier.leftovers(func(domain string) bool { return known[domain] })
	if err != nil {
		return err
	}
	if err := e.applier.writeCertificates(ctx, specs); err != nil {
		return err
	}
	var refused error
	specs = slices.DeleteFunc(specs, func(s site.Spec) bool {
		why := e.applier.checkCertificate(&s)
		refused = errors.Join(refused, why)
		return why != nil
	})
	e.applier.urgent = true
	if !homes {
		e.applier.homes = nil
	}
	if err := e.applier.apply(ctx, specs, leftovers...); err != nil {
		return err
	}
	if err := e.applier.reload(ctx, reload.UntilLoaded); err != nil {
		return err
	}
	if homes { // A restore first repairs without them.
		e.warnIfStopped(ctx)
	}

	// Create the Redis users of all sites again. Revoke their former passwords, unless a node is behind and
	// may still use them.
	rows, err := e.Store.Sites(ctx)
	if err != nil {
		return errors.Join(refused, err)
	}
	last := uint64(0)
	for i := range rows {
		last = max(last, rows[i].Seq)
	}
	behind, err := e.Store.Unsettled(ctx, last)
	if err != nil {
		return errors.Join(refused, err)
	}
	err = e.setRedisUsers(ctx, presentSpecs(rows), func(uint32) bool { return len(behind) > 0 })
	return errors.Join(refused, err, e.applier.pruneCertificates(ctx))
}
