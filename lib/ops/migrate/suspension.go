package migrate

import (
	"bytes"
	"os"
	"path"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/ops/sites/lifecycle"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// This file works out whether a site will work after a split.

// staysSuspended reports whether the administrator has suspended a site, so that a split does not bring it back online.
func staysSuspended(s *site.Site) bool { return s.OwnSettings().Suspended && !s.SuspendedForSplit }

// checkKeepsWorking fails if the split would break the site or its jobs, unless the site stays suspended anyway.
// unadaptable is the result of findUnadaptable.
func (m *Split) checkKeepsWorking(unadaptable []string) error {
	s := m.site
	if staysSuspended(s) {
		return nil
	}
	refuse := func(reason, step string) error {
		return fault.Hint(fault.New(fault.Failed, "site %s would stop working: %s", s.Domain, reason),
			"%s\nor suspend the site first, and resume it once it works in the new account: iwx-site suspend %s", step, s.Domain)
	}
	if reasons, flags := leftBehind(m.selection); len(reasons) > 0 {
		return refuse("these are not copied: "+human.JoinAtMost(reasons, 20), "to copy them, add "+strings.Join(flags, " "))
	}
	if len(unadaptable) > 0 {
		return refuse("iwx cannot replace the old account's database, login or directory in "+human.JoinAtMost(unadaptable, 10),
			"delete those that the site does not need, and have the others load their login from home/database*.php")
	}
	if jobs := lifecycle.JobsNaming(s.Crontab, wordsFor(s, m.selection)); len(jobs) > 0 {
		return refuse("these jobs stay with account "+s.User+", and would act on its old files or databases: "+human.JoinAtMost(jobs, 10),
			"move them from the shared crontab to the site's own: iwx-site cron set --own "+s.Domain+" FILE")
	}
	return nil
}

// checkDependencies fails if the split would break a view or a stored program that reaches into another database,
// unless the site stays suspended anyway.
func (m *Split) checkDependencies() error {
	s := m.site
	if staysSuspended(s) {
		return nil
	}
	all := site.AllDatabases(append([]*site.Site{s}, m.others...))
	dependencies, err := database.Dependencies(m.ctx, m.server, database.Names(all))
	if err != nil {
		return err
	}
	broken := brokenDependencies(m.selection, dependencies)
	if len(broken) == 0 {
		return nil
	}
	err = fault.New(fault.Failed, "these would stop working once site %s has its own copies of its databases: %s",
		s.Domain, human.JoinAtMost(broken, 10))
	return fault.Hint(err, "drop them, or change them to use only their own database\n"+
		"or suspend the site first, and correct them after the split: iwx-site suspend %s", s.Domain)
}

// brokenDependencies describes the dependencies that a split cuts: a copy cannot reach any other database by its old
// name, and the original of the site's own database is no longer updated.
func brokenDependencies(selection *ownership.Selection, dependencies []database.Dependency) (broken []string) {
	parts := map[string]ownership.Part{}
	for _, part := range selection.Databases {
		parts[part.Name] = part
	}
	for _, dependency := range dependencies {
		from, to := parts[dependency.Database], parts[dependency.Needs]
		if from.Taken || from.Relation != ownership.Former && to.Taken && to.Relation == ownership.Own {
			broken = append(broken, dependency.String())
		}
	}
	return broken
}

// leftBehind describes what a site uses and its selection lacks, and returns the flags that add it.
func leftBehind(selection *ownership.Selection) (reasons, flags []string) {
	add := func(flag, name, why string) {
		reasons = append(reasons, name+" ("+why+")")
		flags = lists.AppendNew(flags, flag+" "+queue.Quote(name))
	}
	for _, part := range selection.Databases {
		if part.Relation == ownership.Shared && !part.Taken {
			add("--with-database", part.Name, "a shared database")
		}
	}
	for _, part := range selection.Paths {
		if part.Relation == ownership.Shared && !part.Taken {
			add("--with-path", part.Name, "shared with other sites")
		}
	}
	for _, link := range selection.Broken {
		add("--with-path", link.Target, link.Name+" links to it")
	}
	for _, named := range selection.Missing {
		add("--with-path", named.Target, named.Name+" names it")
	}
	return reasons, flags
}

// suspensionSteps says whether a site comes back online in the account of user. unadaptable is the result of
// findUnadaptable.
func suspensionSteps(s *site.Site, user string, unadaptable []string) (steps plan.Steps) {
	if s.AccountSuspended {
		steps.Add("suspend", "user", user, "like account "+s.User+"; to lift that: iwx-account resume "+user)
	}
	switch {
	case len(unadaptable) > 0:
		steps.Add("suspend", "site", s.Domain, "stays offline until you correct the old account's database, login or directory in "+
			human.JoinAtMost(unadaptable, 10))
	case staysSuspended(s):
		steps.Add("suspend", "site", s.Domain, "is suspended already, and stays so")
	case s.AccountSuspended:
	default:
		steps.Add("resume", "site", s.Domain, "is offline only while it is copied")
	}
	return steps
}

// findUnadaptable returns the selected files and the programs for which adaptFiles will suspend the copy. It only reads
// the live files. newNames has the names of the databases' copies.
func (m *Split) findUnadaptable(newNames map[string]string) (names []string, err error) {
	defer m.server.AnnounceIfSlow("check the files of " + m.site.Domain)()
	l, err := m.export.logins()
	if err != nil {
		return nil, err
	}
	for old, name := range newNames {
		l.copies[old] = site.Database{Name: name, Password: site.NewDatabase(name).Password}
	}
	tree := ownership.Live(m.server.Root, m.site)
	a := &adapter{logins: l, original: m.site, paths: movesOf(tree, path.Join(m.server.Config.Homes(), m.User))}

	err = walk(m.ctx, tree.Dir, m.export.skips, nil, func(_ *os.Root, name string, text []byte, whole bool) error {
		adapted, clean := a.adapt(name, text)
		if !clean || !bytes.Equal(adapted, text) && !isEditable(text, whole) {
			names = append(names, name)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	slices.Sort(names)
	for _, p := range m.site.Programs {
		command := a.paths.apply([]byte(strings.Join(p.Command, "\x00")))
		if _, clean := a.replace(command); !clean {
			names = append(names, "the command of "+p.String())
		}
	}
	return slices.Compact(names), nil
}
