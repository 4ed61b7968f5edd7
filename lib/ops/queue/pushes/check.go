package pushes

import (
	"context"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge/storage/squash"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/ops/queue/receive"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/filelint"
	"iwx/lib/queue/lint"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// conflictLimit is the time that a node has to name its conflicts. One that takes longer halts at them instead.
const conflictLimit = 3 * time.Second

// check fails if the push would leave a link dangling on the nodes, or break their web server.
func (d *Draft) check(ctx context.Context) error {
	if err := d.checkLinks(ctx); err != nil {
		return err
	}
	changed := lists.Filter(d.changed(), func(version queue.Item) bool {
		return version.Kind != queue.ItemGone && (version.Kind != queue.ItemDir || !d.set.Has(version.Path))
	})
	if changed == nil {
		return nil
	}
	manager := squash.Manager{Root: d.Server.Root, Storage: d.Server.Config.Storage}
	needs := manager.NeedsOf(ctx, tracked.Outermost(pathsOf(changed)))
	if err := d.checkSquashed(ctx, manager, needs); err != nil {
		return err
	}
	return d.checkDocumentRoots(ctx, needs.LocalRoots())
}

// checkSquashed fails if the push would stop the nodes' web server or PHP. With an external file server it only warns,
// since that may or may not squash root.
func (d *Draft) checkSquashed(ctx context.Context, manager squash.Manager, needs squash.Needs) error {
	err := needs.Check(ctx)
	if err == nil {
		return nil
	}
	if manager.Storage.Server == "" || ctx.Err() != nil {
		return fault.Errorf("nothing was pushed, since %w", err)
	}
	d.cautions = append(d.cautions, lint.Finding{
		Name:   "shared-path",
		Detail: "if " + manager.Storage.Server + " squashes root, " + fault.Message(err),
		Remedy: "see ROOT ON A NODE in iwx-storage(7)",
	})
	return nil
}

// checkDocumentRoots fails if the manager would serve pages from a directory that a node lacks. The roots are on no share.
func (d *Draft) checkDocumentRoots(ctx context.Context, roots []string) error {
	var asked []queue.Item
	for _, root := range roots {
		if !d.set.Has(root) && d.scan.Files[root] == nil {
			asked = append(asked, queue.Item{Kind: queue.ItemDir, Path: root})
		}
	}
	if asked == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, conflictLimit)
	defer cancel()
	answers := tracked.AskNodes(ctx, d.Server, d.scanner.Key, d.Nodes, tracked.Question{Items: asked})
	if len(answers) > 0 && !slices.ContainsFunc(answers, func(answer tracked.Answer) bool { return answer.Error == "" }) {
		err := fault.New(fault.Busy, "nothing was pushed, since no node can be asked for the document root %s",
			queue.Quote(asked[0].Path))
		return fault.Hint(err, "repeat this push once a node is back; if the nodes have that directory, add --force")
	}
	for _, root := range asked {
		var lacking []string
		for i, answer := range answers {
			if answer.Error == "" && answer.Version(root.Path).Kind == queue.ItemGone {
				lacking = append(lacking, d.Nodes[i].Name)
			}
		}
		if lacking != nil {
			err := fault.New(fault.Failed, "nothing was pushed, since the document root %s is missing on %s",
				queue.Quote(root.Path), human.JoinAtMost(lacking, 12))
			return fault.Hint(err, "move it to a share, or push it first: iwx-queue push %s\n"+
				"if a queued command creates it: iwx-queue wait", queue.Quote(root.Path))
		}
	}
	return nil
}

// checkConflicts fails if the push changes a file that a current node has changed too.
func (d *Draft) checkConflicts(ctx context.Context) error {
	overwritten := host.NewPathSet(d.Revision.Overwrite)
	mayConflict := func(version queue.Item) bool {
		return !overwritten.Covers(version.Path) && (!version.IsFirst || d.rows[version.Path] != nil)
	}
	if !slices.ContainsFunc(d.changed(), mayConflict) || !d.Server.QueueDaemon().Runs() {
		return nil
	}
	current, err := d.awaitCurrent(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, conflictLimit)
	defer cancel()
	var paths, nodes []string
	proposal := receive.Proposal{Revision: d.Revision.Command().Stdin}
	for _, answer := range preview(ctx, d.Server, current, proposal) {
		if answer.Conflicts != nil {
			paths, nodes = append(paths, answer.Conflicts...), append(nodes, answer.Node)
		}
	}
	if paths == nil {
		return nil
	}
	paths = tracked.Outermost(paths)
	err = fault.New(fault.Failed, "nothing was pushed, since %s has also changed on %s", tracked.QuoteAll(paths), human.JoinAtMost(nodes, 12))
	overwrite := tracked.OverwriteCommand(d.rules, d.isOnManager, paths)
	if d.Revision.IsOneOff {
		overwrite = "add --overwrite"
	}
	return fault.Hint(err, "to see the differences, repeat this push with --diff\nto decide for the manager's version: %s\n"+
		"to let the nodes keep theirs: iwx-queue untrack -n %s %s\nthen repeat this push", overwrite, strings.Join(nodes, ","), tracked.Arguments(paths))
}

// awaitCurrent returns the push's nodes that have run the last one. It gives those a second that are about to, so that
// pushes in a row are checked like any other.
func (d *Draft) awaitCurrent(ctx context.Context) ([]cluster.Node, error) {
	nodes, ids := d.Nodes, lists.Set(lists.Map(d.Nodes, entries.NodeID))
	isAboutTo := func(n cluster.Node) bool {
		return !d.isCurrent(n) && (n.QueueState() == cluster.StateReplaying || n.QueueState() == cluster.StateCurrent)
	}
	for waited := wait.Stopwatch(); slices.ContainsFunc(nodes, isAboutTo) && waited() < time.Second; {
		if err := wait.Sleep(ctx, 20*time.Millisecond); err != nil {
			return nil, err
		}
		members, err := d.Server.Store.Statuses(ctx)
		if err != nil {
			return nil, err
		}
		nodes = lists.Filter(members, func(n cluster.Node) bool { return ids[n.ID] })
	}
	return lists.Filter(nodes, d.isCurrent), nil
}

func (d *Draft) isOnManager(path string) bool { return d.scan.Files[path] != nil }

// Mistakes returns the likely mistakes in a prepared push. If they are serious, a script must not continue without --yes.
func (d *Draft) Mistakes() (found []lint.Finding, serious bool) {
	var managed []string
	for _, version := range d.changed() {
		if version.Kind == queue.ItemGone || d.options.All && d.set.Has(version.Path) {
			continue // The operator has accepted it before.
		}
		content := d.contents[string(version.Content)]
		for _, finding := range filelint.File(d.Server.Paths, d.scan.RealPath(version.Path), version.Path, content) {
			found = append(found, lint.Finding(finding))
		}
		if filelint.Managed(version.Path, content) {
			managed = append(managed, version.Path)
		}
	}
	found = append(found, d.mistakes...)
	serious = len(found) > 0
	found = append(found, d.cautions...)
	if managed != nil {
		found = append(found, lint.Finding{
			Detail: "iwx manages these on each server, where they may have to differ: " + tracked.QuoteAll(managed),
			Remedy: "push only your own files; change these with iwx's tools, such as iwx-site edit and iwx-cluster-setup config",
		})
	}
	return found, serious
}
