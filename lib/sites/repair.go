package sites

import (
	"errors"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/desired"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// OrderAll returns the order that gives a node exactly the present sites.
func (e *Editor) OrderAll(c *cli.Context) (*site.Order, error) {
	here, err := e.Store.SitesHere(c)
	if err != nil {
		return nil, err
	}
	for i := range here {
		if former := here[i].WebServer; former != e.webName {
			return nil, fault.Hint(fault.New(fault.Failed, "site %s was made for web server %q, and this server has %q now", here[i].Domain, former, e.webName),
				"site.web_server in iwx.toml(5)")
		}
	}
	rows, err := e.Store.Sites(c)
	order := &site.Order{Specs: []site.Spec{}, All: true}
	for i := range rows {
		if !rows[i].Gone {
			order.Specs = append(order.Specs, rows[i].Spec)
		}
	}
	return order, err
}

// Whether Repair makes homes.
const (
	WithHomes    = true
	WithoutHomes = false
)

// Repair gives this server the sites that it should have, with their homes or without. Deleted sites are among them until the
// nodes have removed them.
func (e *Editor) Repair(c *cli.Context, homes bool) error {
	here, err := e.Store.SitesHere(c)
	if err != nil {
		return err
	}
	specs := specsOf(here)
	known := domainsOf(specs)
	leftovers, err := e.applier.leftovers(func(domain string) bool { return known[domain] })
	if err != nil {
		return err
	}
	if err := e.applier.writeCertificates(c, specs); err != nil {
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
	if err := e.applier.apply(c, specs, leftovers...); err != nil {
		return err
	}
	if err := e.applier.reload(c, desired.UntilLoaded); err != nil {
		return err
	}

	// Make the users of all sites in Redis again, and take their former passwords from them unless a
	// node may still use these.
	rows, err := e.Store.Sites(c)
	if err != nil {
		return errors.Join(refused, err)
	}
	last := uint64(0)
	for i := range rows {
		last = max(last, rows[i].Seq)
	}
	behind, err := e.Store.Unsettled(c, last)
	if err != nil {
		return errors.Join(refused, err)
	}
	specs = nil
	for i := range rows {
		if !rows[i].Gone {
			specs = append(specs, rows[i].Spec)
		}
	}
	err = e.setRedisUsers(c, specs, func(string) bool { return len(behind) > 0 })
	return errors.Join(refused, err, e.applier.pruneCertificates(c))
}
