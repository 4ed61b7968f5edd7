package pushes

import (
	"context"
	"os"
	"path/filepath"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/filelint"
	"iwx/lib/sys/fault"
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
	current := lists.Filter(d.Nodes, func(n cluster.Node) bool { return n.Settled(last) })
	answers := d.askNodes(ctx, current, tracked.Question{Items: targets})
	hasAnswer := slices.ContainsFunc(answers, func(answer tracked.Answer) bool { return answer.Error == "" })

	for _, link := range links {
		var lacking []string
		for i, answer := range answers {
			if answer.Error == "" && !link.worksWith(answer.Files, own) {
				lacking = append(lacking, current[i].Name)
			}
		}
		if lacking != nil {
			return link.refuse(human.JoinAtMost(lacking, 12))
		}
		if !hasAnswer && set.OriginOf(link.target) != 0 && !link.worksWith(set.Files, own) {
			return link.refuse("the nodes")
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

// checkDeletedTargets fails if the push deletes the target of a tracked link, but not the link.
func (d *Draft) checkDeletedTargets(ctx context.Context) error {
	if !d.Push.Deletes() {
		return nil
	}
	set, err := tracked.Load(ctx, d.Server, nil)
	if err != nil {
		return err
	}
	covers, after := d.Push.Covers(), baseline.Files{}
	after.Prepend(d.versions)
	var links []string
	for _, link := range set.Files.Items() {
		if link.Kind != queue.ItemLink || covers(link.Path) || d.options.pushedNext.Covers(link.Path) {
			continue
		}
		target := targetOf(d.Server.Root, link)
		if set.Has(target) && covers(target) && tracked.VersionAt(after, target).Kind == queue.ItemGone {
			links = append(links, link.Path)
		}
	}
	if links == nil {
		return nil
	}
	err = fault.New(fault.Failed, "nothing was pushed, since it deletes what the nodes' %s links to", tracked.QuoteAll(links))
	return fault.Hint(err, "once the links are gone or changed here, push them first: iwx-queue push --delete %s", queue.Join(links))
}
