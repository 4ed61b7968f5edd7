package tracked

import (
	"context"
	"maps"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/state"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Difference is a path at which some server does not have the tracked version.
type Difference struct {
	Path      string
	OnManager bool     // the manager does not have the tracked version
	IsLost    bool     // the manager has nothing there that a repeated push would send, or delete
	Nodes     []string // the names of the nodes that do not have the tracked version
	Strays    []string // those of them that do not have the manager's version either
	Editor    uint64   // the entry of the baseline that has changed the file at some time, or 0
}

// Comparison is the result of comparing the servers with the tracked versions.
type Comparison struct {
	Differences []Difference // sorted by path
	Members     int          // the number of nodes
	Compared    []string     // the names of those that have answered

	own baseline.Files // the manager's versions
}

// Compare looks at the files of the manager, and of the nodes that have run the last push and answer before ctx ends.
func (s *Set) Compare(ctx context.Context) (*Comparison, error) {
	own, err := AskManager(ctx, s.server, s.key, s.ownQuestion())
	if err != nil {
		return nil, err
	}
	edits, err := s.edits(ctx)
	if err != nil {
		return nil, err
	}
	members, nodes, err := s.comparableNodes(ctx)
	if err != nil {
		return nil, err
	}
	recipes := s.Recipes()
	answers := AskNodes(ctx, s.server, s.key, nodes, Question{Items: s.nodeQuestion(recipes)})

	comparison := &Comparison{Members: members, own: own}
	byPath := map[string]*Difference{}
	at := func(name string) *Difference {
		if byPath[name] == nil {
			byPath[name] = &Difference{Path: name}
		}
		return byPath[name]
	}
	for _, name := range s.differingPaths(own) {
		if s.differsOnManager(own, name, recipes) {
			at(name).OnManager, at(name).IsLost = true, s.isLost(own, name, recipes)
		}
	}
	for i, answer := range answers {
		if answer.Error != "" {
			continue
		}
		comparison.Compared = append(comparison.Compared, nodes[i].Name)
		for _, name := range s.differingPaths(answer.Files) {
			difference := at(name)
			difference.Nodes = append(difference.Nodes, nodes[i].Name)
			if !difference.OnManager || !HasContent(answer.Files, VersionAt(own, name)) {
				difference.Strays = append(difference.Strays, nodes[i].Name)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byPath)) {
		if !s.repeatsEdit(edits, name) {
			byPath[name].Editor = edits[name].Seq
			comparison.Differences = append(comparison.Differences, *byPath[name])
		}
	}
	return comparison, nil
}

// ManagerHas reports whether the manager has anything at a tracked path.
func (c *Comparison) ManagerHas(name string) bool {
	_, exists := c.own[name]
	return exists
}

// repeatsEdit reports whether the manager's file is as an entry of the baseline has left it. A new node repeats that
// entry, which may give each server a result of its own.
func (s *Set) repeatsEdit(edits map[string]state.BaselineEdit, name string) bool {
	edit, isEdited := edits[name]
	return isEdited && edit.Fingerprint == install.Node{Paths: s.server.Paths}.Fingerprint(name)
}

// ownQuestion returns the items to ask the manager about. Every directory is a tree, so that new files show up.
func (s *Set) ownQuestion() []queue.Item {
	items := s.Files.Items()
	for i := range items {
		if items[i].Kind == queue.ItemDir {
			items[i].Kind = queue.ItemTree
		}
	}
	return items
}

// nodeQuestion returns the items to ask the nodes about. A node's own files only count where a push would delete them.
func (s *Set) nodeQuestion(recipes []*Recipe) []queue.Item {
	items := s.Files.Items()
	for i, item := range items {
		if item.Kind == queue.ItemTree && !mirrors(recipes, item.Path) {
			items[i].Kind = queue.ItemDir
		}
	}
	return items
}

// comparableNodes returns the number of members, and those of them that are in touch and past the last push.
func (s *Set) comparableNodes(ctx context.Context) (int, []cluster.Node, error) {
	members, err := s.server.Store.Statuses(ctx)
	if err != nil {
		return 0, nil, err
	}
	last, err := s.server.Store.LastPush(ctx)
	isComparable := func(n cluster.Node) bool {
		return n.Settled(max(last, n.Start-1)) && n.QueueState() != cluster.StateUnreachable
	}
	return len(members), lists.Filter(members, isComparable), err
}

// differingPaths returns the paths at which a server has something other than the tracked version.
func (s *Set) differingPaths(files baseline.Files) (paths []string) {
	for name, version := range s.Files {
		if version.Kind != queue.ItemParent && !HasVersion(files, version) {
			paths = append(paths, name)
		}
	}
	for name := range files {
		if _, isTracked := s.Files[name]; !isTracked && s.OriginOf(name) != 0 {
			paths = append(paths, name)
		}
	}
	return paths
}

// differsOnManager reports whether a differing path counts. The manager's mode and owner do not if a push sets them.
func (s *Set) differsOnManager(own baseline.Files, name string, recipes []*Recipe) bool {
	if !HasContent(own, VersionAt(s.Files, name)) {
		return true
	}
	setsAttributes := func(r *Recipe) bool { return r.Covers(name) && r.Push.Flag("--mode")+r.Push.Flag("--owner") != "" }
	return !slices.ContainsFunc(recipes, setsAttributes)
}

// isLost reports whether the manager lacks a tracked path that it should not delete on the nodes unasked. Only a file
// within a mirrored directory is meant to go.
func (s *Set) isLost(own baseline.Files, name string, recipes []*Recipe) bool {
	if _, exists := own[name]; exists {
		return false
	}
	deletes := func(r *Recipe) bool {
		isAbove := func(top string) bool { return own[top].Kind.IsDir() && host.Within(name, top) }
		return r.Push.Deletes() && slices.ContainsFunc(r.Paths, isAbove)
	}
	return !slices.ContainsFunc(recipes, deletes)
}

// mirrors reports whether repeating the pushes deletes what the manager does not have at a path.
func mirrors(recipes []*Recipe, name string) bool {
	return slices.ContainsFunc(recipes, func(r *Recipe) bool { return r.Push.Deletes() && r.Covers(name) })
}
