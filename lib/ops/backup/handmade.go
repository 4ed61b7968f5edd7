package backup

import (
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// CheckHandMade follows the rollback of a whole site or account, and returns its error. If it has none, but the site uses a
// database that belongs to no account and has therefore kept its rows, the result has the code fault.Unhealthy. After a dry
// run or an error, that is only a warning.
func (r *Recovery) CheckHandMade(domain string, failed error) error {
	row, err := sites.Find(r.ctx, r.Server, domain)
	if err != nil {
		return failed // The site is still deleted.
	}
	found, err := r.findHandMade(&row.Site)
	if err != nil {
		r.Warnf("%s", fault.Message(err))
	}
	if len(found) == 0 {
		return failed
	}
	names := lists.Join(found, ", ", sites.HandMade.String)
	if r.DryRun || failed != nil {
		r.Warnf("a rollback leaves out what belongs to no account: %s", names)
		return failed
	}
	restore := lists.Join(found, "; ", func(h sites.HandMade) string {
		return "iwx-backup restore --database-name " + queue.Quote(h.Name) + " --replace"
	})
	adopt := lists.Join(found, "; ", func(h sites.HandMade) string { return h.AdoptCommand(&row.Site) })
	return fault.Hint(fault.New(fault.Unhealthy, "site %s is rolled back, except for what belongs to no account: %s", row.Domain, names),
		"roll that back too: %s\nand then, so that later snapshots of the site have it: %s", restore, adopt)
}

func (r *Recovery) findHandMade(s *site.Site) ([]sites.HandMade, error) {
	list, err := sites.OfUser(r.ctx, r.Server, s)
	if err != nil {
		return nil, err
	}
	if r.Account {
		return sites.FindHandMade(r.ctx, r.Server, list, ownership.IsContent)
	}
	owners, err := ownership.Find(r.ctx, r.Root, list, "")
	if err != nil {
		return nil, err
	}
	return sites.FindHandMade(r.ctx, r.Server, list[:1], func(name string) bool {
		relation := owners.Of(s, name)
		return relation == ownership.Own || relation == ownership.Shared
	})
}
