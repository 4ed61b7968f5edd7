// Package lifecycle suspends and deletes accounts, and deletes and renames sites. Deleting and renaming take two steps:
// the manager frees a site's name only after all nodes have stopped serving it.
package lifecycle

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"iwx/lib/database"
	"iwx/lib/inventory"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	dnsops "iwx/lib/ops/dns"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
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
	staying := map[string]*site.Site{}        // one deleted site of each account that has others
	purged := map[*site.Site]*ownership.Map{} // the sites whose user stays
	for i := range rows {
		list, err := sites.OfUser(ctx, server, &rows[i].Site)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(list, func(s *site.Site) bool { return !chosen[s.Domain] }) { // the home stays for those
			homes = map[bool]string{true: "its files", false: "their files"}[len(rows) == 1]
			s := &rows[i].Site
			staying[s.User] = s
			owners := OwnersOrNone(ctx, server, s)
			if slices.Contains(database.Names(owners.Databases(s, ownership.Shared)), s.Database) {
				server.Warnf("database %s is dropped with %s, but another site uses it too", s.Database, s.Domain)
			}
			if o.Purge {
				purged[s] = owners
			}
		}
	}
	holdings, err := server.Store.Holdings(ctx)
	if err != nil {
		return err
	}
	change := state.SiteChange{Purge: o.Purge}
	zoneNotes, err := releaseZones(ctx, server, rows, &change)
	if err != nil {
		return err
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

	lastSeq, err := editor.Delete(ctx, rows, change)
	if err == nil {
		for _, note := range zoneNotes {
			server.Notef("%s", note)
		}
		mailops.HoldQueued(ctx, server, mailSenders(rows, nil))
		err = finishDeletion(ctx, editor, rows, lastSeq, what, o.Timeout)
	}
	if err != nil {
		return err
	}
	server.Notef("deleted %s%s", what, inResult)
	if err := noteLost(ctx, server, rows, holdings); err != nil {
		return err
	}
	for _, s := range staying {
		sites.Verify(ctx, server, s)
	}
	for s, owners := range purged {
		noteKept(server, s, owners)
	}
	for _, name := range sites.MailDomains(lists.Filter(holdings, func(held state.Holding) bool { return chosen[held.Site] })) {
		server.Warnf("mail domain %s was not deleted: any addresses and logins in it still work", name)
		server.Hint("to delete it: iwx-mail domain delete " + name)
	}
	return nil
}

// releaseZones is dnsops.Release for sites that are about to be deleted.
func releaseZones(ctx context.Context, server *local.Server, rows []state.SiteRow, change *state.SiteChange) ([]string, error) {
	var names []string
	for _, s := range state.PresentSites(rows) { // The first run has seen to the others.
		names = append(names, s.Names()...)
	}
	return dnsops.Release(ctx, server, names, change)
}

// finishDeletion waits until the nodes have removed the sites, and then removes them from the manager.
func finishDeletion(ctx context.Context, editor *sites.Editor, rows []state.SiteRow, lastSeq uint64, what string, timeout time.Duration) error {
	nodes, err := editor.Store.Unsettled(ctx, lastSeq)
	if err != nil {
		return err
	}
	if len(nodes) > 0 {
		editor.WarnIfDown("nodes will not delete anything until it is running")
		if err := (await.Flags{Asked: true, Timeout: timeout}).Wait(ctx, editor.Server, lastSeq, sites.Baseline()); err != nil {
			return fault.Hint(fmt.Errorf("%s: %w", what, err), "the site stays on this server until all nodes have removed it; iwx-queued then deletes it within an hour")
		}
	}
	return editor.Remove(ctx, rows)
}

// noteLost names the databases and DNS records that have gone with deleted sites. before has the earlier holdings.
func noteLost(ctx context.Context, server *local.Server, rows []state.SiteRow, before []state.Holding) error {
	var lost []string
	for _, d := range site.AllDatabases(lists.Map(rows, func(row state.SiteRow) *site.Site { return &row.Site })) {
		left, err := server.Store.SitesOfUser(ctx, d.Site.UID)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(left, func(row state.SiteRow) bool { return slices.Contains(row.DatabaseNames(), d.Name) }) {
			lost = append(lost, "database "+d.Name)
		}
	}
	after, err := server.Store.Holdings(ctx)
	staying := lists.Set(lists.Map(after, state.Holding.String))
	for _, held := range before {
		if held.Part.Name == inventory.Zone && !staying[held.String()] {
			lost = append(lost, held.String())
		}
	}
	if lost != nil && err == nil {
		server.Notef("also deleted %s", strings.Join(lost, ", "))
	}
	return err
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
