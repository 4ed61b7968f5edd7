package receive

import (
	"bytes"
	"context"
	"maps"
	"math"
	"slices"

	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
)

// Every content that a server installs has matched a digest in its own log, so it need not trust the source.

// fill gives the plan's files their contents. Where the manager no longer has an old one, the newest version stands in.
func (p *plan) fill(ctx context.Context) error {
	if err := p.fetch(ctx); err != nil {
		return err
	}
	for path, version := range p.versions {
		switch newest := p.set.Version(path); {
		case newest.Kind == queue.ItemFile:
			file := p.files[path]
			file.Item = *newest // with its mode, since it may be a secret by now
			p.versions[path], p.files[path] = newest, file
		case p.state.Files[path].Entry.IsOneOff:
			p.versions[path] = version
		default: // It is deleted or untracked by now.
			delete(p.versions, path)
			delete(p.files, path)
		}
	}
	if err := p.fetch(ctx); err != nil || len(p.versions) == 0 {
		return err
	}
	missing := slices.Sorted(maps.Keys(p.versions))
	if p.server.IsManager() {
		return fault.New(fault.Failed, "no server has the pushed version of %s any more", tracked.QuoteAll(missing))
	}
	return fault.New(fault.Failed, "cannot find the pushed version of %s on any server; on the manager: iwx-queue push --force --overwrite %s",
		tracked.QuoteAll(missing[:1]), tracked.Arguments(missing))
}

// fetch looks for the contents of the versions, and removes those from them that it has found.
func (p *plan) fetch(ctx context.Context) error {
	var digests [][]byte
	isAsked := map[string]bool{}
	for _, version := range p.versions {
		if _, has := p.contents.Get(version.Content); !has && !isAsked[string(version.Content)] && !p.readOwn(version) {
			digests, isAsked[string(version.Content)] = append(digests, version.Content), true
		}
	}
	if err := p.fetchDigests(ctx, digests); err != nil {
		return err
	}
	for path, version := range p.versions {
		if content, has := p.contents.Get(version.Content); has {
			file := p.files[path]
			file.Content = content
			p.files[path] = file
			delete(p.versions, path)
		}
	}
	return nil
}

// readOwn adds the content of this server's file if that has the digest of a version, as when only its mode changes.
func (r *receiver) readOwn(version *queue.Item) bool {
	content, err := r.node.ReadFile(version.Path)
	if err != nil || !bytes.HasPrefix(r.contents.Key.Of(content), version.Content) {
		return false
	}
	r.contents.Add([][]byte{content})
	return true
}

// fetchDigests adds the contents that the manager has for some digests.
func (r *receiver) fetchDigests(ctx context.Context, digests [][]byte) error {
	if digests == nil {
		return nil
	}
	if !r.server.IsManager() {
		return r.contents.FetchContents(ctx, r.server, digests)
	}
	contents, _, err := tracked.Contents(ctx, r.server, digests, math.MaxInt)
	r.contents.Add(contents)
	return err
}
