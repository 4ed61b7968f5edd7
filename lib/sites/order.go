package sites

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"maps"
	"os"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
)

// Apply gives this node the sites of an order, text, which is entry op of the queue. Repeating it is safe, also after a
// crash at any point: it records last that the entry is done.
func Apply(c *cli.Context, server *local.Server, op queue.OpID, text []byte) error {
	order, err := site.DecodeOrder(text)
	if err != nil {
		return err
	}
	lock, err := daemon.WaitLock(c, server.SiteLock, LockWait, "changing sites")
	if err != nil {
		return err
	}
	defer lock.Close()
	digest := queue.Hash(sha256.Sum256(text))
	if done, err := server.Store.OpDone(c, op, digest); done || err != nil {
		return err
	}
	a := &application{Server: server, op: op, digest: digest}
	return a.run(c, order, lock)
}

// application applies an order on this node.
type application struct {
	*local.Server
	applier *applier
	op      queue.OpID
	digest  queue.Hash
	next    []*site.Order   // that this node applies after this one
	later   map[string]bool // the domains in them
}

// run makes the sites of the order as they should be on this node.
func (a *application) run(c *cli.Context, order *site.Order, lock *os.File) (err error) {
	if a.applier, err = newApplier(c, a.Server, order.WebServer, lock); err != nil {
		return err
	}
	a.applier.accounts.UIDs = cmp.Or(order.UIDs, a.applier.accounts.UIDs) // the manager's settings count
	a.applier.fetch = func(ctx context.Context, digest string) ([]byte, error) {
		return desired.FetchCertificate(ctx, a.Server, c.Now, digest)
	}
	if a.next, err = a.nextOrders(c); err != nil {
		return err
	}
	a.later = map[string]bool{}
	for _, o := range a.next {
		maps.Copy(a.later, domainsOf(o.Specs))
	}

	sites, leftovers, err := a.chosen(c, order)
	if err != nil {
		return err
	}
	specs, refused, err := a.certified(c, sites)
	if err != nil {
		return err
	}
	if err := a.applier.checkModules(c, specs); err != nil {
		return fault.Hint(err, "%s; then, on the manager: iwx-queue retry %s", fault.HintOf(err), a.Identity.Name)
	}
	if err := a.applier.apply(c, specs, leftovers...); err != nil {
		return err
	}

	// If more orders follow, or nobody waits for this one, the daemon reloads the web server.
	if order.Awaited || len(a.next) == 0 {
		if err := a.applier.reload(c, order.Awaited); err != nil {
			return fault.Errorf("the sites are in place, and the reload failed: %w", err)
		}
	}
	if refused != nil {
		return refused
	}
	done := &state.SiteOp{Op: a.op, Digest: a.digest, WebServer: order.WebServer, Specs: specs, At: c.Now()}
	if err := a.Store.SitesApplied(c, done); err != nil {
		return err
	}
	return a.applier.pruneCertificates(c)
}

// chosen returns the sites that change with the order, and the domains of which only virtual hosts or pools are left here.
// An order for all sites removes all others. Sites that a later order changes are left out.
func (a *application) chosen(ctx context.Context, order *site.Order) (sites []site.Spec, leftovers []string, err error) {
	sites = slices.Clone(order.Specs)
	if order.All || order.Only != nil {
		here, err := a.Store.SitesHere(ctx)
		if err != nil {
			return nil, nil, err
		}
		known := domainsOf(order.Specs)
		for _, domain := range order.Only {
			known[domain] = true
		}
		for _, has := range here {
			if !known[has.Domain] {
				known[has.Domain], has.Gone = true, true
				sites = append(sites, has.Spec)
			}
		}
		leftovers, err = a.applier.leftovers(func(domain string) bool { return known[domain] || a.superseded(domain) })
		if err != nil {
			return nil, nil, err
		}
	}
	return slices.DeleteFunc(sites, func(s site.Spec) bool { return a.superseded(s.Domain) }), leftovers, nil
}

// certified fetches the certificates of sites, and returns the sites that can be served. It leaves out those whose
// certificate the manager does not have any more: an order that is not here yet gives them another. It leaves out those too
// whose certificate would end the web server, and refused says why.
func (a *application) certified(ctx context.Context, sites []site.Spec) (specs []site.Spec, refused, err error) {
	for i := range sites {
		has, err := a.applier.writeCertificate(ctx, &sites[i])
		if err != nil {
			return nil, nil, err
		}
		if why := a.applier.checkCertificate(&sites[i]); why != nil {
			refused = errors.Join(refused, why)
		} else if has {
			specs = append(specs, sites[i])
		}
	}
	return specs, refused, nil
}

// superseded reports whether a later order changes a site. What this order says of it is outdated,
// and its certificate may be gone.
func (a *application) superseded(domain string) bool {
	return a.later[domain] || slices.ContainsFunc(a.next, func(o *site.Order) bool { return o.All })
}

// nextOrders returns the orders that this node applies next, up to the first other command.
func (a *application) nextOrders(ctx context.Context) (orders []*site.Order, err error) {
	if a.IsManager() {
		return nil, nil
	}
	const most = 100 // records to look at
	journal := a.Store.Journal(a.Identity)
	pending, err := journal.Ahead(ctx, most)
	if err != nil {
		return nil, err
	}
	for i := range pending {
		p := &pending[i]
		if p.Seq <= a.op.Seq || !p.Addressed || p.Void != "" || p.Erased {
			continue
		}
		if p.Unreadable {
			break
		}
		command, err := journal.Command(ctx, p.Seq)
		if err != nil || !slices.Equal(command.Argv, []string{"iwx-site", "apply"}) {
			break
		}
		order, err := site.DecodeOrder(command.Stdin)
		if err != nil {
			break
		}
		orders = append(orders, order)
	}
	return orders, nil
}
