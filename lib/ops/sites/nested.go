package sites

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"iwx/lib/ops/sites/answers"
	"iwx/lib/ops/sites/render"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// followNestedSites has each outer site close what a site inside its document root begins to withhold, and open that again
// afterwards. It adds those outer sites to the change. The patterns of a site that leaves the account stay, like its files.
func (e *Editor) followNestedSites(ctx context.Context, ch *Change) error {
	isImport := ch.Content != nil && len(ch.Revived) == 0 // An archive brings the patterns of its sites.
	if isImport || ch.Restart || ch.Routine || e.Web == nil {
		return nil
	}
	named := domainsOf(ch.Specs)
	changed := lists.Group(ch.Specs, func(s site.Spec) uint32 { return s.UID })
	for _, uid := range lists.Unique(lists.Map(ch.Specs, func(s site.Spec) uint32 { return s.UID })) {
		rows, err := e.Store.SitesOfUser(ctx, uid)
		if err != nil {
			return err
		}
		after := lists.Filter(changed[uid], func(s site.Spec) bool { return !s.Deleted })
		var before []site.Spec
		for _, row := range rows {
			if row.Deleted {
				continue
			}
			if !named[row.Domain] {
				after = append(after, row.Spec)
			}
			if slices.ContainsFunc(after, func(s site.Spec) bool { return s.CreatedAt.Equal(row.CreatedAt) }) {
				before = append(before, row.Spec)
			}
		}
		for _, outer := range after {
			e.followPatterns(ctx, ch, outer, before, after)
		}
	}
	return nil
}

// followPatterns updates one outer site. before and after have the sites that stay with its user. If its template is in
// the way, the change goes ahead with a warning, since nothing may hold up a suspension.
func (e *Editor) followPatterns(ctx context.Context, ch *Change, outer site.Spec, before, after []site.Spec) {
	var had []string
	if old := lists.Find(before, func(s site.Spec) bool { return s.Domain == outer.Domain }); old != nil {
		had = nestedPatterns(&old.Site, before)
	}
	needed := nestedPatterns(&outer.Site, after)
	added := lists.Filter(needed, func(p string) bool { return !slices.Contains(had, p) && !slices.Contains(outer.Closed, p) })
	kept := lists.Filter(outer.Closed, func(p string) bool { return slices.Contains(needed, p) || !slices.Contains(had, p) })
	if len(added) == 0 && len(kept) == len(outer.Closed) {
		return
	}
	updated := outer
	updated.Closed = slices.Concat(kept, added)
	inChange := slices.IndexFunc(ch.Specs, func(s site.Spec) bool { return s.Domain == outer.Domain })
	var err error
	if !outer.Suspended {
		updated.VHost, err = render.VHost(e.Server, e.Web, &updated.Site)
	}
	if err == nil && inChange < 0 && !outer.Suspended {
		err = e.checkTemplateOpensNothing(ctx, &outer)
	}
	if err != nil {
		ch.Warnings = append(ch.Warnings, nestedWarnings(&outer, added, kept, err)...)
		return
	}
	if inChange >= 0 {
		ch.Specs[inChange] = updated
		return
	}
	ch.Specs = append(ch.Specs, updated)
	ch.skipComparison(outer.Domain)
}

func nestedPatterns(outer *site.Site, sites []site.Spec) (patterns []string) {
	for i := range sites {
		patterns = lists.AppendNew(patterns, sites[i].NestedPatterns(outer)...)
	}
	return patterns
}

// checkTemplateOpensNothing fails if a site's template has changed, and applying it might open something.
func (e *Editor) checkTemplateOpensNothing(ctx context.Context, stored *site.Spec) (err error) {
	current := *stored
	current.VHost, err = render.VHost(e.Server, e.Web, &stored.Site)
	if err != nil || current.VHost == stored.VHost {
		return err
	}
	compared := answers.WatchEdits(ctx, e.Server, []answers.Edit{{Before: stored, After: &current}}, nil).Foreseen()
	if len(compared.Opened)+len(compared.Unchecked) > 0 {
		return errors.New("template " + stored.Template + " has changed, and may have lost a rule")
	}
	return nil
}

// nestedWarnings names the commands that add and remove the patterns of an outer site which could not be updated.
func nestedWarnings(outer *site.Spec, added, kept []string, cause error) (warnings []string) {
	const format = "site %s still %s files of a site inside its document root: %s; fix that, and run: iwx-site edit %[1]s %[4]s %[5]s"
	for _, pattern := range added {
		warnings = append(warnings, fmt.Sprintf(format, outer.Domain, "serves", fault.Message(cause), "--close", queue.Quote(pattern)))
	}
	for _, pattern := range outer.Closed {
		if !slices.Contains(kept, pattern) {
			warnings = append(warnings, fmt.Sprintf(format, outer.Domain, "denies", fault.Message(cause), "--no-close", queue.Quote(pattern)))
		}
	}
	return warnings
}
