package lifecycle

import (
	"context"
	"slices"

	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/state"
)

// StartJobs starts the cron jobs and workers that an import has held back in an account. Repeating it is safe.
func StartJobs(ctx context.Context, server *local.Server, user string, w await.Flags) error {
	editor, a, err := lockAccount(ctx, server, user, false)
	if err != nil {
		return err
	}
	defer editor.Unlock()
	present := state.PresentSites(a.Rows)
	if !slices.ContainsFunc(present, (*site.Site).HasHeldJobs) {
		server.Notef("account %s has no jobs that are waiting; nothing changed", user)
		return cascade.Unchanged(ctx, editor, w, site.Domains(present)...)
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
