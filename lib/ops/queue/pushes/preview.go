package pushes

import (
	"context"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/receive"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
)

// diffLimit is the time that a node has for a diff.
const diffLimit = 5 * time.Minute

// maxSent limits the bytes of content that a diff sends to each node.
const maxSent = 2 * queue.MaxBody

// Answer is what a revision would do on one node.
type Answer struct {
	receive.Preview
	Node          string // its name
	IsUnreachable bool   // Error says why
}

// preview asks some nodes.
func preview(ctx context.Context, server *local.Server, nodes []cluster.Node, proposal receive.Proposal) []Answer {
	previews, failures := tracked.Ask[receive.Preview](ctx, server, nodes, receive.PreviewService, proposal)
	answers := make([]Answer, len(nodes))
	for i := range nodes {
		answers[i] = Answer{Preview: previews[i], Node: nodes[i].Name}
		if failures[i] != nil {
			answers[i].IsUnreachable, answers[i].Preview = true, receive.Preview{Error: fault.Message(failures[i])}
		}
	}
	return answers
}

// diff asks some nodes for their differences.
func diff(ctx context.Context, server *local.Server, nodes []cluster.Node, proposal receive.Proposal) ([]Answer, error) {
	if daemon := server.QueueDaemon(); !daemon.Runs() {
		return nil, fault.Hint(fault.New(fault.Busy, "iwx-queued is not running here, so nothing was compared"), "%s", daemon.Hint())
	}
	ctx, cancel := context.WithTimeout(ctx, diffLimit)
	defer cancel()
	proposal.WantsDiff = true
	return preview(ctx, server, nodes, proposal), nil
}

// Compare asks the nodes how their files differ from the manager's, and what the push would change.
func (d *Draft) Compare(ctx context.Context) ([]Answer, error) {
	proposal := receive.Proposal{
		Revision: d.Revision.Command().Stdin, Compared: d.paths, Lost: d.changes.Lost, Secret: slices.Clone(d.secretPaths),
	}
	// A file may have been public when it was pushed.
	for path, version := range d.scan.Files {
		if row, has := d.set.Files[path]; version.Secret && has && !row.Secret {
			proposal.Secret = append(proposal.Secret, path)
		}
	}
	size := 0
	for _, version := range d.Revision.Files {
		content := d.contents[string(version.Content)]
		if version.Kind == queue.ItemFile && !version.Secret && size+len(content) <= maxSent {
			proposal.Contents, size = append(proposal.Contents, content), size+len(content)
		}
	}
	return diff(ctx, d.Server, d.Nodes, proposal)
}
