// Package lifecycle suspends and deletes accounts, and deletes and renames sites. Deleting and renaming take two steps:
// the manager frees a site's name only after all nodes have stopped serving it.
package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"maps"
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
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// DeleteOptions are the options of a deletion.
type DeleteOptions struct {
	Purge   bool          // also delete the files, and keep no dumps
	Yes     bool          // do not ask
	DryRun  bool          // the plan will not be run, so it needs no lock
	Timeout time.Duration // how long to wait for the nodes
}

// A Deletion is the plan to take sites out of the cluster.
type Deletion struct {
	Steps plan.Steps

	options   DeleteOptions
	editor    *sites.Editor
	rows      []state.SiteRow
	change    state.SiteChange
	zoneNotes []string
	holdings  []state.Holding // of the whole cluster, before the deletion
	staying   []*site.Site    // one deleted site of each account that has others
	kept      []string        // a warning for each site that leaves something to its account
	leaving   []string        // the sites that leave their database to their account
}

// Delete plans the deletion of sites, runs it, and unlocks the sites.
func Delete(ctx context.Context, server *local.Server, domains []string, o DeleteOptions) error {
	deletion, err := PlanDeletion(ctx, server, domains, o)
	if err != nil {
		return err
	}
	defer deletion.editor.Unlock()
	return deletion.Run(ctx)
}

// PlanDeletion plans to delete sites. It locks the sites, unless this is a dry run.
func PlanDeletion(ctx context.Context, server *local.Server, domains []string, o DeleteOptions) (*Deletion, error) {
	editor, err := sites.Begin(ctx, server, o.DryRun, domains...)
	if err != nil {
		return nil, err
	}
	d := &Deletion{options: o, editor: editor, change: state.SiteChange{Purge: o.Purge}}
	chosen := map[string]bool{}
	for _, name := range domains {
		row, err := sites.Find(ctx, server, name)
		if err != nil {
			return nil, err
		}
		if !chosen[row.Domain] {
			d.rows = append(d.rows, *row)
		}
		chosen[row.Domain] = true
	}
	byUser := lists.Group(sitesOf(d.rows), func(s *site.Site) string { return s.User })
	for _, user := range slices.Sorted(maps.Keys(byUser)) {
		if err := d.planUser(ctx, byUser[user], chosen); err != nil {
			return nil, err
		}
	}

	d.zoneNotes, err = releaseZones(ctx, server, d.rows, &d.change)
	if err != nil {
		return nil, err
	}
	d.holdings, err = server.Store.Holdings(ctx)
	if err != nil {
		return nil, err
	}
	after, err := rehearse(ctx, server, withDeleted(d.change, d.rows))
	if err != nil {
		return nil, err
	}
	copies, err := CopySteps(ctx, server, sitesOf(d.rows))
	if err != nil {
		return nil, err
	}
	isOfChosen := func(held state.Holding) bool { return chosen[held.Site] }
	queued := queueSteps(ctx, server, mailSenders(d.rows, nil))
	d.Steps = slices.Concat(d.Steps, holdingSteps(d.holdings, after, isOfChosen), queued, copies)
	return d, nil
}

// planUser plans the deletion of some or all sites of one user.
func (d *Deletion) planUser(ctx context.Context, going []*site.Site, chosen map[string]bool) error {
	server := d.editor.Server
	all, err := sites.OfUser(ctx, server, going[0])
	if err != nil {
		return err
	}
	remaining := lists.Filter(all, func(s *site.Site) bool { return !chosen[s.Domain] })
	if remaining == nil {
		d.Steps = append(d.Steps, deletionSteps(going, nil, d.options.Purge)...)
		return nil
	}
	d.staying = append(d.staying, going[0])
	owners, needed, err := d.findNeeded(ctx, going, remaining)
	if err != nil {
		return err
	}
	var keeping plan.Steps
	for i, s := range going {
		isPresent := slices.ContainsFunc(d.rows, func(row state.SiteRow) bool { return row.Domain == s.Domain && !row.Deleted })
		if d.options.Purge && isPresent {
			if err := checkPurge(server, owners, s, remaining); err != nil {
				return err
			}
		}
		switch {
		case !slices.Contains(needed, s.Database):
		case isPresent:
			d.leaving = append(d.leaving, s.Domain)
			keeping.Add("keep", "database", s.Database, "another site uses it too")
			d.kept = append(d.kept, fmt.Sprintf("user %s keeps database %s, because another site uses it too", s.User, s.Database))
			without := *s
			without.Database = ""
			going[i] = &without
		default:
			server.Warnf("database %s is dropped with %s, but another site uses it too", s.Database, s.Domain)
		}
		kept := keptByPurge(server, s, owners)
		if d.options.Purge && len(kept) > 0 {
			keeping.Add("keep", "data", "of "+s.Domain, strings.Join(kept, ", "))
			d.kept = append(d.kept, fmt.Sprintf("%s also used these, which user %s keeps: %s", s.Domain, s.User, human.JoinAtMost(kept, 10)))
		}
	}
	d.Steps = slices.Concat(d.Steps, deletionSteps(going, remaining, d.options.Purge), keeping)
	return nil
}

// findNeeded returns the owners of a user's files, and the databases that its remaining sites need. If it cannot tell, it
// fails for a purge, and otherwise warns.
func (d *Deletion) findNeeded(ctx context.Context, going, remaining []*site.Site) (*ownership.Map, []string, error) {
	server := d.editor.Server
	owners, filesErr := ownership.Find(ctx, server.Root, slices.Concat(going, remaining), "")
	if filesErr != nil {
		owners = &ownership.Map{}
	}
	needed, databasesErr := neededDatabases(ctx, server, owners, going, remaining)
	err := errors.Join(filesErr, databasesErr)
	if err == nil {
		return owners, needed, nil
	}
	err = fault.Errorf("cannot tell what the other sites of user %s use: %w", going[0].User, err)
	if d.options.Purge {
		return nil, nil, fault.Hint(err, "to keep the files and a last dump of each database, omit --purge")
	}
	server.Warnf("%s", fault.Message(err))
	return owners, needed, nil
}

// deletionSteps lists what goes with some sites of one user, who keeps the remaining ones.
func deletionSteps(going, remaining []*site.Site, purge bool) (steps plan.Steps) {
	files, dump := "keep", "a last dump is kept"
	if purge {
		files, dump = "delete", "without a dump"
	}
	for _, s := range going {
		steps.Add("delete", "site", s.Domain, strings.Join(s.Aliases, ", "))
	}
	needed := database.Names(site.AllDatabases(remaining))
	for _, name := range database.Names(site.AllDatabases(going)) {
		if !slices.Contains(needed, name) {
			steps.Add("delete", "database", name, dump)
		}
	}
	account := going[0].Account
	if len(remaining) == 0 {
		for _, u := range account.DatabaseUsers {
			steps.Add("delete", "database user", u.Name, "")
		}
		steps.Add("delete", "user", account.User, "with its keys, passwords and cron jobs")
		steps.Add(files, "path", account.Dir, "")
		return steps
	}

	steps.Add("keep", "user", account.User, "has other sites")
	roots := lists.Map(remaining, (*site.Site).RelativeRoot)
	for _, s := range going {
		nested, isShared := site.Spared(s.RelativeRoot(), roots)
		switch {
		case isShared:
			steps.Add("keep", "path", s.DocumentRoot(), "another site serves it too")
		case purge && nested != nil:
			steps.Add(files, "path", s.DocumentRoot(), "except for other sites in "+strings.Join(nested, ", "))
		default:
			steps.Add(files, "path", s.DocumentRoot(), "")
		}
	}
	return steps
}

// Run deletes the sites: first on the nodes, then on the manager. If it is cut short, the next deletion finishes the
// work.
func (d *Deletion) Run(ctx context.Context) error {
	server, editor, rows := d.editor.Server, d.editor, d.rows
	what, homes := d.describe()
	inQuestion, inResult := ", and keep "+homes, ", and kept "+homes
	if d.options.Purge {
		inQuestion, inResult = " and "+homes, " and "+homes
	}
	unchecked, err := editor.CheckHostWarnings(ctx, presentNames(rows), nil)
	if err != nil {
		return err
	}
	server.WarnAll(append(d.Steps.Warnings(), unchecked...))
	if err := server.Confirm(d.options.Yes, "delete %s%s?", what, inQuestion); err != nil {
		return err
	}

	if err := d.leaveDatabases(ctx); err != nil {
		return err
	}
	lastSeq, err := editor.Delete(ctx, rows, d.change)
	if err != nil {
		return err
	}
	for _, note := range d.zoneNotes {
		server.Notef("%s", note)
	}
	mailops.HoldQueued(ctx, server, mailSenders(rows, nil))
	if err := finishDeletion(ctx, editor, rows, lastSeq, what, d.options.Timeout); err != nil {
		return err
	}
	server.Notef("deleted %s%s", what, inResult)
	if err := noteLost(ctx, server, rows, d.holdings); err != nil {
		return err
	}
	for _, s := range d.staying {
		sites.Verify(ctx, server, s)
	}
	server.WarnAll(d.kept)
	deleted := lists.Set(site.Domains(sitesOf(rows)))
	for _, name := range sites.MailDomains(lists.Filter(d.holdings, func(held state.Holding) bool { return deleted[held.Site] })) {
		server.Warnf("mail domain %s was not deleted: any addresses and logins in it still work", name)
		server.Hint("to delete it: iwx-mail domain delete " + name)
	}
	return nil
}

// describe returns the words for the sites and for their files.
func (d *Deletion) describe() (what, homes string) {
	switch {
	case len(d.rows) == 1 && d.staying == nil:
		return "site " + d.rows[0].Domain, "the home"
	case len(d.rows) == 1:
		return "site " + d.rows[0].Domain, "its files"
	case d.staying == nil:
		return human.Count(len(d.rows), "site", "sites"), "the homes"
	}
	return human.Count(len(d.rows), "site", "sites"), "their files"
}

// sitesOf returns the sites of some rows, including those that are being deleted.
func sitesOf(rows []state.SiteRow) []*site.Site {
	return lists.Map(rows, func(row state.SiteRow) *site.Site { return &row.Site })
}

// withDeleted returns the change with the deletion of some sites, as sites.Editor.Delete saves it.
func withDeleted(change state.SiteChange, rows []state.SiteRow) state.SiteChange {
	for _, row := range rows {
		row.Deleted = true
		change.Specs = append(change.Specs, row.Spec)
	}
	return change
}

// releaseZones is dnsops.Release for sites that are about to be deleted.
func releaseZones(ctx context.Context, server *local.Server, rows []state.SiteRow, change *state.SiteChange) ([]string, error) {
	return dnsops.Release(ctx, server, presentNames(rows), change)
}

// presentNames returns the names of the sites whose deletion has not begun. The first run has seen to the others.
func presentNames(rows []state.SiteRow) (names []string) {
	for _, s := range state.PresentSites(rows) {
		names = append(names, s.Names()...)
	}
	return names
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
	for _, d := range site.AllDatabases(sitesOf(rows)) {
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

// keptByPurge lists what a purge leaves of a site whose user has other sites.
func keptByPurge(server *local.Server, s *site.Site, owners *ownership.Map) []string {
	root, links := ownership.Live(server.Root, s).Resolve(s.RelativeRoot())
	return slices.DeleteFunc(slices.Concat(owners.List(s, ownership.Own), owners.List(s, ownership.Shared)), func(name string) bool {
		return name == "database "+s.Database || name == root && links == nil && owners.Of(s, root) == ownership.Own
	})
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
