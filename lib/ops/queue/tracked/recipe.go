package tracked

import (
	"cmp"
	"slices"

	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/host"
)

// Recipe is a tracked push in the form in which iwx-queue push --all repeats it.
type Recipe struct {
	state.TrackedPush
	Paths []string // the named paths that no later push has deleted

	covered host.PathSet
}

// Covers reports whether repeating the push looks at a path.
func (r *Recipe) Covers(name string) bool { return r.covered.Covers(name) }

// Recipes returns the pushes to repeat, in the order in which they were first pushed. Of several pushes with the same
// paths, the last one counts. If that lacks a check or a reload, it keeps that of the one before.
func (s *Set) Recipes() []*Recipe {
	var recipes []*Recipe
	byPaths := map[string]*Recipe{}
	for _, push := range s.Pushes {
		paths := slices.DeleteFunc(push.Push.NamedPaths(), func(name string) bool { return !s.Has(name) && s.origins[name] != push.Seq })
		if len(paths) == 0 {
			continue
		}
		names := queue.Join(slices.Sorted(slices.Values(paths)))
		later := byPaths[names]
		if later == nil {
			push.Push = new(*push.Push)
			byPaths[names] = &Recipe{TrackedPush: push, Paths: paths, covered: host.NewPathSet(paths)}
			recipes = append(recipes, byPaths[names])
			continue
		}
		later.First = min(later.First, push.First)
		if later.Push.Drops(push.Push) {
			later.inheritCommands(push.Push)
		}
	}
	slices.SortFunc(recipes, func(a, b *Recipe) int { return cmp.Compare(a.First, b.First) })
	return recipes
}

// inheritCommands takes over the check and the reload of an earlier push, with the flags that say how to run them.
func (r *Recipe) inheritCommands(earlier *queue.Push) {
	push := r.Push
	push.Check = cmp.Or(push.Check, earlier.Check)
	if push.Reload == "" {
		push.Reload, push.IfChanged = earlier.Reload, earlier.IfChanged
	}
	push.Flags = slices.Clone(push.Flags)
	for _, name := range []string{"--rolling", "--timeout"} {
		if value := earlier.Flag(name); value != "" && push.Flag(name) == "" {
			push.Flags = append(push.Flags, name, value)
		}
	}
	if slices.Contains(earlier.Flags, "--nodes-only") {
		push.Flags = append(push.Flags, "--nodes-only")
	}
}
