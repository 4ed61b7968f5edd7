package backup

import (
	"fmt"
	"path"
	"slices"

	"iwx/lib/ops/sites/answers"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// A forecast has the present answers of a site that protects something, for the dry run of a rollback.
type forecast struct {
	site  *site.Site
	watch *answers.Watch
}

// beginForecasts asks the sites that a rollback could suspend. It returns nil unless this is a dry run.
func (r *Recovery) beginForecasts(list []*site.Site, sc scope) (forecasts []forecast) {
	if !r.DryRun {
		return nil
	}
	for _, s := range list {
		root, _ := ownership.Live(r.Root, s).Resolve(s.RelativeRoot())
		overlaps := func(name string) bool {
			return ownership.Within(root, name) || ownership.Within(name, root) || ownership.Within(s.RelativeRoot(), name)
		}
		if s.Suspended || root == "" || !slices.ContainsFunc(sc.paths, overlaps) {
			continue
		}
		if watch := answers.WatchRules(r.ctx, r.Server, s); watch != nil {
			forecasts = append(forecasts, forecast{s, watch})
		}
	}
	return forecasts
}

// printForecasts says for each site whether the staged files would get it suspended.
func (r *Recovery) printForecasts(forecasts []forecast, staged ownership.Tree, sc scope) error {
	for _, f := range forecasts {
		opened, err := f.watch.Forecast(r.ctx, r.filesOf(f.site, staged, sc))
		if err := r.Printf("%s\n", describeForecast(f.site.Domain, opened, err)); err != nil {
			return err
		}
	}
	return nil
}

// filesOf describes what a rollback puts into the document root of a site.
func (r *Recovery) filesOf(s *site.Site, staged ownership.Tree, sc scope) answers.Files {
	root, links := staged.Resolve(s.RelativeRoot())
	if links == nil && !sc.covers(root) { // The links that lead to it stay as they are.
		root, _ = ownership.Live(r.Root, s).Resolve(s.RelativeRoot())
		root, _ = staged.Resolve(root)
	}
	files := answers.Files{Covers: func(name string) bool { return sc.covers(path.Join(root, name)) }}
	if root != "" && staged.IsDir(root) {
		files.Dir = path.Join(staged.Dir, root)
	}
	return files
}

func describeForecast(domain string, opened []answers.Finding, failure error) string {
	paths := human.JoinAtMost(lists.Map(opened, func(f answers.Finding) string { return f.Protected.Path }), 20)
	switch {
	case failure != nil:
		return fmt.Sprintf("might suspend site %s: cannot check what the restored files would serve: %s", domain, fault.Message(failure))
	case len(opened) == 0:
		return fmt.Sprintf("would keep site %s online: the restored files serve nothing that is protected now", domain)
	case opened[0].IsSingleFile:
		return fmt.Sprintf("would keep site %s online, and without --publish close what only the present files deny: %s", domain, paths)
	}
	return fmt.Sprintf("would suspend site %s without --publish, because the restored files serve what is protected now: %s", domain, paths)
}
