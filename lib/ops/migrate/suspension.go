package migrate

import (
	"bytes"
	"os"
	"path"
	"slices"
	"strings"

	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// This file works out whether a site will be online after a split.

// suspensionSteps says whether a site comes back online in the account of user. unadaptable is the result of
// findUnadaptable.
func suspensionSteps(s *site.Site, user string, unadaptable []string, selection *ownership.Selection) (steps plan.Steps) {
	missing := lists.Unique(lists.Map(slices.Concat(selection.Broken, selection.Missing), func(l ownership.Link) string { return l.Target }))
	if s.AccountSuspended {
		steps.Add("suspend", "user", user, "like account "+s.User+"; to lift that: iwx-account resume "+user)
	}
	switch {
	case len(unadaptable) > 0:
		steps.Add("suspend", "site", s.Domain, "stays offline until you correct the old account's database, login or directory in "+
			human.JoinAtMost(unadaptable, 10))
	case s.OwnSettings().Suspended && !s.SuspendedForSplit:
		steps.Add("suspend", "site", s.Domain, "is suspended already, and stays so")
	case s.AccountSuspended:
	case len(missing) > 0:
		steps.Add("resume", "site", s.Domain, "may not work without "+human.JoinAtMost(missing, 10))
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
