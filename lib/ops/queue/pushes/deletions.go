package pushes

import (
	"context"
	"path/filepath"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/entries"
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
	if !d.Push.Deletes() {
		return nil
	}
	var affected []cluster.Node
	if isInteractive {
		affected = d.listDeletions(ctx)
	}
	doubtful := d.emptyTrees()
	for _, it := range d.Push.Named() {
		old, isKnown := d.known[it.Path]
		if it.Kind == queue.ItemGone && (!isKnown || old.Kind.IsDir()) {
			doubtful = append(doubtful, it)
		}
	}
	if d.options.isRepeat {
		doubtful = nil // See checkEmptied.
	}
	switch {
	case doubtful != nil:
		return d.Server.Ask("this server has nothing in %s: delete all that the nodes have there?", pathList(doubtful))
	case affected != nil:
		return d.Server.Ask("delete files on %s?", entries.NameList(affected))
	}
	return nil
}

// emptyTrees returns the named directories in which the push deletes everything.
func (d *Draft) emptyTrees() []queue.Item {
	filled := lists.Set(lists.Map(d.Push.Items, func(it queue.Item) string { return filepath.Dir(it.Path) }))
	return lists.Filter(d.Push.Named(), func(it queue.Item) bool { return it.Kind == queue.ItemTree && !filled[it.Path] })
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
		deleted := install.DeletedIn(string(answer.Stdout))
		switch {
		case answer.Failure() != "":
			d.Server.Warnf("cannot tell what %s would delete: %s", answer.Server, answer.Failure())
		case deleted != nil:
			notes.add("this push deletes "+human.JoinAtMost(deleted, 12), answer.Server)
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
	for seq := d.First.Seq; seq <= d.Last(); seq++ {
		op := queue.OpID{Epoch: d.First.Epoch, Seq: seq}
		attempts, err := d.Server.Store.LastAttempts(ctx, op)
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
				notes.add("deleted files are kept in "+KeptIn(op), node.Name)
			}
			if replaced {
				notes.add("replaced files are kept in "+KeptIn(op), node.Name)
			}
		}
		notes.print(d.Server)
	}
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
