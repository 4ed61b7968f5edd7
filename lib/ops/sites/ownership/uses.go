package ownership

import (
	"cmp"
	"maps"
	"slices"

	"iwx/lib/site"
)

// A Use is a path that a site needs, although it may belong to another one.
type Use struct {
	Domain string
	Path   string
	IsCode bool // the site loads or runs it, so it may need the application around it too
}

// noteUse records that the site needs what a name leads to, and the symbolic links on the way.
func (v *view) noteUse(name string, isCode bool) {
	target, links := v.Resolve(name)
	if target == "" || !v.Has(target) {
		return
	}
	for _, needed := range append(links, target) {
		if !Within(needed, v.Site.RelativeRoot()) || v.Of(v.Site, needed) != Own {
			v.uses[Use{v.Site.Domain, needed, isCode && needed == target && !v.IsDir(target)}] = true
		}
	}
}

// Uses returns what a site links to, loads or runs outside its own document root, sorted by path.
func (m *Map) Uses(s *site.Site) []Use {
	uses := slices.SortedFunc(maps.Keys(m.uses), func(a, b Use) int { return cmp.Compare(a.Path, b.Path) })
	return slices.DeleteFunc(uses, func(use Use) bool { return use.Domain != s.Domain })
}

// RunsCodeOf reports whether a site loads or runs a file that belongs to another one.
func (m *Map) RunsCodeOf(s, other *site.Site) bool {
	return slices.ContainsFunc(m.Uses(s), func(use Use) bool { return use.IsCode && m.Of(other, use.Path) == Own })
}
