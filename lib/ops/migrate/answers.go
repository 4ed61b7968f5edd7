package migrate

import (
	"errors"

	"iwx/lib/archive/reconcile"
	"iwx/lib/ops/sites/answers"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/sys/fault"
)

// watchAnswers asks the web server about the sites that a planned run refreshes or copies. It returns nil if there is
// nothing to compare.
func (r *run) watchAnswers() *answers.Watch {
	switch {
	case r.moving:
		return nil
	case !r.DryRun && r.result.Refreshed:
		return answers.WatchFiles(r.ctx, r.server, r.planned.Before...)
	case !r.DryRun && r.op == reconcile.Clone:
		return answers.WatchCopy(r.ctx, r.server, r.original, r.Sites[0].Domain)
	}
	return nil
}

// checkStaysProtected fails if a clone would open something in an existing site. That site may be live, so it is better
// left as it is than suspended afterwards.
func (r *run) checkStaysProtected() error {
	live := r.replacedSite
	if live == nil || live.OwnSettings().Suspended || r.Publish {
		return nil
	}
	if err := r.checkSourceRules(); err != nil || r.target.keepsAllRules {
		return err
	}
	why := answers.Predict(r.ctx, r.server, live, r.original, r.target.protected)
	if why == "" && r.target.lostRule != "" {
		why = "it would lose the rule " + r.target.lostRule
	}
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
	r.result.Opened = cascade.SuspendOpened(r.ctx, r.server, opened, repair)
	r.result.Opened = errors.Join(r.result.Opened, r.compareWithSource())
}
