package tracked

import (
	"bytes"
	"context"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/state"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// The manager's state has the content of every pushed file. A new manager lacks what was pushed since the last backup,
// and finds that among its own files and the nodes'.

// Contents returns those contents with some short digests that the manager has or can find, up to about sizeBytes. next is
// the position of the first digest that it has not looked for, or 0.
func Contents(ctx context.Context, server *local.Server, digests [][]byte, sizeBytes int) (contents [][]byte, next int, err error) {
	var rows map[string]baseline.Row // by digest
	size := 0
	for i, digest := range digests {
		content, found, err := server.Store.FileContent(ctx, digest)
		if err == nil && !found && rows == nil {
			rows, err = rowsByDigest(ctx, server)
		}
		if row, isPushed := rows[string(digest)]; err == nil && !found && isPushed {
			content, found, err = refill(ctx, server, row)
		}
		if err != nil {
			return nil, 0, err
		}
		size += len(content)
		if size > sizeBytes && contents != nil {
			return contents, i, nil
		}
		if found {
			contents = append(contents, content)
		}
	}
	return contents, 0, nil
}

func rowsByDigest(ctx context.Context, server *local.Server) (map[string]baseline.Row, error) {
	history, err := server.Store.Revisions(ctx)
	if err != nil {
		return nil, err
	}
	rows := map[string]baseline.Row{}
	for _, entry := range history.Entries {
		for i := range entry.Files {
			if version := &entry.Files[i]; version.Kind == queue.ItemFile {
				rows[string(version.Content)] = baseline.Row{Item: version, Entry: entry}
			}
		}
	}
	return rows, nil
}

// refillAll stores the missing contents of the tracked files, before anybody edits the last copy of one.
func (s *Set) refillAll(ctx context.Context) error {
	stored, err := s.server.Store.StoredDigests(ctx)
	if err != nil {
		return err
	}
	for _, row := range s.Files {
		if row.Kind != queue.ItemFile || stored[string(row.Content)] {
			continue
		}
		if _, stored[string(row.Content)], err = refill(ctx, s.server, row); err != nil {
			return err
		}
	}
	return nil
}

// refill finds and stores the content of a row.
func refill(ctx context.Context, server *local.Server, row baseline.Row) (content []byte, found bool, err error) {
	content, found, err = FindContent(ctx, server, row.Item)
	if err != nil || !found {
		return nil, false, err
	}
	files := state.Files{Contents: map[string][]byte{string(row.Content): content}, IsTracked: !row.Entry.IsOneOff}
	return content, true, server.Store.RefillFiles(ctx, row.Entry.Seq, files)
}

// FindContent looks for the content of a version in the manager's own file, and then in those of the nodes.
func FindContent(ctx context.Context, server *local.Server, version *queue.Item) (content []byte, found bool, err error) {
	key, err := ManagerKey(server)
	if err != nil {
		return nil, false, err
	}
	content, err = input.Wait(ctx, func() ([]byte, error) { return install.Node{Paths: server.Paths}.ReadFile(version.Path) })
	if err == nil && bytes.HasPrefix(key.Of(content), version.Content) {
		return content, true, nil
	}
	members, err := server.Store.Statuses(ctx)
	if err != nil {
		return nil, false, err
	}
	reachable := lists.Filter(members, func(n cluster.Node) bool { return n.QueueState() != cluster.StateUnreachable })
	for node := range slices.Chunk(reachable, 1) {
		answer := AskNodes(ctx, server, key, node, Question{Read: version.Path})[0]
		if answer.Error == "" && bytes.HasPrefix(key.Of(answer.Content), version.Content) {
			return answer.Content, true, nil
		}
	}
	return nil, false, ctx.Err()
}
