// Package cascade carries out a planned change of sites: it commits the change on the manager, queues it for the nodes,
// and waits for them if asked to.
package cascade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"

	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/ops/sites/renewal"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// Apply makes a change of sites here, queues it for the nodes, and reports both. It waits for
// the servers if the flags say so.
func Apply(ctx context.Context, editor *sites.Editor, ch *sites.Change, done string, w await.Flags) error {
	seq, err := Commit(ctx, editor, ch, done, w)
	if err != nil {
		return err
	}
	return Await(ctx, editor, seq, w)
}

// Commit makes a change of sites on the manager and queues it for the nodes. It prints done, such as "added
// site a.example", and for how many nodes the change is queued. It returns the number of the last entry.
func Commit(ctx context.Context, editor *sites.Editor, ch *sites.Change, done string, w await.Flags) (seq uint64, err error) {
	op, err := editor.Commit(ctx, ch, w.Wanted())
	if err != nil {
		return 0, err
	}
	nodes, err := editor.Store.Unsettled(ctx, math.MaxInt64) // all members, since a quick one may be done already
	if err != nil {
		return 0, err
	}
	if len(nodes) == 0 {
		editor.Notef("%s", done)
	} else {
		editor.Notef("%s; queued as %d for %s", done, op.Seq, human.Count(len(nodes), "node", "nodes"))
		editor.WarnIfDown("nodes will apply the change once it is running")
	}
	if len(ch.NewDatabases) == 1 && ch.Content == nil {
		NoteLogin(editor.Server, ch.NewDatabases[0])
	}
	return op.Seq, nil
}

// Await waits until all nodes have run the entry seq and the manager's web server has been reloaded.
// It releases the editor's lock first, so other processes may change sites meanwhile. Unless the flags ask to wait, it
// only names the nodes that are held up.
func Await(c context.Context, editor *sites.Editor, seq uint64, w await.Flags) error {
	if !w.Wanted() {
		return w.Wait(c, editor.Server, seq, sites.Baseline())
	}
	editor.Unlock()
	if err := w.Wait(c, editor.Server, seq, sites.Baseline()); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c, cmp.Or(w.Timeout, local.Forever))
	defer cancel()
	err := editor.AwaitReload(ctx)
	if errors.Is(err, context.DeadlineExceeded) && c.Err() == nil {
		return fault.New(fault.TimedOut, "timed out after %s: %s has not been reloaded on this server yet; it will be reloaded once site.reload_interval has passed and enough of its old processes have ended", human.Duration(w.Timeout), editor.Web.Name)
	}
	return err
}

// NoteLogin says where the login for the database of a site is, and what to do with it.
func NoteLogin(server *local.Server, of *site.Database) {
	server.Hint("the credentials for database " + of.Name + " are in " + filepath.Join("/", server.Root, database.LoginFile(of)) + "; for WordPress, see iwx-wordpress(7)")
}

// LockSite locks the sites, and returns the one with that name. It fails if the site is being deleted.
func LockSite(ctx context.Context, server *local.Server, name string) (*sites.Editor, *state.SiteRow, error) {
	return BeginSite(ctx, server, name, false)
}

// BeginSite is LockSite, except that a dry run takes no lock.
func BeginSite(ctx context.Context, server *local.Server, name string, dryRun bool) (*sites.Editor, *state.SiteRow, error) {
	editor, err := sites.Begin(ctx, server, dryRun, name)
	if err != nil {
		return nil, nil, err
	}
	row, err := sites.Find(ctx, server, name)
	if err != nil {
		return nil, nil, err
	}
	if row.Deleted {
		return nil, nil, fault.Hint(fault.New(fault.Failed, "site %s is being deleted", row.Domain), "iwx-site show %s", row.Domain)
	}
	return editor, row, nil
}

// Edit changes the site called name by calling edit, on the manager and on the nodes. done begins the
// message, such as "changed site". If the site stays the same, nothing is queued; the login of its database
// is still repaired if the plan asks for that.
func Edit(ctx context.Context, server *local.Server, name, done string, w await.Flags, edit func(*plan.Plan, *site.Site) error) error {
	editor, row, err := LockSite(ctx, server, name)
	if err != nil {
		return err
	}
	p := plan.New(ctx, editor)
	s := row.Site
	if err := edit(p, &s); err != nil {
		return err
	}
	if err := p.Update(row, s); err != nil {
		return err
	}
	ch := p.Change
	spec := &ch.Specs[0]
	changes := !row.Equal(spec)
	if !changes && !p.RepairsLogin() {
		server.Notef("site %s already has these settings; nothing changed", row.Domain)
	}
	seq := uint64(0)
	if changes {
		ch.Warnings = append(ch.Warnings, ExposureWarnings(ch.Specs)...)
		if seq, err = Commit(ctx, editor, ch, done+" "+row.Domain, w); err != nil {
			return err
		}
	}
	if p.RepairsLogin() {
		if err := p.RepairLogin(&spec.Site); err != nil {
			return err
		}
		NoteLogin(server, p.Repaired(&spec.Site))
	}
	if p.RepairsLogin() || sites.NeedsVerify(&row.Site, &spec.Site) {
		sites.Verify(ctx, server, &spec.Site)
	}
	if changes {
		err = Await(ctx, editor, seq, w)
	} else {
		err = Unchanged(ctx, editor, w, row.Domain)
	}
	if err != nil {
		return err
	}
	return renewal.Await(ctx, server, ch.Specs, w)
}

// ExposureWarnings returns a warning for each site that can reach all others.
func ExposureWarnings(specs []site.Spec) (warnings []string) {
	for i := range specs {
		if specs[i].Htaccess == site.FullHtaccess {
			warnings = append(warnings, fmt.Sprintf(".htaccess is unrestricted for %s: its customer can read the files of all sites and run programs as the web server's user", specs[i].Domain))
		}
	}
	return warnings
}

// Describe returns "site example.org, user example (20000)", or "3 sites".
func Describe(specs []site.Spec) string {
	if len(specs) > 1 {
		return fmt.Sprintf("%d sites", len(specs))
	}
	return fmt.Sprintf("site %s, user %s (%d)", specs[0].Domain, specs[0].User, specs[0].UID)
}
