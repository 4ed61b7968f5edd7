package accounts

import (
	"context"
	"errors"
	"slices"

	"iwx/lib/archive/document"
	"iwx/lib/archive/reconcile"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/ops/sites/renewal"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Apply makes the accounts match their documents, all of them or none. It returns the plans unless it has failed
// without changing anything. If the accounts match already, it only reads the state.
func Apply(ctx context.Context, server *local.Server, documents []*document.Document, o Options, w await.Flags) ([]*plan.Account, error) {
	x, err := Begin(ctx, server, o)
	if err != nil {
		return nil, err
	}
	defer x.Unlock()
	plans, err := x.planDocuments(documents)
	if err != nil {
		return nil, err
	}
	changing := lists.Filter(plans, func(a *plan.Account) bool { return a.Changes() != nil })
	if len(changing) == 0 {
		return plans, x.await(plans, w)
	}
	if err := sites.CheckShare(ctx, server); err != nil {
		return nil, err
	}
	if err := x.Add(changing...); err != nil {
		return nil, err
	}
	if err := x.confirmDeletions(changing); err != nil {
		return nil, err
	}
	change := x.Sites.Change
	change.Warnings = append(change.Warnings, cascade.ExposureWarnings(change.Specs)...)

	// Once the state has the change, the remaining steps are due even if the commit has failed afterwards.
	commitErr := x.Commit(nil)
	if commitErr != nil && !x.Saved {
		return nil, commitErr
	}
	for _, a := range changing {
		x.WarnAll(a.After.Skipped)
	}
	finishErr := x.Finish()
	if err := errors.Join(commitErr, finishErr); err != nil {
		return plans, err
	}
	return plans, x.await(plans, w)
}

// confirmDeletions asks before the plans delete anything.
func (x *Executor) confirmDeletions(plans []*plan.Account) error {
	var deleted []string
	for _, a := range plans {
		for _, step := range a.Only(reconcile.Delete) {
			deleted = append(deleted, step.String())
		}
	}
	if len(deleted) == 0 || x.DryRun {
		return nil
	}
	return x.ConfirmDelete(human.JoinAtMost(deleted, 50))
}

// await waits for the servers if the flags say so, even if an earlier run has made the change.
func (x *Executor) await(plans []*plan.Account, w await.Flags) error {
	if x.Seq != 0 {
		x.WarnIfDown("nodes will apply the change once it is running")
		if err := cascade.Await(x.ctx, x.Editor, x.Seq, w); err != nil {
			return err
		}
		return renewal.Await(x.ctx, x.Server, x.Sites.Change.Specs, w)
	}
	if x.DryRun || !w.Wanted() {
		return nil
	}
	return cascade.Unchanged(x.ctx, x.Editor, w, slices.Concat(lists.Map(plans, func(a *plan.Account) []string { return a.After.SiteNames() })...)...)
}
