package sites

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"iwx/lib/ops/sites/answers"
	"iwx/lib/ops/sites/render"
	"iwx/lib/ops/sites/sitecheck"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Package answers finds out what a change opens, by asking the web server. The source of a web application is the exception:
// nothing says which of its files are private, so a change that would publish its directory is refused beforehand.

// ExchangeFiles declares that a change gives a site the files of source, which describes it as it was in an archive or a
// snapshot. The caller then compares the site's answers around the whole operation. It fails if a web application has kept the
// new files private, and the site would serve them.
func (e *Editor) ExchangeFiles(ch *Change, source, after *site.Site) error {
	ch.skipComparison(after.Domain)
	if after.Suspended || !sitecheck.Publishes(e.Root, source, after) {
		return nil
	}
	return fault.Hint(publishingError(source, after),
		"set the application first: iwx-site program set %[1]s %[2]s --web -- COMMAND\n"+
			"or keep the site offline until you have checked its files: iwx-site suspend %[1]s", after.Domain, source.WebApplication().Name)
}

// skipComparison keeps Commit from comparing the answers of a site, because that is done elsewhere.
func (ch *Change) skipComparison(domain string) {
	if ch.exchanged == nil {
		ch.exchanged = map[string]bool{}
	}
	ch.exchanged[domain] = true
}

// edits returns the existing sites of a change that keep their files. before has the sites before the change, by domain.
func (ch *Change) edits(before map[string]*state.SiteRow) (list []answers.Edit) {
	for i := range ch.Specs {
		after := &ch.Specs[i]
		row := before[after.Domain]
		if row != nil && !after.Deleted && !ch.exchanged[after.Domain] {
			list = append(list, answers.Edit{Before: &row.Spec, After: after})
		}
	}
	return list
}

// checkSourceStaysPrivate fails if the web server would serve the files of a web application that is removed.
func (e *Editor) checkSourceStaysPrivate(ch *Change, before map[string]*state.SiteRow) error {
	var wrong fault.List
	for _, edit := range ch.edits(before) {
		if ch.Publish {
			continue
		}
		if edit.Before.IsParked() && !edit.After.IsParked() {
			wrong.Add(e.checkResumedSource(edit))
		}
		if !sitecheck.Publishes(e.Root, &edit.Before.Site, &edit.After.Site) {
			continue
		}
		wrong.Add(fault.Hint(publishingError(&edit.Before.Site, &edit.After.Site),
			"to take it offline: iwx-site program stop %[1]s %[2]s\n"+
				"to serve that directory anyway: iwx-site program delete %[1]s %[2]s --publish",
			edit.After.Domain, edit.Before.WebApplication().Name))
	}
	return wrong.Join()
}

// checkResumedSource fails if a site that comes back online would serve the files of the web application that it had last.
func (e *Editor) checkResumedSource(edit answers.Edit) error {
	last := answers.AsLastServed(e.Server, edit.Before)
	if !sitecheck.Publishes(e.Root, &last.Site, &edit.After.Site) {
		return nil
	}
	return fault.Hint(publishingError(&last.Site, &edit.After.Site),
		"set the application first: iwx-site program set %[1]s %[2]s --web -- COMMAND\n"+
			"to serve that directory anyway, repeat the command with --publish", edit.After.Domain, last.WebApplication().Name)
}

// InheritsSource reports whether a new site of a change would serve the files of a deleted site's web application.
func (e *Editor) InheritsSource(ch *Change, domain string) bool {
	former := ch.Predecessors[domain]
	return former != nil && sitecheck.Publishes(e.Root, &answers.AsLastServed(e.Server, former).Site, &ch.Spec(domain).Site)
}

// keepVirtualHosts gives the sites that stay with their users the virtual hosts that they have, whatever their templates
// say now.
func (ch *Change) keepVirtualHosts(before map[string]*state.SiteRow) {
	for _, edit := range ch.edits(before) {
		if edit.After.UID == edit.Before.UID {
			edit.After.VHost = edit.Before.VHost
		}
	}
}

func publishingError(before, after *site.Site) error {
	return fault.New(fault.Failed, "site %s: without %s, visitors could download its files in %s",
		after.Domain, before.WebApplication(), after.DocumentRoot())
}

// watchAnswers rehearses a change of settings, and fails if that shows it to open something. Operations that replace files
// have their own watch.
func (e *Editor) watchAnswers(ctx context.Context, ch *Change, before map[string]*state.SiteRow) (*answers.Watch, error) {
	if ch.Content != nil || ch.Restores || ch.Restart || ch.Routine {
		return nil, nil
	}
	edits := lists.Filter(ch.edits(before), func(edit answers.Edit) bool { return edit.Before.UID == edit.After.UID })
	shared, err := e.sharedFiles(ctx, ch, before)
	if err != nil {
		return nil, err
	}
	var imports []answers.Import
	for i := range ch.Specs {
		if former := ch.Predecessors[ch.Specs[i].Domain]; former != nil && !ch.Specs[i].Suspended {
			edits = append(edits, answers.Edit{Before: former, After: &ch.Specs[i]})
		}
		if front := ch.Taken[ch.Specs[i].Domain].Front; front != nil {
			imports = append(imports, answers.Import{Site: &ch.Specs[i], At: front.At, MayMove: front.MayMove})
		}
	}
	pages := answers.WatchEdits(ctx, e.Server, append(edits, shared...), imports)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return pages, e.refusal(ch, before, pages.Foreseen(), "nothing was changed")
}

// sharedFiles pairs each site that gets a new document root with the sites of its user that have served files in there.
// A renamed site is thereby paired with its former self. It fails if one of them is a web application whose files would
// be published.
func (e *Editor) sharedFiles(ctx context.Context, ch *Change, before map[string]*state.SiteRow) (list []answers.Edit, err error) {
	type neighbour struct {
		spec *site.Spec
		dir  string
	}
	neighbours := map[uint32][]neighbour{}
	for i := range ch.Specs {
		after := &ch.Specs[i]
		if after.Deleted || after.Redirect != "" || ch.NewHomes[after.Domain] || !getsNewFiles(before[after.Domain], after) {
			continue
		}
		dir := answers.ServedDirectory(e.Root, &after.Site)
		if _, known := neighbours[after.UID]; !known && dir != "" {
			rows, err := e.Store.SitesOfUser(ctx, after.UID)
			if err != nil {
				return nil, err
			}
			neighbours[after.UID] = nil
			for _, row := range lists.Filter(rows, func(row state.SiteRow) bool { return !row.Deleted }) {
				neighbours[after.UID] = append(neighbours[after.UID], neighbour{&row.Spec, answers.ServedDirectory(e.Root, &row.Site)})
			}
		}
		isServed := slices.ContainsFunc(neighbours[after.UID], func(other neighbour) bool {
			return other.dir != "" && other.spec.ServesFiles() && host.Within(dir, other.dir)
		})
		for _, other := range neighbours[after.UID] {
			isRenamed := before[after.Domain] == nil && other.spec.CreatedAt.Equal(after.CreatedAt)
			if other.spec.Domain == after.Domain || !answers.Overlap(dir, other.dir) || !isRenamed && !after.ServesFiles() {
				continue
			}
			if !ch.Publish && sitecheck.Publishes(e.Root, &other.spec.Site, &after.Site) {
				err := fault.New(fault.Failed, "site %s: visitors could download the files of %s of site %s",
					after.Domain, other.spec.WebApplication(), other.spec.Domain)
				return nil, fault.Hint(err, "choose another document root; if visitors are meant to get them, repeat the command with --publish")
			}
			list = append(list, answers.Edit{Before: other.spec, After: after, IsServed: isServed})
		}
	}
	return list, nil
}

// getsNewFiles reports whether a site begins to serve its document root. row is nil for a new domain.
func getsNewFiles(row *state.SiteRow, after *site.Spec) bool {
	if row == nil {
		return after.LastServed == nil // A suspended site that is renamed is compared when it is resumed.
	}
	return row.UID == after.UID && after.ServesFiles() && (!row.ServesFiles() || row.DocumentRoot() != after.DocumentRoot())
}

// rememberServed has each site that a change parks remember how it was served, and each other one forget that.
func (e *Editor) rememberServed(ch *Change, before map[string]*state.SiteRow) {
	for i := range ch.Specs {
		spec := &ch.Specs[i]
		if !spec.IsParked() {
			spec.LastServed = nil
			continue
		}
		former := ch.Predecessors[spec.Domain]
		if row := before[spec.Domain]; row != nil && row.UID == spec.UID {
			former = &row.Spec
		}
		if former == nil {
			continue
		}
		served := answers.AsLastServed(e.Server, former)
		if spec.Suspended || served.Redirect == "" { // A site that has only ever redirected has nothing to remember.
			spec.RememberServed(served)
		}
	}
}

// BrokenImport is the error of a change that was taken back because it broke the front pages of imported virtual hosts.
type BrokenImport struct{ Findings []answers.Finding }

func (b *BrokenImport) Error() string {
	return lists.Join(b.Findings, "; ", answers.Finding.String) + "; nothing was imported"
}

// refusal returns the error for a change that must not go ahead, which ends with outcome, or nil.
func (e *Editor) refusal(ch *Change, before map[string]*state.SiteRow, compared answers.Result, outcome string) error {
	if ch.Publish {
		return nil
	}
	if ch.Taken != nil && compared.Broken != nil {
		return fault.Hint(&BrokenImport{compared.Broken},
			"move what the site needs into its document root, or import it anyway and repair it afterwards: add --publish")
	}
	findings := slices.Concat(compared.Opened, compared.Unchecked)
	if len(findings) == 0 {
		return nil
	}
	var hints []string
	row := before[findings[0].Domain]
	if name := e.changedTemplate(row); name != "" {
		hints = append(hints, fmt.Sprintf("template %s has changed; put its rules back, or accept it: iwx-site template apply %[1]s --publish", name))
	}
	const publish = "if visitors are meant to get all of that, repeat the command with --publish"
	switch {
	case compared.Opened == nil:
		hints = append(hints, "check the web server: iwx-cluster-setup status", "to go ahead unchecked, repeat the command with --publish")
	case row == nil:
		hints = append(hints, "first move it out of the document root, or give that a rule which holds for every name", publish)
	default:
		hints = append(hints, "move it out of the document root, or deny it first: iwx-site edit "+row.Domain+" --close PATTERN", publish)
	}
	wrong := lists.Map(findings, func(f answers.Finding) error { return fault.New(fault.Failed, "%s", f) })
	last := fault.New(fault.Failed, "%s; %s", findings[len(findings)-1], outcome)
	wrong[len(wrong)-1] = fault.Hint(last, "%s", strings.Join(hints, "\n"))
	return errors.Join(wrong...)
}

// changedTemplate returns the name of a site's template if that no longer gives the site its present virtual host.
// Every edit applies the template, whatever else it is about. row may be nil.
func (e *Editor) changedTemplate(row *state.SiteRow) string {
	if row == nil || row.Suspended {
		return ""
	}
	text, err := render.VHost(e.Server, e.Web, &row.Site)
	if err != nil || text == row.VHost {
		return ""
	}
	return row.Template
}

// takeBack undoes a change that the manager has begun to serve, and returns refusal.
func (e *Editor) takeBack(ctx context.Context, refusal error) error {
	err := e.undo(ctx, refusal)
	if failed := answers.AwaitReload(context.WithoutCancel(ctx), e.Server); failed != nil {
		e.Warnf("the manager may still be serving the change: %s", fault.Message(failed))
	}
	return err
}
