package backup

import (
	"errors"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/database/sqlitecopy"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/sqlitefile"
)

// applications stands in snapshot.Lacks for the files on the shares that belong to no site.
const applications = "applications"

// sqliteRun finds and copies the SQLite databases for a snapshot.
type sqliteRun struct {
	*snapshotRun
	root     string                  // --root, or ""
	sitesIn  map[string][]*site.Site // by the real path of their directory
	reported map[string]int          // the number of problems of each domain
	warnings int
}

// copySQLite copies the SQLite databases that the snapshot is going to have, and records which copies it lacks.
func (r *snapshotRun) copySQLite(leftOut func(path string) bool) error {
	run := &sqliteRun{snapshotRun: r, sitesIn: map[string][]*site.Site{}, reported: map[string]int{}}
	run.root = strings.TrimSuffix(filepath.Join("/", r.Root), "/")
	for _, s := range r.sites {
		dir := s.Dir
		if len(r.Config.Backup.Follow) > 0 {
			dir = realPath(r.Server, dir)
		}
		run.sitesIn[dir] = append(run.sitesIn[dir], s)
	}
	list, err := run.find(leftOut)
	if err != nil {
		return err
	}
	if err := snapshot.CopySQLite(r.ctx, r.Root, list); err != nil {
		if r.ctx.Err() == nil {
			r.warn("SQLite databases are stored as plain files: " + fault.Message(err))
			r.lacks.Add(snapshot.Everybody, "consistent copies of SQLite databases")
		}
		return r.ctx.Err()
	}
	for _, d := range list {
		if d.Problem != nil {
			run.report(d)
		}
	}
	return nil
}

func (r *sqliteRun) find(leftOut func(path string) bool) (list []*snapshot.SQLiteDatabase, err error) {
	skip := func(name string) bool { // Nothing uses the files that earlier restores have left.
		dir, base := path.Split(strings.TrimPrefix(name, r.root))
		return leftOut(name) || r.sitesIn[strings.TrimSuffix(dir, "/")] != nil && isKept(base)
	}
	seen := map[string]bool{} // backup.follow may name a directory and one below it.
	for _, top := range slices.Concat(r.Config.Storage.Paths(), r.Config.Backup.Follow) {
		found, err := sqlitefile.Find(r.ctx, r.root+top, skip)
		if err != nil {
			return nil, err
		}
		for _, d := range found.Databases {
			if d.Path = strings.TrimPrefix(d.Path, r.root); seen[d.Path] {
				continue
			}
			seen[d.Path] = true
			shared, err := snapshot.SQLiteIsShared(r.ctx, r.Server, d.Path, r.sitesOf(d.Path))
			if err != nil {
				return nil, err
			}
			list = append(list, &snapshot.SQLiteDatabase{Database: d, Shared: shared})
		}
		for _, link := range found.Links {
			r.checkLink(strings.TrimPrefix(link, r.root))
		}
	}
	return list, nil
}

// sitesOf returns the sites whose directory has a path.
func (r *sqliteRun) sitesOf(name string) []*site.Site {
	for ; name != "/"; name = path.Dir(name) {
		if list := r.sitesIn[name]; list != nil {
			return list
		}
	}
	return nil
}

// domainsOf returns the keys in snapshot.Lacks for a path.
func (r *sqliteRun) domainsOf(name string) []string {
	if list := r.sitesOf(name); list != nil {
		return site.Domains(list)
	}
	return []string{applications}
}

// checkLink reports a link in the place of a database if it leads out of the snapshot. Its target is never read.
func (r *sqliteRun) checkLink(link string) {
	target, what := realPath(r.Server, link), "the files behind "+link
	info, err := os.Stat(r.root + link)
	if err != nil || !info.Mode().IsRegular() || isStored(r.Server, target) || host.Within(target, "/usr") {
		return
	}
	for _, domain := range r.domainsOf(link) {
		if strings.Contains(r.lacks[domain], what) { // findLinks has reported it.
			return
		}
	}
	if r.lack(link, what) {
		r.warn("the snapshot is missing " + what + ", which is a symbolic link to " + target)
		r.Hint("move the database to the place of the link, or remove the link")
	}
}

// lack records that the snapshot lacks something at a path, and reports whether there is still room for a warning.
func (r *sqliteRun) lack(name, what string) bool {
	const mostForDomain, mostWarnings = 3, 5
	for _, domain := range r.domainsOf(name) {
		if r.reported[domain]++; r.reported[domain] > mostForDomain {
			r.lacks.Add(domain, "further SQLite databases")
		} else {
			r.lacks.Add(domain, what)
		}
	}
	r.warnings++
	return r.warnings <= mostWarnings
}

// report says why a database has no intact copy.
func (r *sqliteRun) report(d *snapshot.SQLiteDatabase) {
	if errors.Is(d.Problem, sqlitecopy.ErrGone) {
		return
	}
	name := fault.Shorten(d.Path, 300)
	what, text := "a consistent copy of "+name, "SQLite database "+name+" is stored as plain files, which may be inconsistent: "
	if d.HasCopy {
		what, text = "an intact copy of "+name, "SQLite database "+name+" is stored as it is: "
	}
	if !r.lack(d.Path, what) {
		return
	}
	text += fault.Message(d.Problem)
	switch {
	case errors.Is(d.Problem, sqlitecopy.ErrShared): // The status has a condition of its own for WAL mode.
		r.Warnf("%s", text)
		r.Hint("to get a consistent copy, turn WAL mode off; see iwx-backup(7)")
	case errors.Is(d.Problem, sqlitecopy.ErrNoRoom):
		r.warn(text)
		r.Hint("free up some space: df " + snapshot.Inventory)
	default:
		r.warn(text)
		r.Hint("see SQLite in iwx-backup(7)")
	}
}
