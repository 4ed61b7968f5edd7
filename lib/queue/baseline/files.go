package baseline

import (
	"maps"
	"path"
	"slices"

	"iwx/lib/queue"
	"iwx/lib/sys/lists"
)

// Files is the combined effect of several pushes, by path.
type Files map[string]queue.Item

// Prepend adds a push that came before all those in f, and reports whether it makes a difference to their result.
func (f Files) Prepend(items []queue.Item) (matters bool) {
	for _, it := range lists.Filter(items, func(it queue.Item) bool { return !f.Closed(it.Path) }) {
		later, has := f[it.Path]
		switch {
		case it.Kind == queue.ItemParent && has:
		case !has, later.Kind == queue.ItemParent && it.Kind.IsDir():
			f[it.Path], matters = it, matters || it.Kind != queue.ItemParent
		case it.Kind == queue.ItemLink && later.Kind != it.Kind && later.Kind != queue.ItemGone:
			matters = true // The later push has written through the link.
		case (later.Kind == queue.ItemDir || later.Kind == queue.ItemParent) && it.Kind != queue.ItemDir:
			later.Kind = queue.ItemTree // The earlier push has cleared this path.
			f[it.Path], matters = later, true
		}
	}
	return matters
}

// Closed reports whether something above the path rules out all contents that f does not have.
func (f Files) Closed(name string) bool {
	for len(name) > 1 {
		name = path.Dir(name)
		if it, has := f[name]; has && it.Kind != queue.ItemDir && it.Kind != queue.ItemParent {
			return true
		}
	}
	return false
}

// Items returns the files as those of a single push.
func (f Files) Items() []queue.Item {
	return lists.Map(slices.Sorted(maps.Keys(f)), func(name string) queue.Item { return f[name] })
}

// Of returns the items that a push covers, and the directories above them.
func (f Files) Of(p *queue.Push) []queue.Item {
	covers, part := p.Covers(), Files{}
	for name, it := range f {
		if !covers(name) {
			continue
		}
		part[name] = it
		for dir := path.Dir(name); len(dir) > 1; dir = path.Dir(dir) {
			if parent, has := f[dir]; has && !covers(dir) {
				parent.Kind = queue.ItemParent
				part[dir] = parent
			}
		}
	}
	return part.Items()
}

// Overwrites reports whether a later push leaves nothing of an earlier one: neither a file, nor a check, a reload or a
// way of copying that iwx-queue push --all would have to repeat.
func Overwrites(later, earlier *queue.Push) bool {
	files := Files{}
	files.Prepend(later.Items)
	if files.Prepend(earlier.Items) {
		return false
	}
	if slices.Equal(later.NamedPaths(), earlier.NamedPaths()) {
		return !later.Drops(earlier)
	}
	repeatsCommands := later.Check == earlier.Check && later.Reload == earlier.Reload
	return (repeatsCommands || !earlier.HasCommands()) && later.CopiesLike(earlier)
}
