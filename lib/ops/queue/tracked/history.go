package tracked

import (
	"context"
	"slices"

	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/sys/host"
)

// History is what the latest pushes of some paths have given the nodes, whether or not they are tracked.
type History struct {
	Last    baseline.Files   // the versions of the last pushes to all nodes that are in effect
	Partial []baseline.Files // those of later pushes to some nodes

	undone []undonePush // those that were undone since, newest first
}

type undonePush struct {
	seq   uint64
	files baseline.Files
}

// ReadHistory reads the pushes of some paths, back to the last one for all nodes. It passes over the entries in ignored.
// An erased push leaves the versions of its paths unknown.
func ReadHistory(ctx context.Context, server *local.Server, key queue.DigestKey, paths []string, ignored map[uint64]bool) (*History, error) {
	pushes, err := server.Store.PushesOf(ctx, paths)
	if err != nil {
		return nil, err
	}
	h := &History{Last: baseline.Files{}}
	settled := host.PathSet{} // the paths whose earlier pushes do not matter
	read := map[uint64]bool{}
	for _, pushed := range pushes {
		if ignored[pushed.Seq] || pushed.IsVoided && !pushed.IsUndone || settled.Covers(pushed.Path) {
			continue
		}
		isForAll := pushed.Targets.Scope != queue.ScopeNodes && !pushed.IsUndone
		if !read[pushed.Seq] {
			read[pushed.Seq] = true
			versions, err := versionsIn(ctx, server, key, pushed.Seq)
			if err != nil {
				return nil, err
			}
			versions = slices.DeleteFunc(versions, func(v queue.Item) bool { return settled.Covers(v.Path) })
			h.add(pushed.Seq, versions, isForAll, pushed.IsUndone)
		}
		settled[pushed.Path] = isForAll
		if isForAll && !slices.ContainsFunc(paths, func(name string) bool { return !settled.Covers(name) }) {
			break
		}
	}
	return h, nil
}

// add adds the versions of a push that came before those that the history has.
func (h *History) add(seq uint64, versions []queue.Item, isForAll, isUndone bool) {
	if isForAll {
		h.Last.Prepend(versions)
		return
	}
	files := baseline.Files{}
	files.Prepend(versions)
	if isUndone {
		h.undone = append(h.undone, undonePush{seq, files})
		return
	}
	h.Partial = append(h.Partial, files)
}

// versionsIn returns the versions of an entry's files, or none if it is erased.
func versionsIn(ctx context.Context, server *local.Server, key queue.DigestKey, seq uint64) ([]queue.Item, error) {
	record, err := server.Store.Record(ctx, seq)
	if err != nil {
		return nil, err
	}
	push := record.Push()
	if push == nil {
		return nil, nil
	}
	return VersionsOf(key, push.Items), nil
}

// UndoneAs returns the push that gave the nodes this version of a file or a link, or deleted it, and was then undone. It
// returns 0 if there is none.
func (h *History) UndoneAs(version queue.Item) uint64 {
	if version.Kind.IsDir() || HasVersion(h.Last, version) {
		return 0
	}
	for _, push := range h.undone {
		_, isNamed := push.files[version.Path]
		if !isNamed && !push.files.Closed(version.Path) {
			continue
		}
		if HasVersion(push.files, version) || HasContent(push.files, version) && !HasContent(h.Last, version) {
			return push.seq
		}
	}
	return 0
}
