package accounts

import (
	"context"
	"errors"
	"slices"

	"iwx/lib/archive"
	"iwx/lib/archive/document"
	"iwx/lib/archive/reconcile"
	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/ops/sites/renewal"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Apply makes the accounts match their documents, all of them or none. It returns the plans unless it has failed
// without changing anything. If the accounts match already, it only reads the state.
func Apply(ctx context.Context, server *local.Server, documents []*document.Document, o Options, w await.Flags) ([]*plan.Account, error) {
	x, err := Begin(ctx, server, o)
	if err != nil {
		return nil, err
	}
	defer x.Unlock()
	c, err := Read(ctx, server, lists.Map(documents, func(d *document.Document) string { return d.User })...)
	if err != nil {
		return nil, err
	}
	var plans, changing []*plan.Account
	var wrong fault.List
	sources := map[string]string{}
	for _, d := range documents {
		a := &plan.Account{Before: c.Sites[d.User], Source: d.Source, Defines: d.Defines}
		if other := sources[d.User]; other != "" {
			wrong.Add(a.At("user", fault.New(fault.Usage, "%s is also described in %s", d.User, other)))
		} else if err := x.planDocument(a, c, d); err != nil {
			wrong.Add(err)
		} else if plans = append(plans, a); a.Changes() != nil {
			changing = append(changing, a)
		}
		sources[d.User] = d.Source
	}
	if err := wrong.Join(); err != nil {
		return nil, err
	}
	if changing == nil {
		return plans, x.await(plans, w)
	}
	if err = sites.CheckShare(ctx, server); err == nil {
		err = x.Add(changing...)
	}
	deleted := slices.Concat(lists.Map(changing, func(a *plan.Account) []reconcile.Step { return a.Only(reconcile.Delete) })...)
	if err == nil && len(deleted) > 0 && !o.DryRun {
		err = o.ConfirmDelete(human.JoinAtMost(lists.Map(deleted, reconcile.Step.String), 50))
	}
	if ch := x.Sites.Change; err == nil {
		ch.Warnings = append(ch.Warnings, cascade.ExposureWarnings(ch.Specs)...)
		err = x.Commit(nil)
	}
	if err != nil && !x.Saved {
		return nil, err
	}
	for _, a := range changing {
		x.WarnAll(a.After.Skipped)
	}
	if err = errors.Join(err, x.Finish()); err != nil {
		return plans, err
	}
	return plans, x.await(plans, w)
}

// await waits for the servers if the flags say so, even if an earlier run has made the change.
func (x *Executor) await(plans []*plan.Account, w await.Flags) error {
	if x.Seq != 0 {
		x.WarnIfDown("nodes will apply the change once it is running")
		if err := cascade.Await(x.ctx, x.Editor, x.Seq, w); err != nil {
			return err
		}
		return renewal.Await(x.ctx, x.Server, x.Sites.Change.Specs, w)
	}
	if x.DryRun || !w.Wanted() {
		return nil
	}
	return cascade.Unchanged(x.ctx, x.Editor, w, slices.Concat(lists.Map(plans, func(a *plan.Account) []string { return a.After.SiteNames() })...)...)
}

// planDocument sets a.Plan. Values are validated once the document is merged with the account, since they depend on
// each other, and then compared again in the form that the cluster stores.
func (x *Executor) planDocument(a *plan.Account, c *Catalog, d *document.Document) (err error) {
	if d.Sets("sites", "certificate") || d.Sets("databases", "password") {
		if err := c.AddSecrets(x.ctx, d.User); err != nil {
			return err
		}
	}
	r := reconcile.Request{Op: reconcile.Apply, Have: c.Of(d.User), Delete: x.ConfirmDelete != nil}
	if r.Want, err = d.Over(r.Have, x.Sites.Defaults(r.Have)); err != nil {
		return err
	}
	for i, name := range r.Want.Domains() {
		if other := c.OwnerOf(name); other != r.Have && slices.Contains(other.Domains(), name) {
			return a.At(domainField(r.Want, i), notOwn(name, other.User, d.User))
		}
	}
	if len(r.Have.Sites)+len(r.Want.Sites)+len(r.Have.Domains()) == 0 {
		return a.At("user", fault.Hint(fault.New(fault.Usage, "there is no account %s, and a new one needs a site", d.User), "iwx-account list"))
	}
	if a.Plan, err = reconcile.Make(r); err != nil || a.Changes() == nil {
		return a.At("", err)
	}
	if a.Names(reconcile.Delete, reconcile.Zone, reconcile.Records) != nil {
		if err := x.keepMailRecords(&r); err != nil {
			return err
		}
		if a.Plan, err = reconcile.Make(r); err != nil {
			return a.At("", err)
		}
	}
	left := a.Only(reconcile.Keep, reconcile.Omit)
	r.Want = a.After.Copy()
	if err = r.Want.Check(r.Want.Domains()...); err == nil && r.Want.Skipped != nil {
		err = fault.New(fault.Usage, "docroot: a site cannot publish the whole home")
	} else if err == nil {
		err = x.Sites.Resolve(r.Want, r.Have)
	}
	if err == nil {
		a.Plan, err = reconcile.Make(r)
		a.Steps = append(a.Changes(), left...)
	}
	return a.At("", err)
}

// keepMailRecords adds the record sets to r.Want that its mail domains need. They may be copies that iwx once made.
func (x *Executor) keepMailRecords(r *reconcile.Request) error {
	r.Want = r.Want.Copy()
	present := &archive.Account{Zones: r.Have.Zones, MailDomains: r.Want.MailDomains}
	return EachMailSet(x.ctx, x.Server, present, func(zone *dns.Zone, generated dns.Set) {
		key := generated.Key()
		if zoneNamed(r.Want.Zones, zone.Name) == nil {
			r.Want.Zones = append(r.Want.Zones, dns.Zone{Name: zone.Name, Imported: zone.Imported})
		}
		if wanted := zoneNamed(r.Want.Zones, zone.Name); zone.Stored(key) != nil && wanted.Stored(key) == nil {
			wanted.Sets = append(wanted.Sets, *zone.Stored(key))
		}
	})
}
