package sites

import (
	"context"

	"iwx/lib/ops/sites/answers"
	"iwx/lib/ops/sites/sitecheck"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Package answers finds out what a change opens, by asking the web server. The source of a web application is the exception:
// nothing says which of its files are private, so a change that would publish its directory is refused beforehand.

// ExchangeFiles declares that a change gives a site the files of source, which describes it as it was in an archive or a
// snapshot. The caller then compares the site's answers around the whole operation. It fails if a web application has kept the
// new files private, and the site would serve them.
func (e *Editor) ExchangeFiles(ch *Change, source, after *site.Site) error {
	if ch.exchanged == nil {
		ch.exchanged = map[string]bool{}
	}
	ch.exchanged[after.Domain] = true
	if after.Suspended || !sitecheck.Publishes(e.Root, source, after) {
		return nil
	}
	return fault.Hint(publishingError(source, after),
		"set the application first: iwx-site program set %[1]s %[2]s --web -- COMMAND\n"+
			"or keep the site offline until you have checked its files: iwx-site suspend %[1]s", after.Domain, source.WebApplication().Name)
}

// edits returns the existing sites of a change that keep their files. before has the sites before the change, by domain.
func (ch *Change) edits(before map[string]*state.SiteRow) (list []answers.Edit) {
	for i := range ch.Specs {
		after := &ch.Specs[i]
		row := before[after.Domain]
		if row != nil && !after.Deleted && !ch.exchanged[after.Domain] {
			list = append(list, answers.Edit{Before: &row.Site, After: &after.Site})
		}
	}
	return list
}

// checkSourceStaysPrivate fails if the web server would serve the files of a web application that is removed.
func (e *Editor) checkSourceStaysPrivate(ch *Change, before map[string]*state.SiteRow) error {
	var wrong fault.List
	for _, edit := range ch.edits(before) {
		if ch.Publish || !sitecheck.Publishes(e.Root, edit.Before, edit.After) {
			continue
		}
		wrong.Add(fault.Hint(publishingError(edit.Before, edit.After),
			"to take it offline: iwx-site program stop %[1]s %[2]s\n"+
				"to serve that directory anyway: iwx-site program delete %[1]s %[2]s --publish",
			edit.After.Domain, edit.Before.WebApplication().Name))
	}
	return wrong.Join()
}

func publishingError(before, after *site.Site) error {
	return fault.New(fault.Failed, "site %s: without %s, visitors could download its files in %s",
		after.Domain, before.WebApplication(), after.DocumentRoot())
}

// watchAnswers asks the web server before a change of settings. Imports, restores and splits have their own watch.
func (e *Editor) watchAnswers(ctx context.Context, ch *Change, before map[string]*state.SiteRow) *answers.Watch {
	if ch.Content != nil || ch.Restores {
		return nil
	}
	edits := lists.Filter(ch.edits(before), func(edit answers.Edit) bool { return edit.Before.UID == edit.After.UID })
	return answers.WatchEdits(ctx, e.Server, edits)
}

// takeBack undoes a change that has opened something on the manager, and returns the error that says so.
func (e *Editor) takeBack(ctx context.Context, opened []answers.Finding) error {
	var wrong fault.List
	for _, finding := range opened {
		wrong.Add(fault.Hint(fault.New(fault.Failed, "%s; the change was taken back", finding),
			"move the file out of the document root, or deny it first: iwx-site edit %s --close PATTERN\n"+
				"if visitors are meant to get it, repeat the command with --publish", finding.Domain))
	}
	err := e.undo(ctx, wrong.Join())
	if failed := answers.AwaitReload(context.WithoutCancel(ctx), e.Server); failed != nil {
		e.Warnf("the manager may still be serving the change: %s", fault.Message(failed))
	}
	return err
}
