package pushes

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/filelint"
	"iwx/lib/queue/install"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// A link whose target a node lacks goes unnoticed until a service restarts there. This file refuses the pushes that would
// leave one.

// outsideLink is a pushed link that works on the manager, and whose target is not pushed with it.
type outsideLink struct {
	path, target string
	isNamed      bool // the operator may have edited the target through it
}

// checkLinks fails if the push would leave a link dangling on a node.
func (d *Draft) checkLinks(ctx context.Context) error {
	if err := d.checkDeletedTargets(); err != nil {
		return err
	}
	links := d.outsideLinks()
	if links == nil {
		return nil
	}
	targets := lists.Map(links, func(link outsideLink) queue.Item { return queue.Item{Kind: queue.ItemFile, Path: link.target} })
	question := tracked.Question{Items: targets}
	own := tracked.AskManager(ctx, d.Server, d.scanner.Key, question)
	// An entry that a node has yet to run may still create the target.
	last, err := d.Server.Store.LastEntry(ctx)
	if err != nil {
		return err
	}
	answers := tracked.AskNodes(ctx, d.Server, d.scanner.Key, d.Nodes, question)

	for _, link := range links {
		var lacking []string
		hasAnswer, isSeen := false, false // from a current node; on any node
		for i, answer := range answers {
			if answer.Error != "" {
				continue
			}
			isCurrent := d.Nodes[i].Settled(last)
			hasAnswer = hasAnswer || isCurrent
			if link.worksWith(answer.Version(link.target), own.Version(link.target)) {
				isSeen = true
			} else if isCurrent {
				lacking = append(lacking, d.Nodes[i].Name)
			}
		}
		if lacking != nil {
			return link.refuse(human.JoinAtMost(lacking, 12))
		}
		isTracked := d.set.Rules.Tracks(link.target)
		if !hasAnswer && isTracked && !link.worksWith(d.set.Version(link.target), own.Version(link.target)) {
			return link.refuse("the nodes")
		}
		if !isSeen && !isTracked && len(d.Nodes) > 0 {
			return link.refuseUnchecked()
		}
	}
	return nil
}

// outsideLinks returns the changed and the named links that lead out of the push.
func (d *Draft) outsideLinks() (links []outsideLink) {
	isNamed := map[string]bool{}
	if !d.options.All {
		isNamed = lists.Set(d.paths)
	}
	for _, path := range lists.Unique(slices.Concat(pathsOf(d.changed()), slices.Collect(maps.Keys(isNamed)))) {
		link := d.scan.Files[path]
		if link == nil || link.Kind != queue.ItemLink {
			continue
		}
		target := targetOf(d.Server.Root, *link)
		isPushed := d.scan.Files[target] != nil || d.scan.Files[install.Resolve(d.Server.Root, path)] != nil
		if _, err := os.Stat(filepath.Join(d.Server.Root, target)); err == nil && !isPushed {
			links = append(links, outsideLink{path, target, isNamed[path]})
		}
	}
	return links
}

// targetOf returns the absolute path that a link leads to.
func targetOf(root string, link queue.Item) string {
	target := string(link.Content)
	if !filepath.IsAbs(target) {
		return filepath.Join(filepath.Dir(link.Path), target)
	}
	_, inside := filelint.Within(root, filepath.Clean(target))
	return inside
}

// worksWith reports whether the link works on a server that has this version of its target. own is the manager's.
func (link outsideLink) worksWith(found, own *queue.Item) bool {
	return found.Kind != queue.ItemGone && (!link.isNamed || found.Kind == queue.ItemLink || found.HasContentOf(own))
}

func (link outsideLink) refuse(where string) error {
	problem := "is missing"
	if link.isNamed {
		problem = "is missing or differs"
	}
	err := fault.New(fault.Failed, "nothing was pushed, since %s is a link to %s, which %s on %s",
		queue.Quote(link.path), queue.Quote(link.target), problem, where)
	return fault.Hint(err, "name %s in this push too; if its directory is tracked: iwx-queue push --all\n"+
		"to push a copy in place of the link, add --follow-links", queue.Quote(link.target))
}

// refuseUnchecked returns the error for a link whose target is not tracked, while no node can say whether it has that.
func (link outsideLink) refuseUnchecked() error {
	err := fault.New(fault.Busy, "nothing was pushed, since %s is a link to %s, and no current node can be asked for that",
		queue.Quote(link.path), queue.Quote(link.target))
	return fault.Hint(err, "name %s in this push too, or repeat it after: iwx-queue wait\n"+
		"if the nodes have that file, add --force", queue.Quote(link.target))
}

// checkDeletedTargets fails if the push deletes the target of a tracked link, but not the link.
func (d *Draft) checkDeletedTargets() error {
	deleted := host.PathSet{}
	for _, version := range d.Revision.Files {
		if version.Kind == queue.ItemGone {
			deleted[version.Path] = true
		}
	}
	if len(deleted) == 0 {
		return nil
	}
	var links []string
	for _, link := range linksTo(d.Server.Root, d.set, deleted.Covers) {
		if d.scan.Files[link.path] == nil { // Otherwise it has changed, or dangles here too.
			links = append(links, link.path)
		}
	}
	if links == nil {
		return nil
	}
	err := fault.New(fault.Failed, "nothing was pushed, since it deletes what the nodes' %s links to", tracked.QuoteAll(links))
	return fault.Hint(err, "once the links are gone or changed here, push them first: iwx-queue push --delete %s", queue.Join(links))
}

// linksTo returns the tracked links whose tracked target is at or below some paths, except for the links that are there
// themselves.
func linksTo(root string, set *tracked.Set, covers func(string) bool) (links []outsideLink) {
	for path, row := range set.Files {
		if row.Kind != queue.ItemLink || covers(path) {
			continue
		}
		if target := targetOf(root, *row.Item); set.Has(target) && covers(target) {
			links = append(links, outsideLink{path: path, target: target})
		}
	}
	slices.SortFunc(links, func(a, b outsideLink) int { return strings.Compare(a.path, b.path) })
	return links
}

// unpackaged returns the paths of the links, except for those whose target a node gets from a package anyway.
func unpackaged(ctx context.Context, server *local.Server, set *tracked.Set, links []outsideLink) (paths []string) {
	if links == nil {
		return nil
	}
	targets := install.Files{}
	for _, link := range links {
		targets[link.target] = *set.Version(link.target)
	}
	packaged := install.Node{Paths: server.Paths}.Packaged(ctx, targets)
	for _, link := range links {
		if _, isInPackage := packaged[link.target]; !isInPackage {
			paths = append(paths, link.path)
		}
	}
	return paths
}

// checkUntrackedTargets fails if new nodes would get a link to one of the paths, but no longer its target.
func checkUntrackedTargets(ctx context.Context, server *local.Server, set *tracked.Set, paths []string) error {
	links := unpackaged(ctx, server, set, linksTo(server.Root, set, host.NewPathSet(paths).Covers))
	if links == nil {
		return nil
	}
	err := fault.New(fault.Failed, "nothing was changed, since new nodes would lack what the tracked %s links to",
		tracked.QuoteAll(links))
	return fault.Hint(err, "stop tracking the links too: iwx-queue untrack %s", queue.Join(slices.Concat(paths, links)))
}

// checkUndoneTargets fails if undoing a push would remove the target of a link that was pushed later. An earlier link has
// worked without the push.
func checkUndoneTargets(ctx context.Context, server *local.Server, set *tracked.Set, push *baseline.Entry) error {
	before := set.History.State(slices.Min(append([]uint64{push.Seq}, push.Corrects...))-1, nil)
	later := lists.Filter(linksTo(server.Root, set, host.NewPathSet(push.Changed()).Covers), func(link outsideLink) bool {
		return set.Files[link.target].Entry == push && set.Files[link.path].Entry.Seq > push.Seq && !before.Has(link.target)
	})
	links := unpackaged(ctx, server, set, later)
	if links == nil {
		return nil
	}
	err := fault.New(fault.Failed, "cannot undo entry %d: it has created what the nodes' %s links to", push.Seq, tracked.QuoteAll(links))
	return fault.Hint(err, "undo the push of the link first: iwx-queue undo %d\nor %s", set.Files[links[0]].Entry.Seq, pushInstead)
}
