package migrate

import (
	"errors"

	"iwx/lib/archive/reconcile"
	"iwx/lib/ops/sites/answers"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// watchAnswers asks the web server about the sites that a planned run refreshes or copies. It returns nil if there is
// nothing to compare. The dry run of a clone notes what the copy would open.
func (r *run) watchAnswers() *answers.Watch {
	switch {
	case r.moving:
		return nil
	case !r.DryRun && r.result.Refreshed:
		return answers.WatchFiles(r.ctx, r.server, r.planned.Before...)
	case !r.DryRun && r.op == reconcile.Clone:
		return answers.WatchCopy(r.ctx, r.server, r.original, r.Sites[0].Domain)
	case !r.result.Refreshed || r.op != reconcile.Clone || r.Publish || r.keepsOrigin || r.replacedSite == nil:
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

// compareAnswers suspends the sites in which the run has opened something, and warns of those that it has broken.
func (r *run) compareAnswers(pages *answers.Watch) {
	repair, wayBack := "check the rules that depend on the site's name", ""
	if r.replaced != "" {
		repair = "its previous .htaccess files are in " + r.replaced + "; put their rules back"
		wayBack = "to go back, use the previous files in " + r.replaced + ", and the dumps beside that directory"
	}
	compared := pages.Compare(r.ctx)
	opened := compared.Opened
	if r.Publish {
		opened = nil
	} else {
		compared.Opened = nil
	}
	compared.Warn(r.server, wayBack)
	if r.foreseen != nil { // This run has suspended it.
		for i := range opened {
			opened[i].WasSuspended = opened[i].WasSuspended && opened[i].Domain != r.foreseen.Domain
		}
	}
	r.result.Opened = cascade.SuspendOpened(r.ctx, r.server, opened, repair)
	if r.foreseen != nil && r.result.Opened == nil { // Only its real programs could show the difference.
		r.result.Opened = errors.Join(fault.New(fault.Failed, "%s", r.foreseen), cascade.SuspensionError(r.foreseen.Domain, repair))
	}
}
