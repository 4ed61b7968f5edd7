package pushes

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Repeats is the work of iwx-queue push --all.
type Repeats struct {
	Pushes    []Options // those whose files differ on some server, in the order in which they were first pushed
	Others    []Options // the other tracked pushes
	IsPartial bool      // some nodes could not be compared
	Lost      error     // names the tracked paths that the manager no longer has; their pushes are in neither list

	compared []string // the names of the nodes that have answered
}

// Unchanged returns the result of a comparison in which no node differs.
func (r *Repeats) Unchanged() []adhoc.Answer {
	answers := make([]adhoc.Answer, len(r.compared))
	for i, name := range r.compared {
		answers[i].Server, answers[i].Outcome = name, cluster.OutcomeDone
	}
	return answers
}

// FindRepeats compares all servers with the tracked files, and returns the pushes that bring them in line with the manager.
func FindRepeats(ctx context.Context, server *local.Server) (*Repeats, error) {
	set, err := tracked.Load(ctx, server, nil)
	if err != nil || len(set.Pushes) == 0 {
		return &Repeats{}, err
	}
	limited, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	comparison, err := set.Compare(limited)
	if err != nil {
		return nil, err
	}
	changed, lost := map[string]bool{}, map[string]bool{}
	for _, difference := range comparison.Differences {
		if difference.IsLost {
			lost[difference.Path] = true
		} else {
			changed[difference.Path] = true
		}
	}

	repeats := &Repeats{IsPartial: len(comparison.Compared) < comparison.Members, compared: comparison.Compared}
	recipes := set.Recipes()
	pushed := map[string]bool{}
	for _, recipe := range recipes {
		if missing := lists.Filter(recipe.Paths, func(name string) bool { return lost[name] }); missing != nil {
			repeats.Lost = errors.Join(repeats.Lost, errLost(missing))
			continue
		}
		options := optionsOf(recipe)
		options.Names = lists.Filter(recipe.Paths, func(name string) bool { return options.Delete || comparison.ManagerHas(name) })
		if options.Names == nil {
			continue // A mirrored directory above deletes them.
		}
		options.overrides = overridesOf(recipe, recipes, comparison)
		isNeeded := false
		for name := range changed {
			if recipe.Covers(name) {
				isNeeded = isNeeded || !pushed[name] || recipe.Push.HasCommands() || options.Delete
				options.hasNewFiles = options.hasNewFiles || !set.Has(name)
				pushed[name] = true
			}
		}
		if isNeeded {
			repeats.Pushes = append(repeats.Pushes, options)
		} else {
			repeats.Others = append(repeats.Others, options)
		}
	}
	next := host.PathSet{}
	for i, options := range slices.Backward(repeats.Pushes) {
		repeats.Pushes[i].pushedNext = maps.Clone(next)
		for name := range changed {
			if host.NewPathSet(options.Names).Covers(name) {
				next[name] = true
			}
		}
	}
	return repeats, nil
}

// errLost returns the error for tracked paths that the manager does not have.
func errLost(paths []string) error {
	err := fault.New(fault.Failed, "this server no longer has the tracked %s, so the nodes keep theirs", tracked.QuoteAll(paths))
	return fault.Hint(err, "restore it here, or delete it on the nodes: iwx-queue push --delete %[1]s\n"+
		"to leave it alone from now on: iwx-queue untrack %[1]s", queue.Join(paths[:min(len(paths), 10)]))
}

// optionsOf returns the options with which a push was made, except for its names.
func optionsOf(recipe *tracked.Recipe) Options {
	push := recipe.Push
	options := Options{
		Mode: push.Flag("--mode"), Owner: push.Flag("--owner"), Delete: push.Deletes(), Follow: push.FollowsLinks(),
		Check: push.Check, Reload: push.Reload, IfChanged: push.IfChanged,
		NodesOnly: slices.Contains(push.Flags, "--nodes-only"), Sensitive: slices.Contains(push.Flags, "--sensitive"),
		isRepeat: true,
	}
	options.Rolling = push.Flag("--rolling")
	if timeout, err := time.ParseDuration(push.Flag("--timeout")); err == nil {
		options.Timeout = &timeout
	}
	return options
}

// overridesOf returns the more specific pushes that copy some files of a push in another way, as with --mode 600.
// Repeating the push must not take that back.
func overridesOf(outer *tracked.Recipe, recipes []*tracked.Recipe, comparison *tracked.Comparison) (overrides []Options) {
	for _, inner := range recipes {
		if inner.Push.CopiesLike(outer.Push) {
			continue
		}
		options := optionsOf(inner)
		options.Names = lists.Filter(inner.Paths, func(name string) bool {
			isMoreSpecific := !slices.Contains(outer.Paths, name) || len(inner.Paths) < len(outer.Paths)
			return outer.Covers(name) && isMoreSpecific && comparison.ManagerHas(name)
		})
		if options.Names != nil {
			options.Delete = outer.Push.Deletes()
			overrides = append(overrides, options)
		}
	}
	return overrides
}

// checkEmptied fails if a repeated push would delete all that the nodes have in a directory. That is more often a failed
// checkout or mount than an order.
func (d *Draft) checkEmptied() error {
	var emptied []string
	for _, item := range d.emptyTrees() {
		isBelow := func(name string) bool {
			return name != item.Path && host.Within(name, item.Path) && d.known[name].Kind != queue.ItemGone
		}
		if slices.ContainsFunc(slices.Collect(maps.Keys(d.known)), isBelow) {
			emptied = append(emptied, item.Path)
		}
	}
	if emptied == nil {
		return nil
	}
	err := fault.New(fault.Failed, "this server has nothing in the tracked %s any more, so the nodes keep their files", tracked.QuoteAll(emptied))
	return fault.Hint(err, "restore the files here, or delete them on the nodes: iwx-queue push --delete %s", queue.Join(emptied))
}
