package sites

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"maps"
	"os"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
)

// Apply carries out an order on this node: text is the encoded site.Order from the queue entry op. It skips an
// entry that is done already. It records that only at the end, so repeating it after a crash is safe.
func Apply(ctx context.Context, server *local.Server, op queue.OpID, text []byte) error {
	order, err := site.DecodeOrder(text)
	if err != nil {
		return err
	}
	lock, err := daemon.WaitLock(ctx, server.SiteLock, LockWait, "changing sites")
	if err != nil {
		return err
	}
	defer lock.Close()
	digest := queue.Hash(sha256.Sum256(text))
	if done, err := server.Store.OpDone(ctx, op, digest); done || err != nil {
		return err
	}
	a := &orderRun{Server: server, op: op, digest: digest}
	return a.run(ctx, order, lock)
}

// orderRun applies an order on this node.
type orderRun struct {
	*local.Server
	applier *applier
	op      queue.OpID
	digest  queue.Hash
	later   laterOrders
}

// laterOrders describes the orders that follow the current one in this node's queue, up to the first other
// command.
type laterOrders struct {
	exist   bool
	awaited bool            // one of them waits for the reload
	all     bool            // one of them has all sites
	domains map[string]bool // in them
}

// run applies the order on this node, reloads the web server if needed, and records the order as done. It
// skips sites that a queued order will change again. If the web server would refuse the certificate of a
// site, it applies the other sites and then fails.
func (a *orderRun) run(c context.Context, order *site.Order, lock *os.File) (err error) {
	if a.applier, err = newApplier(a.Server, order.WebServer, lock); err != nil {
		return err
	}
	a.applier.accounts.UIDs = cmp.Or(order.UIDs, a.applier.accounts.UIDs) // the manager's settings count
	a.applier.fetch = func(ctx context.Context, digest string) ([]byte, error) {
		return fetchCertificate(ctx, a.Server, a.Now, digest)
	}
	if a.later, err = a.lookAhead(c, order); err != nil {
		return err
	}

	sites, leftovers, err := a.sitesToApply(c, order)
	if err != nil {
		return err
	}
	specs, refused, err := a.fetchCertificates(c, sites)
	if err != nil {
		return err
	}
	if err := a.applier.checkModules(c, specs); err != nil {
		return fault.Hint(err, "%s; then run on the manager: iwx-queue retry %s", fault.HintOf(err), a.Identity.Name)
	}
	if err := a.applier.apply(c, specs, leftovers...); err != nil {
		return err
	}
	if err := a.reload(c, order); err != nil {
		return fault.Errorf("the sites are in place, but the reload failed: %w", err)
	}
	if refused != nil {
		return refused
	}
	done := &state.SiteOp{Op: a.op, Digest: a.digest, WebServer: order.WebServer, Specs: specs, At: a.Now()}
	if err := a.Store.SitesApplied(c, done); err != nil {
		return err
	}
	return a.applier.pruneCertificates(c)
}

// reload has the web server load the order, unless it can share a reload with the orders that follow.
func (a *orderRun) reload(ctx context.Context, order *site.Order) error {
	// Nobody waits for an order from before this node joined, but the next other command may need its sites.
	// So the last awaited order before that waits for all of them, even if it has changed nothing itself.
	if order.WaitForReload && a.op.Seq < a.Identity.Start {
		if a.later.awaited {
			return nil
		}
		last, err := a.Store.Reload(ctx, cluster.KindWeb, order.WebServer)
		if err != nil {
			return err
		}
		a.applier.request = last.Requested
	}
	if a.later.exist && !order.WaitForReload {
		return nil // the daemon does it
	}
	return a.applier.reload(ctx, order.WaitForReload)
}

// sitesToApply returns the sites to apply for an order, without those that a later order changes. If the
// order lists all sites, the node's other sites are added as deleted, and leftovers has the domains of
// virtual hosts and pools that belong to no site.
func (a *orderRun) sitesToApply(ctx context.Context, order *site.Order) (sites []site.Spec, leftovers []string, err error) {
	if sites, err = a.withoutSuperseded(ctx, order.Specs); err != nil {
		return nil, nil, err
	}
	if order.All || order.Only != nil {
		here, err := a.Store.SitesHere(ctx)
		if err != nil {
			return nil, nil, err
		}
		known := domainsOf(order.Specs)
		for _, domain := range order.Only {
			known[domain] = true
		}
		for _, stored := range here {
			if !known[stored.Domain] && !a.superseded(stored.Domain) {
				known[stored.Domain], stored.Deleted = true, true
				sites = append(sites, stored.Spec)
			}
		}
		leftovers, err = a.applier.leftovers(func(domain string) bool { return known[domain] || a.superseded(domain) })
		if err != nil {
			return nil, nil, err
		}
	}
	return sites, leftovers, nil
}

// withoutSuperseded returns the specs without those that a later order changes. It keeps the deletion of a site
// that this node has: a later site of that name is another one, and may need the name of the user.
func (a *orderRun) withoutSuperseded(ctx context.Context, specs []site.Spec) ([]site.Spec, error) {
	uids := map[string]uint32{} // of the sites here, by domain
	if slices.ContainsFunc(specs, func(s site.Spec) bool { return s.Deleted }) {
		here, err := a.Store.SiteOutlines(ctx)
		if err != nil {
			return nil, err
		}
		for i := range here {
			uids[here[i].Domain] = here[i].UID
		}
	}
	return slices.DeleteFunc(slices.Clone(specs), func(s site.Spec) bool {
		return a.superseded(s.Domain) && !(s.Deleted && uids[s.Domain] == s.UID)
	}), nil
}

// fetchCertificates fetches the certificates of the sites, and returns the sites that can be served. It
// leaves out a site if the manager no longer has its certificate: a later order brings another. It also
// leaves out a site whose certificate the web server would refuse, and reports that in refused.
func (a *orderRun) fetchCertificates(ctx context.Context, sites []site.Spec) (specs []site.Spec, refused, err error) {
	for i := range sites {
		available, err := a.applier.writeCertificate(ctx, &sites[i])
		if err != nil {
			return nil, nil, err
		}
		if !available {
			continue
		}
		if invalid := a.applier.checkCertificate(&sites[i]); invalid != nil {
			refused = errors.Join(refused, invalid)
		} else {
			specs = append(specs, sites[i])
		}
	}
	return specs, refused, nil
}

// superseded reports whether a later order changes a site. What this order says of it is outdated,
// and its certificate may be gone.
func (a *orderRun) superseded(domain string) bool {
	return a.later.all || a.later.domains[domain]
}

// lookAhead reads the orders that follow the current one in this node's queue, up to the first command that
// is not iwx-site apply or cannot be read. On the manager there are none.
//
// A node that joins does this for thousands of orders. So for an order of one site, it decodes only those
// that can matter, and stops once the site is superseded.
func (a *orderRun) lookAhead(ctx context.Context, order *site.Order) (later laterOrders, err error) {
	if a.IsManager() {
		return later, nil
	}
	later.domains = map[string]bool{}
	single := len(order.Specs) == 1 && !order.All && order.Only == nil
	err = a.Store.Journal(a.Identity).Later(ctx, a.op.Seq, func(command *queue.Command) bool {
		if !slices.Equal(command.Argv, []string{"iwx-site", "apply"}) {
			return false
		}
		has := func(text string) bool { return bytes.Contains(command.Stdin, []byte(`"`+text+`"`)) }
		needsAwaited := func() bool { return order.WaitForReload && !later.awaited }
		if single && later.exist && !has(order.Specs[0].Domain) && !has("all") && !(needsAwaited() && has("awaited")) {
			return true
		}
		next, err := site.DecodeOrder(command.Stdin)
		if err != nil {
			return false
		}
		later.exist, later.awaited, later.all = true, later.awaited || next.WaitForReload, later.all || next.All
		maps.Copy(later.domains, domainsOf(next.Specs))
		return !single || needsAwaited() || !later.all && !later.domains[order.Specs[0].Domain]
	})
	return later, err
}

// fetchCertificate fetches a site's certificate and its key from the manager; nil if no site has it
// any more.
func fetchCertificate(ctx context.Context, s *local.Server, now func() time.Time, digest string) ([]byte, error) {
	client, err := s.ManagerClient(ctx, nil, now)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return client.Certificate(ctx, digest)
}
