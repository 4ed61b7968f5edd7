package accounts

import (
	"slices"

	"iwx/lib/archive"
	"iwx/lib/archive/document"
	"iwx/lib/archive/reconcile"
	"iwx/lib/dns"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// planDocuments returns a plan for each document, or the mistakes in all of them.
func (x *Executor) planDocuments(documents []*document.Document) ([]*plan.Account, error) {
	users := lists.Map(documents, func(d *document.Document) string { return d.User })
	catalog, err := Read(x.ctx, x.Server, users...)
	if err != nil {
		return nil, err
	}
	var plans []*plan.Account
	var wrong fault.List
	sources := map[string]string{}
	for _, d := range documents {
		a := &plan.Account{Before: catalog.Sites[d.User], Source: d.Source, Defines: d.Defines}
		if other := sources[d.User]; other != "" {
			wrong.Add(a.At("user", fault.New(fault.Usage, "%s is also described in %s", d.User, other)))
			continue
		}
		sources[d.User] = d.Source
		wrong.Add(x.planDocument(a, catalog, d))
		plans = append(plans, a)
	}
	if err := wrong.Join(); err != nil {
		return nil, err
	}
	return plans, nil
}

// planDocument sets a.Plan.
func (x *Executor) planDocument(a *plan.Account, catalog *Catalog, d *document.Document) error {
	if d.Sets("sites", "certificate") || d.Sets("databases", "password") {
		if err := catalog.AddSecrets(x.ctx, d.User); err != nil {
			return err
		}
	}
	have := catalog.Of(d.User)
	want, err := d.Over(have, x.Sites.Defaults(have))
	if err != nil {
		return err
	}
	if field, err := checkWanted(have, want, catalog.OwnerOf); err != nil {
		return a.At(field, err)
	}
	request := reconcile.Request{Op: reconcile.Apply, Have: have, Want: want, Delete: x.ConfirmDelete != nil}
	if err := x.spareUsedDatabases(&request, a.Before); err != nil {
		return a.At("databases", err)
	}
	draft, err := reconcile.Make(request)
	if err != nil {
		return a.At("", err)
	}
	if draft.Changes() == nil {
		a.Plan = draft
		return nil
	}
	if draft.Names(reconcile.Delete, reconcile.Zone, reconcile.Records) != nil {
		if err := x.keepMailRecords(&request); err != nil {
			return err
		}
		draft, err = reconcile.Make(request)
		if err != nil {
			return a.At("", err)
		}
	}
	a.Plan, err = x.finalPlan(draft)
	return a.At("", err)
}

// spareUsedDatabases keeps a request from dropping the databases that the remaining sites use. before has the account's
// present sites.
func (x *Executor) spareUsedDatabases(r *reconcile.Request, before []*site.Site) error {
	var endangered []string
	for _, d := range r.Have.Databases {
		owner := r.Have.SiteWith(d.Name)
		if r.Want.Database(d.Name) == nil || owner != nil && r.Want.Site(owner.Domain) == nil {
			endangered = append(endangered, d.Name)
		}
	}
	if !r.Delete || len(endangered) == 0 || len(before) == 0 {
		return nil
	}
	remaining, deleted := sitesAfter(r.Want, before)
	dir := ownership.Live(x.Root, before[0]).Dir
	owners, err := ownership.FindRecorded(x.ctx, x.Root, slices.Concat(remaining, deleted), dir, nil)
	if err != nil {
		return fault.Errorf("cannot tell which of them the sites use: %w", err)
	}
	spared := map[string]bool{}
	for _, name := range endangered {
		domains := owners.NeededBy(name, remaining)
		spared[name] = len(domains) > 0
		if spared[name] && r.Want.Database(name) == nil {
			x.Warnf("user %s keeps database %s, because %s uses it", r.Have.User, name, domains[0])
		}
	}
	r.Spares = func(kind, name string) bool { return kind == reconcile.Database && spared[name] }
	return nil
}

// sitesAfter returns the sites of a description with their new settings, and the present sites that it lacks.
func sitesAfter(want *archive.Account, before []*site.Site) (remaining, deleted []*site.Site) {
	for _, described := range want.Sites {
		s := site.Site{Domain: described.Domain, Account: before[0].Account, Additional: true}
		for _, present := range before {
			if present.Domain == s.Domain {
				s = *present
			}
		}
		s.SetSettings(described.Settings)
		remaining = append(remaining, &s)
	}
	for _, s := range before {
		if want.Site(s.Domain) == nil {
			deleted = append(deleted, s)
		}
	}
	return remaining, deleted
}

// checkWanted fails if a description has a zone or mail domain that exists outside the account, or if it describes a
// new account without a site. It also returns the field that is at fault.
func checkWanted(have, want *archive.Account, ownerOf func(domain string) *archive.Account) (field string, err error) {
	for i, name := range want.Domains() {
		owner := ownerOf(name)
		if owner.User != have.User && slices.Contains(owner.Domains(), name) {
			return domainField(want, i), notOwn(name, owner.User, have.User)
		}
	}
	if len(have.Sites)+len(want.Sites)+len(have.Domains()) == 0 {
		err := fault.New(fault.Usage, "there is no account %s, and a new one needs a site", have.User)
		return "user", fault.Hint(err, "iwx-account list")
	}
	return "", nil
}

// finalPlan validates the account that a draft leads to, and compares it again in the form that the cluster stores.
// Values depend on each other, so they can only be validated once the document is merged with the account.
func (x *Executor) finalPlan(draft *reconcile.Plan) (*reconcile.Plan, error) {
	request := draft.Request
	request.Want = draft.After.Copy()
	if err := request.Want.Check(request.Want.Domains()...); err != nil {
		return nil, err
	}
	if request.Want.Skipped != nil {
		return nil, fault.New(fault.Usage, "docroot: a site cannot publish the whole home")
	}
	if err := x.Sites.Resolve(request.Want, request.Have); err != nil {
		return nil, err
	}
	final, err := reconcile.Make(request)
	if err != nil {
		return nil, err
	}
	// Only the draft was compared with the document, so it knows what stays different.
	final.Steps = append(final.Changes(), draft.Only(reconcile.Keep, reconcile.Omit)...)
	return final, nil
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
