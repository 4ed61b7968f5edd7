package sites

import (
	"context"
	"fmt"
	"slices"

	"iwx/lib/cli"
	"iwx/lib/desired"
	"iwx/lib/lb/health"
	"iwx/lib/local"
	"iwx/lib/local/database"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sites/needs"
	"iwx/lib/sites/zones"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// Change is a change of sites.
type Change struct {
	state.SiteChange
	NewHomes map[string]bool     // domains whose homes the change makes
	Taken    map[string]Takeover // what sites take over, by domain; nil for nothing
	Warnings []string            // what works and is mostly a mistake, in a sentence each

	NewDatabases []*site.Site     // the sites that get one; Commit finds them
	databases    *database.Server // where
}

// Takeover has the files and the user that a new site takes over.
type Takeover struct {
	From       string            // directory to copy, "" if the files are in their place already
	FormerUser *site.FormerUser  // the former settings of a user that stays; nil for a new user
	Replaced   []site.HiddenFile // files that its virtual host replaces
}

// Commit makes a change on this server, and then, in one transaction, in the state and in the queue. It returns the last
// entry. On an error it undoes all of it; what it cannot undo, the next Lock does. awaited says that somebody waits for
// the nodes, so that they reload their web servers at once.
func (e *Editor) Commit(c *cli.Context, ch *Change, awaited bool) (op queue.OpID, err error) {
	if ch.Drafts, err = e.drafts(c, site.Order{Specs: ch.Specs, Awaited: awaited}, Baseline()); err != nil {
		return op, err
	}
	before, err := e.present(c, ch.Specs)
	if err != nil {
		return op, err
	}
	warnings, err := e.check(c, ch, before)
	if err != nil {
		return op, err
	}
	if err := e.checkDatabases(c, ch, before); err != nil {
		return op, err
	}
	more, err := e.openSessions(c, ch, before)
	if err != nil {
		return op, err
	}
	intent, err := e.begin(c, ch)
	if err != nil {
		return op, err
	}
	if err = e.applyHere(c, ch, intent); err == nil {
		op, err = e.Store.ChangeSites(c, &ch.SiteChange)
	}
	if err != nil {
		return op, e.undo(c, err)
	}
	e.Poke()
	for _, warning := range slices.Concat(ch.Warnings, warnings, more) {
		c.Warnf("%s", warning)
	}
	return op, e.applier.pruneCertificates(c)
}

// check fails if a server of the cluster cannot have the sites of a change, or a zone of them. It returns warnings as
// needs.Check does. before has the sites as they are.
func (e *Editor) check(c *cli.Context, ch *Change, before map[string]*state.SiteRow) (warnings []string, err error) {
	newZones, err := e.checkZones(c, ch.Specs, before)
	if err != nil {
		return nil, err
	}
	if err := e.applier.checkModules(c, ch.Specs); err != nil {
		if command := fault.HintOf(err); command != "" { // the nodes probably lack them too
			err = fault.Hint(err, "on every server: iwx-queue run --baseline -- sh -c '%s'", command)
		}
		return nil, err
	}
	return needs.Check(c, e.Server, e.Web, ch.Specs, newZones)
}

// checkZones fails if a change of sites makes a zone that cannot be served, and reports whether BIND gets
// new zones.
func (e *Editor) checkZones(ctx context.Context, specs []site.Spec, before map[string]*state.SiteRow) (some bool, err error) {
	var names, former []string
	for i := range specs {
		if !specs[i].Gone {
			names = append(names, specs[i].Names()...)
		}
		if row := before[specs[i].Domain]; row != nil {
			former = append(former, row.Names()...)
		}
	}
	return zones.CheckNames(ctx, e.Server, names, former)
}

// present returns what the state has of the sites in specs, by domain; nothing of a new one.
func (e *Editor) present(ctx context.Context, specs []site.Spec) (map[string]*state.SiteRow, error) {
	rows := map[string]*state.SiteRow{}
	for i := range specs {
		row, err := e.Store.SiteNamed(ctx, specs[i].Domain)
		if err != nil {
			return nil, err
		}
		if row != nil && row.Domain == specs[i].Domain && !row.Gone {
			rows[row.Domain] = row
		}
	}
	return rows, nil
}

// openSessions gives the sites with new pools access to their sessions in Redis. It returns a warning for each policy that
// sends visitors to servers which do not have their sessions. before has the sites as they are.
func (e *Editor) openSessions(c *cli.Context, ch *Change, before map[string]*state.SiteRow) (warnings []string, err error) {
	var pools []site.Spec // other changes do not need Redis
	for _, spec := range ch.Specs {
		if row := before[spec.Domain]; !spec.Suspended && (row == nil || row.Suspended || row.Pool != spec.Pool) {
			pools = append(pools, spec)
		}
	}
	hasFormer := func(domain string) bool { return before[domain] != nil } // nodes have the former pool until they run the entry
	if err := e.setRedisUsers(c, pools, hasFormer); err != nil {
		return nil, err
	}
	if e.Config.PHP.Sessions != "sticky" || !slices.ContainsFunc(pools, func(s site.Spec) bool { return s.PHP != "" }) {
		return nil, nil
	}
	setup, err := e.Store.Balancing(c)
	if err != nil {
		return nil, err
	}
	for _, p := range setup.Policies {
		if (p.Check.Kind == health.HTTP || p.Check.Kind == health.HTTPS) && p.Persistence == 0 && !p.OneServer {
			warnings = append(warnings, fmt.Sprintf("policy %s logs visitors out, as each server has sessions of its own: iwx-lb edit %s --vip %s --persistence 5m", &p, p.Name(), p.VIP))
		}
	}
	return warnings, nil
}

// begin writes down what a change is about to do, so that settle can undo it.
func (e *Editor) begin(c *cli.Context, ch *Change) (*site.Intent, error) {
	intent := &site.Intent{At: c.Now(), By: local.Operator(c)}
	for _, spec := range ch.Specs {
		taken := ch.Taken[spec.Domain]
		intent.Begun = append(intent.Begun, site.Begun{Spec: spec, NewHome: ch.NewHomes[spec.Domain], FormerUser: taken.FormerUser, Replaced: taken.Replaced})
	}
	ch.WebServer = e.webName
	return intent, e.Store.SaveSiteIntent(c, intent)
}

// undo undoes a change that has failed, also after an interrupt. It returns why, and what it cannot undo.
func (e *Editor) undo(c *cli.Context, why error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c), undoLimit)
	defer cancel()
	if left := e.settleLeftovers(ctx); left != nil {
		return fault.Hint(fault.New(fault.CodeOf(why), "%w; and cannot undo all of it: %w", why, left),
			"fix that; the next run of iwx-site that changes sites undoes the rest")
	}
	return why
}

// applyHere makes a change on this server.
func (e *Editor) applyHere(ctx context.Context, ch *Change, intent *site.Intent) error {
	own := e.applierFor(intent)
	own.homes = func(ctx context.Context, specs []site.Spec) error {
		if err := e.makeHomes(ctx, specs); err != nil {
			return err
		}
		if err := e.fillHomes(ctx, ch); err != nil {
			return err
		}
		return ch.makeDatabases(ctx)
	}
	own.fetch = func(ctx context.Context, digest string) ([]byte, error) {
		if pem := ch.Certificates[digest]; pem != nil {
			return pem, nil
		}
		return e.applier.fetch(ctx, digest)
	}
	if err := own.apply(ctx, ch.Specs); err != nil {
		return err
	}
	e.applier.request = own.request
	return own.reload(ctx, desired.OnlyIfDue)
}
