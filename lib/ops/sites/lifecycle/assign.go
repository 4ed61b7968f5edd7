package lifecycle

import (
	"context"
	"maps"
	"slices"

	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// An Assignment is the plan to give an account the zone, mail and keys of a domain.
type Assignment struct {
	Steps plan.Steps
	From  string // the account that loses the domain; "" for none

	editor   *sites.Editor
	account  *Account
	domain   string
	holdings []state.Holding // what the account gets, or has already
	handover *Handover
}

// PlanAssignment plans to give a domain to an account. It locks the sites, unless this is a dry run.
func PlanAssignment(ctx context.Context, server *local.Server, user, name string, dryRun bool) (*Assignment, error) {
	domain, err := site.ParseDomain(name)
	if err != nil {
		return nil, err
	}
	editor, account, err := lockAccount(ctx, server, user, dryRun)
	if err != nil {
		return nil, err
	}
	holdings, err := server.Store.Holdings(ctx)
	if err != nil {
		return nil, err
	}
	holdings = lists.Filter(holdings, func(held state.Holding) bool { return held.Domain == domain })
	if holdings == nil {
		return nil, fault.Hint(fault.New(fault.Failed, "%s has neither mail nor DNS records of its own", domain),
			"iwx-mail domain list\niwx-dns list")
	}
	before, err := server.Store.Owners(ctx)
	if err != nil {
		return nil, err
	}
	after := maps.Clone(before)
	after[domain] = state.Owner{User: user}
	handover, err := PlanHandover(ctx, server, before, after)
	if err != nil {
		return nil, err
	}

	a := &Assignment{Steps: handover.Steps, editor: editor, account: account, domain: domain, holdings: holdings, handover: handover}
	owner := before.Of(domain).User
	if owner == user {
		return a, nil
	}
	a.From, a.holdings = owner, handover.Moved
	if owner == "" {
		return a, nil
	}
	rows, err := server.Store.SitesOfUsers(ctx, []string{owner})
	if err != nil {
		return nil, err
	}
	a.Steps = append(a.Steps, keptAfterAssignment(state.PresentSites(rows), domain)...)
	return a, nil
}

// keptAfterAssignment names what the sites of a domain's previous owner still have to do with it.
func keptAfterAssignment(list []*site.Site, domain string) (steps plan.Steps) {
	isInDomain := func(name string) bool { return name == domain || site.Covers(site.Wildcard+domain, name) }
	for _, s := range list {
		if slices.ContainsFunc(s.Names(), isInDomain) {
			steps.Warn("keep", "site", s.Domain, "stays with account %s, and still has a name in %s", s.User, domain)
		}
	}
	references := References(list, domain, []string{domain})
	return append(steps, lists.Filter(references, func(step plan.Step) bool { return step.Warning })...)
}

// What names the holdings that the account gets.
func (a *Assignment) What() string { return lists.Join(a.holdings, ", ", state.Holding.String) }

// Run carries out the plan.
func (a *Assignment) Run(ctx context.Context) error {
	server, user := a.editor.Server, a.account.User
	change := &state.SiteChange{Assigned: map[string]string{a.domain: user}}
	if err := a.handover.AddTo(ctx, server, change); err != nil {
		return err
	}
	if _, err := a.editor.Save(ctx, change); err != nil {
		return err
	}
	if a.From == "" {
		server.Notef("account %s now has %s", user, a.What())
	} else {
		server.Notef("account %s now has %s, which belonged to account %s", user, a.What(), a.From)
	}
	return sites.EnforceSuspension(ctx, server, a.account.Sites[0])
}
