// Package ownership works out which of a user's files and databases belong to which of its sites. Export, clone and
// rollback all act on this answer, and iwx-accounts(7) describes its rules.
//
// Each site claims paths and databases. The strongest claim wins, equal claims mean that the sites share the thing,
// and what nobody claims is unassigned. Former sites make claims too, so that their files do not pass to a site that
// surrounds them, but they yield to an equal claim of a present site. All paths are relative to the user's directory.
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

// formerMark precedes the domain of a former site in claims, since a present site may have that domain by now.
const formerMark = "former "

func isFormer(domain string) bool { return strings.HasPrefix(domain, formerMark) }

// isFormer reports whether only former sites have made the claim.
func (c claim) isFormer() bool { return c.domains != nil && isFormer(c.domains[0]) }

type claims map[string]claim

func (c claims) add(name, domain string, strength int) {
	old := c[name]
	switch {
	case strength < old.strength:
	case strength > old.strength, old.isFormer() && !isFormer(domain):
		c[name] = claim{strength, []string{domain}}
	case old.isFormer() == isFormer(domain):
		c.join(name, domain)
	}
}

// join adds a site to the claim on something, however strong that is.
func (c claims) join(name, domain string) {
	old := c[name]
	c[name] = claim{max(used, old.strength), lists.AppendNew(slices.Clip(old.domains), domain)}
}

// A Relation says whose something is, from the point of view of one site.
type Relation int

// The relations.
const (
	Unassigned Relation = iota // no site is known to use it
	Own
	Shared
	Foreign // only other sites use it
	Former  // only sites that have left the account or were deleted have used it
)

func (c claim) relation(s *site.Site) Relation {
	switch {
	case c.domains == nil:
		return Unassigned
	case c.isFormer() && !isFormer(s.Domain):
		return Former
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
	mentions         map[string]string // a file of the leaving site that names a path, by that path
	uses             map[Use]bool
}

func newMap(sites []*site.Site) *Map {
	return &Map{
		paths: claims{}, databases: claims{}, all: site.AllDatabases(sites),
		links: map[string]string{}, mentions: map[string]string{}, uses: map[Use]bool{},
	}
}

// Find examines the files of all sites of one user, on the server whose --root is root. If there is more than one
// site, it reads their programs and settings. former lists earlier sites whose files may still be there.
//
// snapshot is "", or a restored copy of the user's directory. The first site is then judged by that copy alone,
// because an intruder may have changed its live files.
func Find(ctx context.Context, root string, sites []*site.Site, snapshot string, former ...*site.Site) (*Map, error) {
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
	return m.examine(ctx, views, former, len(sites)+len(former) == 1)
}

// FindForNewOwner is Find for a first site that is about to leave its account. Weak evidence is not enough for that
// site: it gets nothing merely because it is the only one, or because a symbolic link leads there, and none of the user's
// personal files.
func FindForNewOwner(ctx context.Context, root string, sites []*site.Site, former ...*site.Site) (*Map, error) {
	return FindRecorded(ctx, root, sites, Live(root, sites[0]).Dir, sites[0], former...)
}

// FindRecorded is Find for a copy of the user's directory. It ignores the live files, and gives a site only what it
// claims, even if it is its user's only one. leaving is nil, or the site to judge as FindForNewOwner does.
func FindRecorded(ctx context.Context, root string, sites []*site.Site, dir string, leaving *site.Site, former ...*site.Site) (*Map, error) {
	m := newMap(sites)
	var views []*view
	for _, s := range sites {
		views = append(views, &view{Map: m, Tree: Tree{s, root, dir}, leaving: s == leaving})
	}
	return m.examine(ctx, views, former, false)
}

// examine fills the map with the claims of the views, and with those of former sites on the tree of the first view.
// alone gives everything to the only site.
func (m *Map) examine(ctx context.Context, views []*view, former []*site.Site, alone bool) (*Map, error) {
	first := views[0]
	for _, s := range former {
		marked := *s
		marked.Domain = formerMark + s.Domain
		views = append(views, &view{Map: m, Tree: Tree{&marked, first.Root, first.Dir}, leaving: true})
	}
	for _, v := range views {
		v.claimConfigured(alone)
	}
	if !alone {
		for _, v := range views {
			v.claimApplication()
		}
		maps.DeleteFunc(m.paths, func(name string, c claim) bool { return c.isFormer() && !first.Has(name) })
		settled := &Map{paths: maps.Clone(m.paths)} // so that the order of the sites does not matter
		for _, v := range views {
			if err := v.search(ctx, settled); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
			v.claimOutput()
		}
	}
	m.claimOwnDatabases(views)
	for _, of := range m.all {
		for _, name := range database.LoginFiles(of) {
			if first.leaving && first.isUsersOwn(name) {
				continue
			}
			if m.logins = append(m.logins, name); m.databases[of.Name].domains != nil {
				m.paths[name] = m.databases[of.Name]
			}
		}
	}
	for _, top := range []string{site.HomeName, site.RootName, site.SitesName} {
		m.findUnassigned(Live(first.Root, first.Site), top)
		m.findUnassigned(first.Tree, top)
	}
	m.unassigned = lists.Unique(m.unassigned)
	return m, nil
}

// claimOwnDatabases gives each site the database that was created for it, whatever the search has found. A present site
// that names the database of a former one only shares it. The views of former sites have to come last.
func (m *Map) claimOwnDatabases(views []*view) {
	claimed := map[string]bool{"": true}
	for _, v := range views {
		name, domain := v.Site.Database, v.Site.Domain
		switch {
		case claimed[name]:
		case isFormer(domain):
			m.databases.join(name, domain)
		default:
			m.databases.add(name, domain, max(used, m.databases[name].strength))
		}
		claimed[name] = true
	}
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

// isOfOthers reports whether a path belongs to other sites than s, present or former.
func (m *Map) isOfOthers(s *site.Site, name string) bool {
	relation := m.Of(s, name)
	return relation == Foreign || relation == Former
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

// NeededBy returns the domains of those sites that use a database, other than the site that it was created with. No
// deletion drops a database as long as such a site remains.
func (m *Map) NeededBy(database string, sites []*site.Site) (domains []string) {
	for _, s := range sites {
		if s.Database != database && slices.Contains(m.databases[database].domains, s.Domain) {
			domains = append(domains, s.Domain)
		}
	}
	return domains
}

// LeftBy returns the databases and the outermost paths that only a former site has used.
func (m *Map) LeftBy(domain string) (databases, paths []string) {
	isLeft := func(c claim) bool { return c.isFormer() && slices.Contains(c.domains, formerMark+domain) }
	databases = lists.Filter(database.Names(m.all), func(name string) bool { return isLeft(m.databases[name]) })
	paths = lists.Filter(m.Paths(&site.Site{}, Former), func(name string) bool { return isLeft(m.paths[name]) })
	return databases, paths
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
