package pushes

import (
	"context"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/state"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// ConfirmDeletions asks before the push deletes files. With isInteractive, it names what each node would lose.
// Otherwise it only asks if all that the nodes have in a directory would go: an empty or missing directory is more often
// a failed checkout or mount than an order to delete everything.
func (d *Draft) ConfirmDeletions(ctx context.Context, isInteractive bool) error {
	isGone := func(version queue.Item) bool { return version.Kind == queue.ItemGone }
	if d.Revision.Sweep == nil && !slices.ContainsFunc(d.Revision.Files, isGone) {
		return nil
	}
	var affected []cluster.Node
	if isInteractive {
		affected = d.listDeletions(ctx)
	}
	doubtful := d.emptyDirectories()
	switch {
	case doubtful != nil:
		return d.Server.Ask("this server has nothing in %s: delete all that the nodes have there?", tracked.QuoteAll(doubtful))
	case affected != nil:
		return d.Server.Ask("delete files on %s?", entries.NameList(affected))
	}
	return nil
}

// emptyDirectories returns the named paths at which the push deletes a whole directory, or all that is in one.
func (d *Draft) emptyDirectories() []string {
	if !d.options.Delete {
		return nil
	}
	filled := map[string]bool{}
	for path := range d.scan.Files {
		filled[queue.Parent(path)] = true
	}
	return lists.Filter(d.paths, func(path string) bool {
		if version := d.scan.Files[path]; version != nil {
			return version.Kind == queue.ItemDir && !filled[path]
		}
		old, isKnown := d.set.Files[path]
		return !isKnown || old.Kind.IsDir()
	})
}

// listDeletions prints what the push would delete on the nodes. It returns the nodes that would lose files, and those
// that cannot tell.
func (d *Draft) listDeletions(ctx context.Context) (affected []cluster.Node) {
	answers, err := d.Compare(ctx)
	if err != nil {
		d.Server.Warnf("cannot tell what the nodes would delete: %v", err)
		return d.Nodes
	}
	var notes nodeNotes
	for i, answer := range answers {
		switch {
		case answer.Error != "":
			d.Server.Warnf("cannot tell what %s would delete: %s", answer.Node, answer.Error)
		case answer.Deleted != nil:
			notes.add("this push deletes "+tracked.QuoteAll(answer.Deleted), answer.Node)
		default:
			continue
		}
		affected = append(affected, d.Nodes[i])
	}
	notes.print(d.Server)
	return affected
}

// KeptIn returns the directory in which nodes keep the files that a push has replaced or deleted.
func KeptIn(op queue.OpID) string { return install.KeptIn(host.At(""), op) }

// NoteOldFiles says on which nodes the finished push has deleted or replaced files, which may have been edited there.
func (d *Draft) NoteOldFiles(ctx context.Context) error {
	attempts, err := d.Server.Store.LastAttempts(ctx, d.First)
	if err != nil {
		return err
	}
	var notes nodeNotes
	for _, node := range d.Nodes {
		attempt := lists.Find(attempts, func(a state.Attempt) bool { return a.Node == node.ID })
		if attempt == nil {
			continue
		}
		replaced, deleted := install.ReadOutput(attempt.Stdout.String())
		if deleted != nil {
			notes.add("deleted "+human.JoinAtMost(deleted, 12), node.Name)
			notes.add("deleted files are kept in "+KeptIn(d.First), node.Name)
		}
		if replaced {
			notes.add("replaced files are kept in "+KeptIn(d.First), node.Name)
		}
	}
	notes.print(d.Server)
	return nil
}

// nodeNotes collects notes about nodes, so that each text is printed once, with all the nodes that it applies to.
type nodeNotes struct {
	texts []string
	nodes map[string][]string // by text
}

func (n *nodeNotes) add(text, node string) {
	if n.nodes == nil {
		n.nodes = map[string][]string{}
	}
	n.texts = lists.AppendNew(n.texts, text)
	n.nodes[text] = append(n.nodes[text], node)
}

func (n *nodeNotes) print(ui local.UI) {
	for _, text := range n.texts {
		ui.Notef("%s on %s", text, human.JoinAtMost(n.nodes[text], 12))
	}
}
