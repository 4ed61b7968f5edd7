package migrate

import (
	"context"
	"errors"
	"time"

	"iwx/lib/archive/reconcile"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites/answers"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// watchAnswers asks the web server about the sites that a planned run refreshes. It returns nil if there is nothing to compare.
// The dry run of a clone notes what the copy would open.
func (r *run) watchAnswers() *answers.Watch {
	switch {
	case !r.result.Refreshed || r.moving || r.foreseen != nil:
		return nil
	case !r.DryRun:
		return answers.WatchFiles(r.ctx, r.server, r.planned.Before...)
	case r.op != reconcile.Clone || r.Publish || r.keepsOrigin || r.replacedSite == nil:
		return nil
	}
	copied := r.replacedSite
	if why := answers.Predict(r.ctx, r.server, copied, r.original); why != "" {
		r.result.Items.Add("suspend", "site", copied.Domain, why+"; to keep the copy online anyway, add --publish")
	}
	return nil
}

// foreseeOpening returns what a refresh would open in a copy, or nil if only the comparison afterwards can tell.
func (r *run) foreseeOpening(copied *site.Site) *answers.Finding {
	if r.Publish || r.keepsOrigin || r.moving || !answers.IsPredictable(r.server.Root, copied, r.original) {
		return nil
	}
	why := answers.Predict(r.ctx, r.server, copied, r.original)
	if why == "" {
		return nil
	}
	return &answers.Finding{Domain: copied.Domain, Text: why}
}

// checkStaysProtected fails if a clone would open something in a site that is no copy. That site is probably live, so it is
// better left as it is than suspended afterwards.
func (r *run) checkStaysProtected() error {
	if !r.keepsOrigin || r.Publish {
		return nil
	}
	live := r.replacedSite
	why := answers.Predict(r.ctx, r.server, live, r.original)
	if why == "" {
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "site %s: %s, so nothing is replaced", live.Domain, why),
		"add the missing rule to the .htaccess of %s\n"+
			"if visitors are meant to get it, repeat the command with --publish", r.original.Domain)
}

// compareAnswers warns of what a refresh has opened or broken. A copy in which it has opened something is suspended instead.
func (r *run) compareAnswers(pages *answers.Watch) {
	if r.foreseen != nil {
		r.result.Opened = r.suspensionError(*r.foreseen)
		return
	}
	compared := pages.Compare(r.ctx)
	if r.op == reconcile.Clone && compared.Opened != nil && !r.Publish {
		r.result.Opened = r.suspendOpened(compared.Opened[0])
		compared.Opened = nil
	}
	compared.Warn(r.server, "to go back, use the previous files in "+r.replaced+", and the dumps beside that directory")
}

// suspendOpened takes a copy offline, even after an interrupt, and returns the error that says why.
func (r *run) suspendOpened(opened answers.Finding) error {
	flags := await.Flags{Asked: true, Timeout: time.Minute}
	ctx := context.WithoutCancel(r.ctx)
	err := cascade.Edit(ctx, r.server, opened.Domain, "suspended site", flags, func(_ *plan.Plan, s *site.Site) error {
		s.SetSuspended(true)
		return nil
	})
	if err != nil {
		return errors.Join(fault.New(fault.Failed, "%s", opened), fault.Errorf("cannot suspend it on all servers: %w", err))
	}
	return r.suspensionError(opened)
}

func (r *run) suspensionError(opened answers.Finding) error {
	return fault.Hint(fault.New(fault.Failed, "%s, so it has been suspended", opened),
		"its previous .htaccess files are in %s; put their rules back, and then run: iwx-site resume %s\n"+
			"if visitors are meant to get it, resume the site as it is, and add --publish next time", r.replaced, opened.Domain)
}
