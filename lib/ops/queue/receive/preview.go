package receive

import (
	"context"
	"fmt"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/local"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// PreviewService is the name under which a node answers a Proposal in its channel.
const PreviewService = "preview"

// moreExtras ends a list of a node's own files that is too long.
const moreExtras = "(and more)"

// maxShown limits the contents that a node fetches for a diff.
const maxShown = 200

// Proposal asks a node what a revision would do there.
type Proposal struct {
	Revision []byte // the standard input of its command

	// These are for a diff. Without WantsDiff, the node only looks for conflicts.
	WantsDiff bool
	Compared  []string // the paths at and below which drift is shown too
	Lost      []string // the tracked paths that the manager lacks
	Secret    []string // the paths at and below which no content is shown
	Contents  [][]byte // of those changed files that may be shown
}

// Preview is a node's answer.
type Preview struct {
	Conflicts []string
	Diff      []byte
	Deleted   []string
	Extras    []string // the paths that only the node has, and that stay
	Error     string   // why the push would fail, or the node cannot tell
}

// ServePreview returns a node's side of the service. It changes nothing.
func ServePreview(server *local.Server, status func() cluster.Status) channel.Service {
	return tracked.Answering(func(ctx context.Context, proposal *Proposal) Preview {
		preview, err := previewOf(ctx, server, status().Done, proposal)
		if err != nil {
			preview.Error = fault.Message(err)
		}
		return preview
	})
}

// previewOf plans the entries that follow number done, and the proposed one after them.
func previewOf(ctx context.Context, server *local.Server, done uint64, proposal *Proposal) (preview Preview, err error) {
	revision, err := queue.DecodeRevision(proposal.Revision)
	if err != nil {
		return preview, err
	}
	r := &receiver{server: server, node: install.Node{Paths: server.Paths}}
	if r.mark, err = tracked.PlaceOf(ctx, server); err != nil {
		return preview, err
	}
	if r.set, err = tracked.Load(ctx, server); err != nil {
		return preview, err
	}
	if r.scanner, err = tracked.NewScanner(ctx, server); err != nil {
		return preview, err
	}
	r.contents.Key = r.scanner.Key
	r.Op = queue.OpID{Epoch: baseline.End, Seq: done + 1}
	proposed := r.set.Propose(revision)

	plan, err := r.plan(ctx, proposed.Seq, proposal.Compared)
	if err != nil {
		return preview, err
	}
	if !proposal.WantsDiff {
		return Preview{Conflicts: plan.conflicts}, nil
	}
	return plan.describe(ctx, proposal)
}

// describe returns a diff of all that differs, and says which of it the push would not replace.
func (p *plan) describe(ctx context.Context, proposal *Proposal) (preview Preview, err error) {
	preview.Conflicts = p.conflicts
	isStaying := host.NewPathSet(slices.Concat(p.conflicts, p.drifted))
	for _, path := range slices.Concat(p.conflicts, p.drifted) {
		p.wanted[path] = loses
		at, err := p.look(ctx, path)
		if err != nil {
			return preview, err
		}
		if at != nil {
			p.add(at)
		}
	}
	hidden, err := p.fillShown(ctx, proposal)
	if err != nil {
		return preview, err
	}
	job := p.job()
	changes, err := p.node.Compare(ctx, job)
	if err != nil {
		return preview, err
	}
	if preview.Diff, err = p.node.Diff(changes, hidden.Covers); err != nil {
		return preview, err
	}
	for _, path := range p.conflicts {
		preview.Diff = fmt.Appendf(preview.Diff, "%s: changed on the node too; the push is refused without --overwrite\n", queue.Quote(path))
	}
	for _, path := range p.drifted {
		preview.Diff = fmt.Appendf(preview.Diff, "%s: changed on the node; stays without --overwrite\n", queue.Quote(path))
	}
	preview.Deleted = slices.DeleteFunc(install.Deleted(changes), isStaying.Covers)

	isLost := host.NewPathSet(proposal.Lost)
	dirs := slices.DeleteFunc(p.directoriesBelow(host.NewPathSet(proposal.Compared)), func(dir string) bool {
		return p.swept.Covers(dir) || isLost.Covers(dir)
	})
	extras, err := p.node.Extras(dirs, func(path string) bool { return p.keeps(path) && !isLost.Covers(path) })
	if err != nil {
		extras = append(extras, moreExtras)
	}
	for _, path := range extras {
		if p.state.Rules.Mirrors(path) && !isLost.Covers(path) {
			preview.Diff = fmt.Appendf(preview.Diff, "%s: only on the node; stays without --overwrite\n", queue.Quote(path))
		} else {
			preview.Extras = append(preview.Extras, path)
		}
	}
	return preview, nil
}

// fillShown gives the files the contents that may be shown, and returns the paths of the others. Those keep their digests,
// which differ from any content.
func (p *plan) fillShown(ctx context.Context, proposal *Proposal) (hidden host.PathSet, err error) {
	hidden = host.NewPathSet(proposal.Secret)
	p.contents.Add(proposal.Contents)
	shown := 0
	for path, version := range p.versions {
		_, isSent := p.contents.Get(version.Content)
		hidden[path] = hidden[path] || version.Secret
		if isSent || p.readOwn(version) {
			continue
		}
		shown++
		if shown > maxShown || hidden.Covers(path) {
			hidden[path] = true
			delete(p.versions, path)
		}
	}
	err = p.fetch(ctx)
	for path := range p.versions {
		hidden[path] = true
	}
	return hidden, err
}
