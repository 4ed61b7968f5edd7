package pushes

import (
	"context"
	"os"
	"path/filepath"
	"slices"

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
	if err := d.checkDeletedTargets(ctx); err != nil {
		return err
	}
	links := d.outsideLinks()
	if links == nil {
		return nil
	}
	targets := lists.Map(links, func(link outsideLink) queue.Item { return queue.Item{Kind: queue.ItemFile, Path: link.target} })
	set, err := tracked.Load(ctx, d.Server, lists.Map(targets, func(target queue.Item) string { return target.Path }))
	if err != nil {
		return err
	}
	own, err := tracked.AskManager(ctx, d.Server, d.key, targets)
	if err != nil {
		return err
	}
	// An entry that a node has yet to run may still create the target.
	last, err := d.Server.Store.LastEntry(ctx)
	if err != nil {
		return err
	}
	answers := d.askNodes(ctx, d.Nodes, tracked.Question{Items: targets})

	for _, link := range links {
		var lacking []string
		hasAnswer, isSeen := false, false // from a current node; on any node
		for i, answer := range answers {
			if answer.Error != "" {
				continue
			}
			isCurrent := d.Nodes[i].Settled(last)
			hasAnswer = hasAnswer || isCurrent
			if link.worksWith(answer.Files, own) {
				isSeen = true
			} else if isCurrent {
				lacking = append(lacking, d.Nodes[i].Name)
			}
		}
		if lacking != nil {
			return link.refuse(human.JoinAtMost(lacking, 12))
		}
		if !hasAnswer && set.OriginOf(link.target) != 0 && !link.worksWith(set.Files, own) {
			return link.refuse("the nodes")
		}
		if !isSeen && set.OriginOf(link.target) == 0 && len(d.Nodes) > 0 {
			return link.refuseUnchecked()
		}
	}
	return nil
}

// outsideLinks returns the links of the push that lead out of it.
func (d *Draft) outsideLinks() (links []outsideLink) {
	covers, named := d.Push.Covers(), lists.Set(d.Push.NamedPaths())
	for _, item := range d.Push.Items {
		if item.Kind != queue.ItemLink {
			continue
		}
		target := targetOf(d.Server.Root, item)
		if _, err := os.Stat(filepath.Join(d.Server.Root, target)); err == nil && !covers(target) {
			links = append(links, outsideLink{item.Path, target, named[item.Path]})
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

// worksWith reports whether a server with these files has the link's target. own has the manager's files.
func (link outsideLink) worksWith(files, own baseline.Files) bool {
	found := tracked.VersionAt(files, link.target)
	if found.Kind == queue.ItemGone {
		return false
	}
	return !link.isNamed || found.Kind == queue.ItemLink || tracked.HasContent(files, own[link.target])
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
func (d *Draft) checkDeletedTargets(ctx context.Context) error {
	if !d.Push.Deletes() {
		return nil
	}
	set, err := tracked.Load(ctx, d.Server, nil)
	if err != nil {
		return err
	}
	after := baseline.Files{}
	after.Prepend(d.versions)
	var links []string
	for _, link := range linksTo(d.Server.Root, set, d.Push.Covers()) {
		if !d.options.pushedNext.Covers(link.path) && tracked.VersionAt(after, link.target).Kind == queue.ItemGone {
			links = append(links, link.path)
		}
	}
	if links == nil {
		return nil
	}
	err = fault.New(fault.Failed, "nothing was pushed, since it deletes what the nodes' %s links to", tracked.QuoteAll(links))
	return fault.Hint(err, "once the links are gone or changed here, push them first: iwx-queue push --delete %s", queue.Join(links))
}

// linksTo returns the tracked links whose tracked target is at or below some paths, except for the links that are there
// themselves.
func linksTo(root string, set *tracked.Set, covers func(string) bool) (links []outsideLink) {
	for _, item := range set.Files.Items() {
		if item.Kind != queue.ItemLink || covers(item.Path) {
			continue
		}
		if target := targetOf(root, item); set.Has(target) && covers(target) {
			links = append(links, outsideLink{path: item.Path, target: target})
		}
	}
	return links
}

// unpackaged returns the paths of the links, except for those whose target a node gets from a package anyway.
func unpackaged(ctx context.Context, server *local.Server, set *tracked.Set, links []outsideLink) (paths []string) {
	if links == nil {
		return nil
	}
	targets := baseline.Files{}
	for _, link := range links {
		targets[link.target] = set.Files[link.target]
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

// checkUndoneTargets fails if undoing push number seq would remove the target of a link that was pushed later. An earlier
// link has worked without the push.
func checkUndoneTargets(ctx context.Context, server *local.Server, seq uint64, push *queue.Push) error {
	set, err := tracked.Load(ctx, server, nil)
	if err != nil {
		return err
	}
	later := lists.Filter(linksTo(server.Root, set, push.Covers()), func(link outsideLink) bool {
		return set.OriginOf(link.target) == seq && set.OriginOf(link.path) > seq
	})
	if later == nil {
		return nil
	}
	key, err := tracked.Key(server)
	if err != nil {
		return err
	}
	targets := lists.Map(later, func(link outsideLink) string { return link.target })
	before, err := tracked.ReadHistory(ctx, server, key, targets, lists.Set(append([]uint64{seq}, push.Corrects...)))
	if err != nil {
		return err
	}
	isNew := func(link outsideLink) bool { return tracked.VersionAt(before.Last, link.target).Kind == queue.ItemGone }
	links := unpackaged(ctx, server, set, lists.Filter(later, isNew))
	if links == nil {
		return nil
	}
	err = fault.New(fault.Failed, "cannot undo entry %d: it has created what the nodes' %s links to", seq, tracked.QuoteAll(links))
	return fault.Hint(err, "undo the push of the link first: iwx-queue undo %d\nor %s", set.OriginOf(links[0]), pushInstead)
}
