package migrate

import (
	"path"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/archive/reconcile"
	"iwx/lib/ops/sites/answers"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// This file keeps files as closed as they were at their source, whose rules need not travel with them.

// checkSourceRules fails if the existing site that a clone replaces would serve something that the source denies.
func (r *run) checkSourceRules() error {
	target := r.replacedSite
	staged := ownership.Tree{Site: r.original, Root: r.server.Root, Dir: r.staged(archive.FilesDir)}
	docroot, _ := staged.Resolve(r.original.RelativeRoot())
	if docroot == "" {
		return nil
	}
	successor := *target
	successor.Docroot = r.original.Docroot // It takes over the layout of the files.
	source := answers.WatchSource(r.ctx, r.server, r.original, target.Domain)
	opened, _ := source.ForecastFor(r.ctx, &successor, answers.Files{Dir: path.Join(staged.Dir, docroot)}) // compareWithSource asks again.
	if len(opened) == 0 {
		return nil
	}
	why := lists.Join(opened, "; ", func(f answers.Finding) string { return f.Text })
	return fault.Hint(fault.New(fault.Failed, "site %s: %s, so nothing is replaced", target.Domain, why),
		"deny it there too: %s\nif visitors are meant to get it, repeat the command with --publish", closingCommand(r.original, target))
}

// closingCommand returns the command that gives the target the closed patterns of the source.
func closingCommand(source, target *site.Site) string {
	var flags []string
	for _, pattern := range source.Closed {
		if !slices.Contains(target.Closed, pattern) && !site.IsNestedPattern(pattern) {
			flags = append(flags, "--close "+queue.Quote(pattern))
		}
	}
	if flags == nil {
		flags = []string{"--close PATTERN"}
	}
	return "iwx-site edit " + target.Domain + " " + strings.Join(flags, " ")
}

// compareWithSource suspends the sites that serve something which their source denied. For an account from cPanel, those
// are the rules in the .htaccess files above a document root.
func (r *run) compareWithSource() error {
	var compared answers.Result
	var repair string
	switch {
	case r.op == reconcile.Import && strings.HasPrefix(r.ID, "cpanel-"):
		compared = answers.WatchRulesAbove(r.ctx, r.server, r.planned.Sites).Foreseen()
		repair = "a .htaccess above its document root denied that; copy those rules to the one in its document root"
	case r.replacedSite != nil && !r.moving:
		compared = answers.WatchSource(r.ctx, r.server, r.original, r.replacedSite.Domain).Compare(r.ctx)
		repair = "deny it there too: " + closingCommand(r.original, r.replacedSite)
	}
	if r.Publish {
		compared.Warn(r.server, "")
		return nil
	}
	opened := compared.Opened
	compared.Opened = nil
	compared.Warn(r.server, "")
	if r.op == reconcile.Import {
		opened = cascade.CloseSingleFiles(r.ctx, r.server, opened)
	}
	return cascade.SuspendOpened(r.ctx, r.server, opened, repair)
}
