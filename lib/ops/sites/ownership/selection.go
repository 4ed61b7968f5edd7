package ownership

import (
	"maps"
	"path"
	"slices"

	"iwx/lib/database"
	"iwx/lib/site"
)

// A Choice adds to what a copy of a site gets. The zero value selects only what belongs to the site.
type Choice struct {
	Paths      []string // without symbolic links on the way
	Databases  []string
	Unassigned bool     // also everything that is shared or unassigned
	Except     []string // directories that Unassigned does not apply to
}

// A Part is a path or a database of the user, and whether the copy gets it.
type Part struct {
	Name     string
	Relation Relation
	Taken    bool
}

// A Link is a symbolic link with the path that it leads to, or a file with a path that it names.
type Link struct{ Name, Target string }

// A Selection divides a user's files and databases into those that the copy of a site gets, and the rest.
type Selection struct {
	Paths     []Part // sorted; each stands for everything below it that has no entry of its own
	Databases []Part
	Broken    []Link // the links that the copy gets without their targets
	Missing   []Link // the same for files that name a path; only known for a site that is leaving its account

	taken   map[string]bool // by path; the closest entry at or above a path decides
	parents map[string]bool // the directories above the taken paths
}

// Select decides what a copy of the site gets. What it shares with other sites is only taken if its settings name that.
// What only other sites use, or former ones have left, is only taken if the choice names exactly that.
func (m *Map) Select(s *site.Site, choice Choice) *Selection {
	selection := &Selection{
		taken:   map[string]bool{".": choice.Unassigned},
		parents: map[string]bool{site.HomeName: true},
	}
	for _, name := range slices.Concat(slices.Collect(maps.Keys(m.paths)), m.unassigned, choice.Except) {
		isLeft := m.Of(s, name) == Former
		isExcepted := slices.ContainsFunc(choice.Except, func(dir string) bool { return Within(name, dir) })
		isBelowChoice := slices.ContainsFunc(choice.Paths, func(dir string) bool {
			return Within(name, dir) && (!isLeft || m.Of(s, dir) == Former)
		})
		selection.taken[name] = m.paths[name].goesWith(s, choice.Unassigned && !isLeft && !isExcepted || isBelowChoice)
	}
	for _, name := range choice.Paths {
		selection.taken[name] = true
	}
	m.selectDatabases(s, choice, selection)
	m.listPaths(s, selection)
	m.selectLinks(selection)

	for name, taken := range selection.taken {
		for dir := path.Dir(name); taken && dir != "."; dir = path.Dir(dir) {
			selection.parents[dir] = true
		}
	}
	m.listMissing(selection)
	return selection
}

// listMissing finds the outermost paths that the selected files name, and that the copy does not get.
func (m *Map) listMissing(selection *Selection) {
	for _, target := range slices.Sorted(maps.Keys(m.mentions)) {
		isListed := slices.ContainsFunc(selection.Missing, func(l Link) bool { return Within(target, l.Target) })
		if selection.Skips(target) && !isListed {
			selection.Missing = append(selection.Missing, Link{m.mentions[target], target})
		}
	}
}

// goesWith reports whether the copy of a site gets what is claimed. With generous, it gets all that it may need.
func (c claim) goesWith(s *site.Site, generous bool) bool {
	switch c.relation(s) {
	case Own:
		return true
	case Shared:
		return generous || c.strength == configured
	case Unassigned, Former:
		return generous
	}
	return false
}

// selectDatabases decides on the databases. Their login files go where they go.
func (m *Map) selectDatabases(s *site.Site, choice Choice, selection *Selection) {
	for _, of := range m.all {
		claimed := m.databases[of.Name]
		isNamed := of.Name == s.Database || slices.Contains(choice.Databases, of.Name)
		taken := isNamed || claimed.goesWith(s, choice.Unassigned && !claimed.isFormer())
		selection.Databases = append(selection.Databases, Part{of.Name, claimed.relation(s), taken})
		for _, name := range database.LoginFiles(of) {
			if slices.Contains(m.logins, name) {
				selection.taken[name] = taken
			}
		}
	}
}

// listPaths lists the paths that their parent directories do not account for.
func (m *Map) listPaths(s *site.Site, selection *Selection) {
	for _, name := range slices.Sorted(maps.Keys(selection.taken)) {
		part := Part{name, m.Of(s, name), selection.taken[name]}
		parent := path.Dir(name)
		isLikeParent := part.Taken == selection.Takes(parent) && part.Relation == m.Of(s, parent)
		switch {
		case slices.Contains(m.logins, name):
		case !isLikeParent, slices.Contains(m.unassigned, name), name == "." && part.Relation != Unassigned:
			selection.Paths = append(selection.Paths, part)
		}
	}
}

// selectLinks takes the shortcuts to the selected files, since applications may know those by no other path, and finds
// the links that will lead nowhere.
func (m *Map) selectLinks(selection *Selection) {
	for _, name := range slices.Sorted(maps.Keys(m.links)) {
		target := m.links[name]
		owned, _ := m.Owners(name)
		switch {
		case target == "":
		case owned == "" && selection.Takes(target):
			selection.taken[name] = true
		case owned != "" && selection.Takes(name) && !selection.Takes(target):
			selection.Broken = append(selection.Broken, Link{name, target})
		}
	}
}

// Takes reports whether the copy gets a path.
func (s *Selection) Takes(name string) bool {
	for {
		taken, decided := s.taken[name]
		if decided {
			return taken
		}
		name = path.Dir(name)
	}
}

// Borders returns the paths for which Takes may differ from the directory above.
func (s *Selection) Borders() []string { return slices.Sorted(maps.Keys(s.taken)) }

// Skips reports whether the copy needs neither a path nor anything below it.
func (s *Selection) Skips(name string) bool { return !s.Takes(name) && !s.parents[name] }

// TakesDatabase reports whether the copy gets a database.
func (s *Selection) TakesDatabase(name string) bool {
	return slices.ContainsFunc(s.Databases, func(p Part) bool { return p.Name == name && p.Taken })
}
