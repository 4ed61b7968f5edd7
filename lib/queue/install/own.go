package install

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"iwx/lib/queue"
	"iwx/lib/sys/lists"
)

// A former manager runs some commands late, after files that it had pushed in the meantime. Such a command must not
// leave those files in an older state. So the server saves its own version of them before it becomes a node, and puts
// that back when it reaches the push in the queue.

func (n Node) ownVersionFile(op queue.OpID) string {
	return filepath.Join(KeptIn(n.Paths, op), ".iwx-own")
}

// SaveOwnVersion saves the files of a push as this server has them now. Repeating it is safe.
func (n Node) SaveOwnVersion(ctx context.Context, op queue.OpID, push *queue.Push) error {
	reader := Reader{Paths: n.Paths, Delete: push.Deletes(), maxFile: maxTotal}
	if err := reader.Read(ctx, nil); err != nil {
		return err
	}
	pushed, gone := map[string]bool{}, []queue.Item{}
	for _, item := range push.Items {
		if item.Kind == queue.ItemParent {
			continue
		}
		pushed[item.Path] = true
		if _, err := os.Lstat(filepath.Join(n.Root, item.Path)); errors.Is(err, fs.ErrNotExist) {
			gone = append(gone, queue.Item{Kind: queue.ItemGone, Path: item.Path})
			continue
		}
		if err := reader.add(ctx, item.Path); err != nil {
			return err
		}
	}
	// Only a push that deletes has a say about the other files in its directories.
	items := lists.Filter(reader.Items, func(item queue.Item) bool { return reader.Delete || pushed[item.Path] })
	own := queue.Push{Items: append(items, gone...), Reload: push.Reload, IfChanged: true}
	return writeGob(n.ownVersionFile(op), own)
}

// OwnVersion returns the push that restores what SaveOwnVersion has saved for an entry, or nil if there is none. It has
// no check, and reloads only if a file has changed.
func (n Node) OwnVersion(op queue.OpID) (*queue.Push, error) {
	own := &queue.Push{}
	err := readGob(n.ownVersionFile(op), own)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return own, err
}
