package lifecycle

import (
	"context"
	"slices"

	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/lists"
)

// StartJobs starts the cron jobs, workers and database events that an import has held back in an account, and marks
// it as live. Repeating it is safe.
func StartJobs(ctx context.Context, server *local.Server, user string, w await.Flags) error {
	editor, a, err := lockAccount(ctx, server, user, false)
	if err != nil {
		return err
	}
	defer editor.Unlock()
	present := state.PresentSites(a.Rows)
	if err := markLive(server, present); err != nil {
		return err
	}
	if !slices.ContainsFunc(present, (*site.Site).HasHeldJobs) {
		server.Notef("account %s has no jobs that are waiting", user)
		return cascade.Unchanged(ctx, editor, w, site.Domains(present)...)
	}
	if err := startEvents(ctx, server, present); err != nil {
		return err
	}
	p := plan.New(ctx, editor)
	for _, row := range a.Rows {
		if row.Deleted {
			continue
		}
		s := row.Site
		s.StartJobs()
		if err := p.Update(&row, s); err != nil {
			return err
		}
	}
	seq, err := cascade.Commit(ctx, editor, p.Change, "started the jobs of account "+user, w)
	if err != nil {
		return err
	}
	return cascade.Await(ctx, editor, seq, w)
}

// markLive keeps later imports from replacing the data of the account with these sites, if it was imported.
func markLive(server *local.Server, present []*site.Site) error {
	if len(present) == 0 || present[0].Origin == "" {
		return nil
	}
	return atomicfile.Write(present[0].LiveMarkPath(server.Root), nil, 0o600)
}

// startEvents enables the held events of an account with these sites. It records them as paused by a suspension, so
// that those of a suspended site start only when that is resumed.
func startEvents(ctx context.Context, server *local.Server, present []*site.Site) error {
	s := present[0]
	if len(s.HeldEvents) == 0 {
		return nil
	}
	owned := database.Names(site.AllDatabases(present))
	_, content, err := database.Inspect(ctx, server, owned...)
	if err != nil {
		return err
	}
	pauses, err := server.Store.DatabasePauses(ctx)
	if err != nil {
		return err
	}
	pause := pauses[s.User]
	for _, event := range s.HeldEvents {
		if slices.Contains(owned, event.Database) && content.Exists(event.Database) {
			pause.Events = lists.AppendNew(pause.Events, [2]string{event.Database, event.Name})
		}
	}
	if err := server.Store.SetDatabasePause(ctx, s.User, pause); err != nil {
		return err
	}
	sites.PauseDatabases(ctx, server, s)
	return nil
}
