package lifecycle

import (
	"context"
	"slices"

	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// This file has the steps that the plans of several commands share.

// rehearse returns how things stand once a change is saved, and the sites that it deletes are removed.
func rehearse(ctx context.Context, server *local.Server, change state.SiteChange) (*state.Rehearsal, error) {
	var removal state.SiteChange
	for _, spec := range change.Specs {
		if spec.Deleted {
			removal.Ended = append(removal.Ended, spec.Domain)
		}
	}
	change.NameServers, removal.NameServers = server.Config.DNS.Names(), server.Config.DNS.Names()
	return server.Store.RehearseSites(ctx, change, removal)
}

// holdingSteps compares the holdings before and after a change. Of those that stay, it lists the ones that isConcerned
// selects. It adds the grants that end.
func holdingSteps(before []state.Holding, after *state.Rehearsal, isConcerned func(state.Holding) bool) (steps plan.Steps) {
	had := lists.Set(lists.Map(before, state.Holding.String))
	has := lists.Set(lists.Map(after.Holdings, state.Holding.String))
	for _, held := range before {
		if !has[held.String()] {
			steps.Add("delete", held.Part.Name, held.Domain, "")
		} else if isConcerned(held) {
			steps.Add("keep", held.Part.Name, held.Domain, "stays with account "+held.User)
		}
	}
	for _, held := range after.Holdings {
		if !had[held.String()] {
			steps.Add("create", held.Part.Name, held.Domain, "")
		}
	}
	return append(steps, grantSteps(after.EndedGrants)...)
}

// grantSteps lists the grants that a change ends.
func grantSteps(ended []state.MailGrant) (steps plan.Steps) {
	for _, grant := range ended {
		steps.Add("revoke", "grant", grant.Domain, "of account "+grant.User)
	}
	return steps
}

// CopySteps names the clones of some sites, except for those that are among the sites themselves. They are accounts of
// their own, so no command for the original reaches them.
func CopySteps(ctx context.Context, server *local.Server, originals []*site.Site) (steps plan.Steps, err error) {
	copies, err := sites.FindCopies(ctx, server, originals)
	domains := site.Domains(originals)
	for _, copied := range copies {
		if !slices.Contains(domains, copied.Site.Domain) {
			steps.Warn("keep", "site", copied.Site.Domain, "is a copy of %s in account %s, and stays; to delete it: iwx-account delete %[2]s",
				copied.Original.Domain, copied.Site.User)
		}
	}
	return steps, err
}
