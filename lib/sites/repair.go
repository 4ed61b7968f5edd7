package sites

import (
	"errors"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// OrderAll returns the order that gives a node exactly the present sites.
func (m *Manager) OrderAll(c *cli.Context) (*site.Order, error) {
	here, err := m.Store.SitesHere(c)
	if err != nil {
		return nil, err
	}
	for i := range here {
		if former := here[i].WebServer; former != m.webName {
			return nil, fault.Hint(fault.New(fault.Failed, "site %s was made for web server %q, and this server has %q now", here[i].Domain, former, m.webName),
				"site.web_server in iwx.toml(5)")
		}
	}
	rows, err := m.Store.Sites(c)
	order := &site.Order{Specs: []site.Spec{}, All: true}
	for i := range rows {
		if !rows[i].Gone {
			order.Specs = append(order.Specs, rows[i].Spec)
		}
	}
	return order, err
}

// Repair gives this server the sites that it should have, with their homes or without. Deleted sites are among them until the
// nodes have removed them.
func (m *Manager) Repair(c *cli.Context, homes bool) error {
	here, err := m.Store.SitesHere(c)
	if err != nil {
		return err
	}
	specs := specsOf(here)
	known := domainsOf(specs)
	leftovers, err := m.leftovers(func(domain string) bool { return known[domain] })
	if err != nil {
		return err
	}
	if err := m.writeCertificates(c, specs); err != nil {
		return err
	}
	var refused error
	specs = slices.DeleteFunc(specs, func(s site.Spec) bool {
		why := m.checkCertificate(&s)
		refused = errors.Join(refused, why)
		return why != nil
	})
	m.urgent = true
	if !homes {
		m.homes = nil
	}
	if err := m.apply(c, specs, leftovers...); err != nil {
		return err
	}
	if err := m.reload(c, true); err != nil {
		return err
	}

	// Make the users of all sites in Redis again, and take their former passwords from them unless a
	// node may still use these.
	rows, err := m.Store.Sites(c)
	if err != nil {
		return errors.Join(refused, err)
	}
	last := uint64(0)
	for i := range rows {
		last = max(last, rows[i].Seq)
	}
	behind, err := m.Store.Unsettled(c, last)
	if err != nil {
		return errors.Join(refused, err)
	}
	specs = nil
	for i := range rows {
		if !rows[i].Gone {
			specs = append(specs, rows[i].Spec)
		}
	}
	err = m.setRedisUsers(c, specs, func(string) bool { return len(behind) > 0 })
	return errors.Join(refused, err, m.prune(c))
}
