package backup

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// scope is what a rollback covers. Its paths are relative to the user's directory.
type scope struct {
	paths     []string // the outermost ones that it covers
	covers    func(name string) bool
	borders   []string // further paths for which covers may differ from the directory above
	databases []*site.Database
}

// swap is the way to exchange the files in a scope with those of a snapshot.
type swap struct {
	scope
	staged, live ownership.Tree
	modes        map[string]fs.FileMode // of the directories that stay in place because they contain another site
}

// prepare returns the paths to exchange at or below name. It deletes the other staged files, so that after the
// exchange the stage has only the previous files. It does not change the live ones.
func (w *swap) prepare(name string, inLive bool) (names []string, err error) {
	staged, covered := path.Join(w.staged.Dir, name), w.includes(name)
	mixed := name == "." || slices.ContainsFunc(slices.Concat(w.paths, w.borders), func(border string) bool {
		return ownership.Within(border, name) && w.covers(border) != covered && (!covered || w.live.Has(border) || w.staged.Has(border))
	})
	needed := name == site.HomeName || name == site.PHPName || name == site.SitesName // an old snapshot may lack these
	switch {
	case name == site.LiveMark:
		return nil, os.RemoveAll(staged)
	case isKept(name) && w.paths[0] == ".", !covered && (!mixed || !w.staged.IsDir(name)), needed && !w.staged.Has(name):
		return nil, os.RemoveAll(staged)
	case !mixed:
		return []string{name}, nil
	case !w.staged.Has(name):
		err = os.Mkdir(staged, 0o700)
	case !w.staged.IsDir(name), !covered && inLive && w.live.Has(name) && !w.live.IsDir(name):
		return nil, fault.Hint(fault.New(fault.Failed, "nothing was replaced: %s has changed between a directory and a link or file, and this rollback covers only part of it", path.Join(w.live.Dir, name)),
			"to roll back all sites of user %s: iwx-backup restore %s --account --replace", w.live.Site.User, w.live.Site.Domain)
	case covered:
		if info, err := os.Lstat(staged); err == nil {
			w.modes[name] = info.Mode()
		}
	}
	entries, readErr := site.FileNames(staged)
	if inLive = inLive && w.live.IsDir(name); inLive {
		more, liveErr := site.FileNames(path.Join(w.live.Dir, name))
		entries, err = append(entries, more...), errors.Join(err, liveErr)
	}
	if err := errors.Join(err, readErr); err != nil {
		return nil, err
	}
	for _, entry := range lists.Unique(entries) {
		below, err := w.prepare(path.Join(name, entry), inLive)
		if names = append(names, below...); err != nil {
			return nil, err
		}
	}
	if !inLive {
		names = []string{name}
	}
	return names, nil
}

// restoreModes gives the directories that were not exchanged the modes that they have in the snapshot.
func (w *swap) restoreModes() error {
	for name, mode := range w.modes {
		dir, err := account.OpenContent(path.Join(w.live.Dir, name))
		if err == nil {
			err = errors.Join(dir.Chmod(mode), dir.Close())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isKept reports whether a path is a dump or the result of an earlier restore, which a rollback leaves in place.
func isKept(name string) bool {
	isDump, _ := path.Match(strings.TrimSuffix(sqldump.DumpName, ".sql")+"*.sql", name)
	return isDump || path.Dir(name) == "." && (strings.HasPrefix(name, recoveredPrefix) || strings.HasPrefix(name, replacedPrefix))
}

// noteLeft says what the rollback of a site leaves alone, and how to roll that back to the same snapshot.
func (r *Recovery) noteLeft(s *site.Site, owners *ownership.Map, found snapshot.Copy) {
	const most = 10
	command := "iwx-backup restore " + s.Domain + " --at " + queue.Quote(timeText(found.Time))
	if r.User != "" {
		command += " --user " + r.User
	}
	if r.DryRun {
		command += " --dry-run"
	}
	databases := database.Names(owners.Databases(s, ownership.Shared, ownership.Unassigned))
	if databases != nil {
		r.Warnf("the other sites of user %s may use these databases, so they are unchanged: %s", s.User, human.JoinAtMost(databases, most))
		r.Hint("to roll one back: " + command + " --database-name " + databases[0] + " --replace")
	}
	paths := slices.Concat(owners.Paths(s, ownership.Shared), owners.Paths(s, ownership.Unassigned))
	if len(paths) > 0 {
		r.Warnf("the other sites of user %s may use these files, so they are unchanged: %s", s.User, human.JoinAtMost(paths, most))
	}
	if len(databases)+len(paths) > 0 {
		r.Hint("to roll back everything, including the other sites: " + command + " --account --replace")
	}
}
