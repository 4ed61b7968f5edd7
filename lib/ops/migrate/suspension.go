package migrate

import (
	"bufio"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/sys/human"
)

// This file works out whether a site will be online after a split.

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
	case s.OwnSettings().Suspended && !s.SuspendedForSplit:
		steps.Add("suspend", "site", s.Domain, "is suspended already, and stays so")
	case !s.AccountSuspended:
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

	buffer := bufio.NewReaderSize(nil, appurl.MaxFile)
	err = archive.WalkIn(tree.Dir, ".", func(in *os.Root, dir string, e fs.DirEntry) error {
		name := path.Join(dir, e.Name())
		skipped := m.export.skips(name)
		if skipped && e.IsDir() {
			return fs.SkipDir
		}
		if skipped || !e.Type().IsRegular() || ownership.IsRecord(name) {
			return m.ctx.Err()
		}
		err := readText(buffer, in, e.Name(), func(text []byte, whole bool) error {
			if _, clean := a.adaptIfEditable(name, text, whole); !clean {
				names = append(names, name)
			}
			return m.ctx.Err()
		})
		if errors.Is(err, fs.ErrNotExist) { // The site is still running.
			return nil
		}
		return err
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
