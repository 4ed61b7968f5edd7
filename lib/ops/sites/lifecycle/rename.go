package lifecycle

import (
	"context"
	"slices"
	"time"

	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/ops/sites/renewal"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// A Renaming is the plan to give a site another domain.
type Renaming struct {
	Steps plan.Steps

	editor *sites.Editor
	change *sites.Change
	gone   site.Site // the site with only the names that it loses
}

// PlanRenaming plans a new domain for a site. It locks the sites, unless this is a dry run.
func PlanRenaming(ctx context.Context, server *local.Server, from, to string, dryRun bool) (*Renaming, error) {
	editor, row, err := cascade.BeginSite(ctx, server, from, dryRun)
	if err != nil {
		return nil, err
	}
	p := plan.New(ctx, editor)
	if err := p.Rename(row, to); err != nil {
		return nil, err
	}
	renamed := p.Change.Specs[1].Site
	r := &Renaming{Steps: renamingSteps(&row.Site, &renamed), editor: editor, change: p.Change, gone: row.Site}
	r.gone.Aliases = lists.Filter(row.Aliases, func(name string) bool {
		return !slices.Contains(renamed.Names(), name) && !site.Covers(name, renamed.Domain)
	})
	if err := r.planHoldings(ctx, &row.Site, &renamed); err != nil {
		return nil, err
	}
	r.planAddress(ctx, &row.Site, renamed.Domain)
	if !dryRun {
		return r, nil
	}
	warnings, err := editor.Check(ctx, p.Change)
	server.WarnAll(warnings)
	return r, err
}

// renamingSteps lists the differences between a site and its successor.
func renamingSteps(old, renamed *site.Site) (steps plan.Steps) {
	steps.Add("rename", "site", old.Domain, "to "+renamed.Domain)
	for _, alias := range old.Aliases {
		if !slices.Contains(renamed.Aliases, alias) {
			steps.Add("delete", "alias", alias, "")
		}
	}
	for _, alias := range renamed.Aliases {
		if !slices.Contains(old.Aliases, alias) {
			steps.Add("create", "alias", alias, "")
		}
	}
	switch {
	case old.Certificate == renamed.Certificate:
	case renamed.Challenges != "":
		steps.Add("renew", "certificate", old.Domain, "for the new names")
	default:
		steps.Add("delete", "certificate", old.Domain, "it does not cover the new names")
	}
	steps.Add("keep", "user", old.User, "with its files and databases")
	return steps
}

// planHoldings lists what becomes of the mail, zones and keys.
func (r *Renaming) planHoldings(ctx context.Context, old, renamed *site.Site) error {
	server, change := r.editor.Server, r.change.SiteChange
	leaving := lists.Filter(old.Names(), func(name string) bool { return !slices.Contains(renamed.Names(), name) })
	if _, err := dnsops.Release(ctx, server, leaving, &change); err != nil {
		return err
	}
	before, err := server.Store.Holdings(ctx)
	if err != nil {
		return err
	}
	after, err := rehearse(ctx, server, change)
	if err != nil {
		return err
	}
	r.Steps = append(r.Steps, holdingSteps(before, after, func(held state.Holding) bool { return held.Site == old.Domain })...)
	return nil
}

// planAddress lists the files and settings that contain the old address.
func (r *Renaming) planAddress(ctx context.Context, old *site.Site, domain string) {
	changed, left, err := appurl.Preview(ctx, r.editor.Server, &r.gone, old, domain)
	if err != nil { // Files that cannot be read do not prevent a rename.
		r.Steps.Add("keep", "address", "in unknown files", fault.Message(err))
	}
	for _, name := range changed {
		r.Steps.Add("change", "address", "in "+name, "to "+domain)
	}
	for _, place := range left {
		r.Steps.Add("keep", "address", "in "+place, "")
	}
}

// Run renames the site, and waits up to timeout until no node serves the old domain. publish is as in sites.Change.
func (r *Renaming) Run(ctx context.Context, publish bool, timeout time.Duration) error {
	server := r.editor.Server
	r.change.Publish = publish
	old, renamed := r.change.Specs[0], r.change.Specs[1]
	w := await.Flags{Asked: true, Timeout: timeout}
	seq, err := cascade.Commit(ctx, r.editor, r.change, "renamed site "+old.Domain+" to "+renamed.Domain, w)
	if err != nil {
		return err
	}
	appurl.Follow(ctx, server, &r.gone, &renamed.Site)
	sites.Verify(ctx, server, &renamed.Site)
	if err := w.Wait(ctx, server, seq, sites.Baseline()); err != nil {
		return fault.Hint(err, "the name %s is freed once all nodes have caught up", old.Domain)
	}
	server.Hint("to redirect the old name: " + redirectCommand(&r.gone, &renamed.Site))
	return r.editor.Remove(ctx, []state.SiteRow{{Spec: old}})
}

// AwaitCertificate follows Run. If the site has an automatic certificate, it obtains that for the new names, and waits up
// to timeout until every web server presents it. It releases the lock of the sites.
func (r *Renaming) AwaitCertificate(ctx context.Context, timeout time.Duration) error {
	r.editor.Unlock()
	return renewal.Await(ctx, r.editor.Server, r.change.Specs, await.Flags{Asked: true, Timeout: timeout})
}

// redirectCommand returns the command that keeps links to the former names of a site working.
func redirectCommand(gone, renamed *site.Site) string {
	command, scheme := "iwx-site add "+gone.Domain+" --owner "+gone.User, "http"
	for _, alias := range gone.Aliases {
		command += " --alias " + queue.Quote(alias)
	}
	if gone.Certificate+gone.Challenges != "" {
		command += " --tls auto"
	}
	if renamed.Certificate+renamed.Challenges != "" {
		scheme = "https"
	}
	return command + " --redirect " + scheme + "://" + renamed.Domain + "/"
}
