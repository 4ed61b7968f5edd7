// Package lifecycle deletes and renames sites. Both take two steps, unlike other changes: the manager frees a site's
// name only after all nodes have stopped serving it.
package lifecycle

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// DeleteOptions are the options of Delete.
type DeleteOptions struct {
	Purge   bool          // also delete the files, and keep no dumps
	Yes     bool          // do not ask
	Timeout time.Duration // how long to wait for the nodes
}

// Delete takes sites out of the cluster: first on the nodes, then on the manager. If it is cut short, the next call
// finishes the work.
func Delete(ctx context.Context, server *local.Server, domains []string, o DeleteOptions) error {
	editor, err := sites.Lock(ctx, server, domains...)
	if err != nil {
		return err
	}
	var rows []state.SiteRow
	chosen := map[string]bool{}
	for _, name := range domains {
		row, err := sites.Find(ctx, server, name)
		if err != nil {
			return err
		}
		if !chosen[row.Domain] {
			rows = append(rows, *row)
		}
		chosen[row.Domain] = true
	}
	what, homes := human.Count(len(rows), "site", "sites"), "the homes"
	if len(rows) == 1 {
		what, homes = "site "+rows[0].Domain, "the home"
	}
	purged := map[*site.Site]*ownership.Map{} // the sites whose user stays
	for i := range rows {
		list, err := sites.OfUser(ctx, server, &rows[i].Site)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(list, func(s *site.Site) bool { return !chosen[s.Domain] }) { // the home stays for those
			homes = map[bool]string{true: "its files", false: "their files"}[len(rows) == 1]
			s := &rows[i].Site
			owners := OwnersOrNone(ctx, server, s)
			if slices.Contains(database.Names(owners.Databases(s, ownership.Shared)), s.Database) {
				server.Warnf("database %s is dropped with %s, but another site uses it too", s.Database, s.Domain)
			}
			if o.Purge {
				purged[s] = owners
			}
		}
	}
	mailDomains, err := mailDomainsOf(ctx, server, slices.Collect(maps.Keys(chosen)))
	if err != nil {
		return err
	}
	p, leaving := plan.New(ctx, editor), slices.Collect(maps.Keys(chosen))
	for i := range rows {
		if rows[i].Deleted { // The first run has seen to that.
			continue
		}
		if err := p.KeepSharedZones(rows[i].Names(), leaving); err != nil {
			return err
		}
		if err := dnsops.CheckLeaving(ctx, server, rows[i].Names(), p.Change.Zones); err != nil {
			return err
		}
	}
	for _, text := range p.Change.Warnings {
		server.Warnf("%s", text)
	}
	inQuestion, inResult := ", and keep "+homes, ", and kept "+homes
	if o.Purge {
		inQuestion, inResult = " and "+homes, " and "+homes
	}
	if !o.Yes {
		err = server.Ask("delete %s%s?", what, inQuestion)
	}
	if err != nil {
		return err
	}

	// Queue the deletion, and wait for the nodes before the manager removes the sites.
	lastSeq, err := editor.Delete(ctx, rows, o.Purge, p.Change.Zones)
	if err != nil {
		return err
	}
	nodes, err := editor.Store.Unsettled(ctx, lastSeq)
	if err != nil {
		return err
	}
	if len(nodes) > 0 {
		editor.WarnIfDown("nodes will not delete anything until it is running")
		if err := (await.Flags{Asked: true, Timeout: o.Timeout}).Wait(ctx, server, lastSeq, sites.Baseline()); err != nil {
			return fault.Hint(fmt.Errorf("%s: %w", what, err), "the site stays on this server until all nodes have removed it; iwx-queued then deletes it within an hour")
		}
	}

	if err := editor.Remove(ctx, rows); err != nil {
		return err
	}
	server.Notef("deleted %s%s", what, inResult)
	for s, owners := range purged {
		noteKept(server, s, owners)
	}
	for _, name := range mailDomains {
		server.Warnf("mail domain %s was not deleted: any addresses and logins in it still work", name)
		server.Hint("to delete it: iwx-mail domain delete " + name)
	}
	return nil
}

// noteKept lists what a purge has left of a site whose user has other sites.
func noteKept(server *local.Server, s *site.Site, owners *ownership.Map) {
	root, links := ownership.Live(server.Root, s).Resolve(s.RelativeRoot())
	kept := slices.DeleteFunc(slices.Concat(owners.List(s, ownership.Own), owners.List(s, ownership.Shared)), func(name string) bool {
		return name == "database "+s.Database || name == root && links == nil && owners.Of(s, root) == ownership.Own
	})
	if len(kept) > 0 {
		server.Warnf("%s also used these, which user %s keeps: %s", s.Domain, s.User, human.JoinAtMost(kept, 10))
	}
}

// OwnersOrNone is sites.Owners for verbs that only report the result. It warns of an error, and returns an empty map.
func OwnersOrNone(ctx context.Context, server *local.Server, s *site.Site) *ownership.Map {
	owners, err := sites.Owners(ctx, server, s)
	if err != nil {
		server.Warnf("cannot tell which files and databases belong to %s: %s", s.Domain, err)
		return &ownership.Map{}
	}
	return owners
}

// mailDomainsOf returns the mail domains that belong to the sites with these domains.
func mailDomainsOf(ctx context.Context, server *local.Server, domains []string) ([]string, error) {
	directory, err := server.Store.MailAsEntered(ctx)
	if err != nil {
		return nil, err
	}
	names, err := server.Store.SiteDomains(ctx)
	return slices.DeleteFunc(slices.Concat(directory.Domains, directory.SendOnly), func(name string) bool {
		return !slices.Contains(domains, ownership.OfName(names, name))
	}), err
}
