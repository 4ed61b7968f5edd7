// Package ownership works out which of a user's files and databases belong to which of its sites. Export, clone and
// rollback all act on this answer, and iwx-accounts(7) describes its rules.
//
// Each site claims paths and databases. The strongest claim wins, equal claims mean that the sites share the thing,
// and what nobody claims is unassigned. All paths are relative to the user's directory.
package ownership

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/site"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// The strengths of claims.
const (
	used         = iota + 1 // the site's files refer to it, or suggest it
	conventional            // the names of the directories imply it
	configured              // the site's settings name it
)

type claim struct {
	strength int
	domains  []string
}

type claims map[string]claim

func (c claims) add(name, domain string, strength int) {
	switch old := c[name]; {
	case strength > old.strength:
		c[name] = claim{strength, []string{domain}}
	case strength == old.strength && !slices.Contains(old.domains, domain):
		c[name] = claim{strength, append(slices.Clip(old.domains), domain)}
	}
}

// A Relation says whose something is, from the point of view of one site.
type Relation int

// The relations.
const (
	Unassigned Relation = iota // no site is known to use it
	Own
	Shared
	Foreign // only other sites use it
)

func (c claim) relation(s *site.Site) Relation {
	switch {
	case c.domains == nil:
		return Unassigned
	case !slices.Contains(c.domains, s.Domain):
		return Foreign
	case len(c.domains) > 1:
		return Shared
	}
	return Own
}

// Map has the owners of one user's files and databases.
type Map struct {
	paths, databases claims
	all              []*site.Database
	logins           []string // the files that iwx writes for them
	unassigned       []string
	links            map[string]string // the targets of the symbolic links that made no claim
}

func newMap(sites []*site.Site) *Map {
	return &Map{paths: claims{}, databases: claims{}, all: site.AllDatabases(sites), links: map[string]string{}}
}

// Find examines the files of all sites of one user, on the server whose --root is root. If there is more than one
// site, it reads their programs and settings.
//
// snapshot is "", or a restored copy of the user's directory. The first site is then judged by that copy alone,
// because an intruder may have changed its live files.
func Find(ctx context.Context, root string, sites []*site.Site, snapshot string) (*Map, error) {
	return find(ctx, root, sites, snapshot, false)
}

// FindForNewOwner is Find for a first site that is about to leave its account. Weak evidence is not enough for that
// site: it gets nothing merely because a symbolic link leads there, and none of the user's personal files.
func FindForNewOwner(ctx context.Context, root string, sites []*site.Site) (*Map, error) {
	return find(ctx, root, sites, "", true)
}

func find(ctx context.Context, root string, sites []*site.Site, snapshot string, leaving bool) (*Map, error) {
	m := newMap(sites)
	var views []*view
	for i, s := range sites {
		if snapshot != "" {
			views = append(views, &view{Map: m, Tree: Tree{s, root, snapshot}})
		}
		if snapshot == "" || i > 0 {
			views = append(views, &view{Map: m, Tree: Live(root, s)})
		}
	}
	views[0].leaving = leaving
	return m.examine(ctx, root, sites, views, len(sites) == 1)
}

// FindRecorded is Find for sites as a snapshot describes them, with its copy of their user's directory. It ignores the
// live files, and gives a site only what it claims, even if it was its user's only one. The sites for which left is true
// have left the account since, and are judged as by FindForNewOwner.
func FindRecorded(ctx context.Context, root string, sites []*site.Site, snapshot string, left func(*site.Site) bool) (*Map, error) {
	m := newMap(sites)
	var views []*view
	for _, s := range sites {
		views = append(views, &view{Map: m, Tree: Tree{s, root, snapshot}, leaving: left(s)})
	}
	return m.examine(ctx, root, sites, views, false)
}

// examine fills the map with the claims of the views. alone gives everything to the only site.
func (m *Map) examine(ctx context.Context, root string, sites []*site.Site, views []*view, alone bool) (*Map, error) {
	for _, v := range views {
		v.claimConfigured(alone)
	}
	if !alone {
		for _, v := range views {
			v.claimApplication()
		}
		settled := &Map{paths: maps.Clone(m.paths)} // so that the order of the sites does not matter
		for _, v := range views {
			if err := v.search(ctx, settled); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
			v.claimOutput()
		}
	}
	for _, s := range sites {
		if s.Database != "" {
			m.databases.add(s.Database, s.Domain, max(used, m.databases[s.Database].strength))
		}
	}
	for _, of := range m.all {
		for _, name := range database.LoginFiles(of) {
			if views[0].leaving && views[0].isUsersOwn(name) {
				continue
			}
			if m.logins = append(m.logins, name); m.databases[of.Name].domains != nil {
				m.paths[name] = m.databases[of.Name]
			}
		}
	}
	for _, top := range []string{site.HomeName, site.RootName, site.SitesName} {
		m.findUnassigned(Live(root, sites[0]), top)
		m.findUnassigned(views[0].Tree, top)
	}
	m.unassigned = lists.Unique(m.unassigned)
	return m, nil
}

// findUnassigned records the outermost paths at or below name that have nothing to do with any site.
func (m *Map) findUnassigned(t Tree, name string) {
	switch at, _ := m.Owners(name); {
	case at != "" || slices.Contains(m.logins, name):
	case path.Dir(name) == "." || t.IsDir(name) && m.Below(name) != nil:
		entries, _ := os.ReadDir(filepath.Join(t.Dir, name)) // it may be missing
		for _, e := range entries {
			entry := path.Join(name, e.Name())
			if e.Type() == fs.ModeSymlink { // a shortcut such as home/public_html holds no data
				m.links[entry], _ = t.Resolve(entry)
			} else {
				m.findUnassigned(t, entry)
			}
		}
	default:
		m.unassigned = append(m.unassigned, name)
	}
}

// Within reports whether a path is dir or lies below it.
func Within(name, dir string) bool { return dir == "." || host.Within("/"+name, "/"+dir) }

// Owners returns the closest claimed path at or above name, and the domains of its sites; "" if there is none.
func (m *Map) Owners(name string) (at string, domains []string) {
	for ; m.paths[name].domains == nil; name = path.Dir(name) {
		if name == "." {
			return "", nil
		}
	}
	return name, m.paths[name].domains
}

// Of returns whose a path is.
func (m *Map) Of(s *site.Site, name string) Relation {
	at, _ := m.Owners(name)
	return m.paths[at].relation(s)
}

// Below returns the claimed paths below a directory, sorted.
func (m *Map) Below(dir string) (list []string) {
	for name := range m.paths {
		if name != dir && Within(name, dir) {
			list = append(list, name)
		}
	}
	slices.Sort(list)
	return list
}

// Paths returns the outermost paths that have a relation to a site, sorted. It omits the login files of databases.
func (m *Map) Paths(s *site.Site, r Relation) []string {
	if r == Unassigned {
		return m.unassigned
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.paths)), func(name string) bool {
		return m.Of(s, name) != r || name != "." && m.Of(s, path.Dir(name)) == r || slices.Contains(m.logins, name)
	})
}

// Databases returns the databases that have one of these relations to a site.
func (m *Map) Databases(s *site.Site, r ...Relation) []*site.Database {
	return slices.DeleteFunc(slices.Clone(m.all), func(of *site.Database) bool {
		return !slices.Contains(r, m.databases[of.Name].relation(s))
	})
}

// List returns the databases and paths that have a relation to a site, for people to read.
func (m *Map) List(s *site.Site, r Relation) (list []string) {
	for _, of := range m.Databases(s, r) {
		list = append(list, "database "+of.Name)
	}
	return append(list, m.Paths(s, r)...)
}

// IsContent reports whether a path in the user's directory is the customer's, unlike dumps, sessions and the results of
// restores.
func IsContent(name string) bool {
	top, _, _ := strings.Cut(name, "/")
	return top == site.HomeName || top == site.RootName || top == site.SitesName
}
