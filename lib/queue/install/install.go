// Package install reads and writes the files of pushes. A Scanner describes those of a server. Node.Compare finds what a Job
// changes there, and Node.Install replaces all of those files or none, even across a crash.
package install

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"iwx/lib/queue"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// Node is a server that receives pushed files. The caller runs one push at a time.
type Node struct{ host.Paths }

// KeptIn returns the directory in which a node keeps the files that an entry has replaced, each under its full path.
func KeptIn(p host.Paths, op queue.OpID) string {
	return filepath.Join(p.Replaced, fmt.Sprintf("%d-%d", op.Epoch, op.Seq))
}

// journal is what a server remembers between pushes. It is saved before the first file is touched, and again when the
// check has passed; that second save commits the push. Unlike JSON, gob keeps file names that are not UTF-8.
type journal struct {
	Op        queue.OpID
	Changes   []Change     // of a push that has not ended
	Reloaded  host.PathSet // the paths for which that push has a reload
	Committed bool

	Pending map[string]bool // paths that have changed, and whose reload has not succeeded yet
	Mark    Mark
}

// Mark says how far a server's tracked files have come.
type Mark struct {
	Server  string     // its ID
	Start   uint64     // its first own entry; the mark of another installation does not count
	Reached queue.OpID // the last entry that has installed files
	Through queue.OpID // the entry whose files those were, which is later if the server has taken a correction early
}

// Mark returns the mark of a server whose first own entry is start.
func (n Node) Mark(server string, start uint64) (Mark, error) {
	j, err := loadJournal(n.Paths)
	if err != nil || j.Mark.Server != server || j.Mark.Start != start {
		return Mark{Server: server, Start: start}, err
	}
	return j.Mark, nil
}

// SetMark replaces the mark, for files that have changed in another way than by Install.
func (n Node) SetMark(mark Mark) error {
	j, err := loadJournal(n.Paths)
	if err != nil {
		return err
	}
	j.Mark = mark
	return j.save(n.Paths)
}

func journalFile(p host.Paths) string { return filepath.Join(p.Replaced, "journal") }

func loadJournal(p host.Paths) (*journal, error) {
	j := &journal{Pending: map[string]bool{}}
	if err := ReadGob(journalFile(p), j); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fault.Hint(fmt.Errorf("cannot read %s: %w", journalFile(p), err), "if it is damaged, remove it")
	}
	return j, nil
}

func (j *journal) save(p host.Paths) error { return WriteGob(journalFile(p), j) }

// ReadGob reads a file that WriteGob has written.
func ReadGob(path string, value any) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return gob.NewDecoder(bytes.NewReader(data)).Decode(value)
}

// WriteGob replaces a private file with a value, and creates its directory if necessary.
func WriteGob(path string, value any) error {
	var b bytes.Buffer
	if err := gob.NewEncoder(&b).Encode(value); err != nil {
		return err
	}
	if dir := filepath.Dir(path); !atomicfile.Exists(dir) {
		if err := errors.Join(atomicfile.MkdirAll(dir, 0o700), atomicfile.SyncDir(filepath.Dir(dir))); err != nil {
			return err
		}
	}
	return atomicfile.Write(path, b.Bytes(), 0o600)
}

// Shell runs a check or a reload.
type Shell func(line string) error

// Install writes the files of a job that differ, and runs all of its checks and then all of its reloads. If writing or a
// check fails, it restores everything. It lists the files that it has replaced or deleted on out; see ReadOutput.
// Repeating it is safe.
func (n Node) Install(ctx context.Context, job *Job, shell Shell, out io.Writer) error {
	j, err := n.recoverJournal(job.Op, out)
	if err != nil {
		return err
	}
	j.Op, j.Reloaded, j.Committed = job.Op, job.reloaded(), false
	if j.Changes, err = n.Compare(ctx, job); err != nil {
		return err
	}
	if j.Changes != nil {
		n.chooseStashes(j, job)
		if err := j.save(n.Paths); err != nil {
			return err
		}
	}
	what, was := job.describe(n.Root)
	cause := j.write()
	if cause != nil {
		err = fault.Errorf("%w; nothing was changed", cause)
	} else if cause = job.check(shell); cause != nil {
		err = fault.Errorf("the check failed, so the old %s %s restored: %w", what, was, cause)
	}
	if err != nil {
		if restoreErr := n.rollBack(j); restoreErr != nil {
			return fault.Errorf("cannot restore the old files: %v; the push failed with: %w", restoreErr, cause)
		}
		return err
	}

	if job.Mark != (Mark{}) {
		j.Mark = job.Mark
	}
	if err := n.commit(j, out); err != nil {
		return err
	}
	pending := len(j.Pending)
	failure := job.reload(j.Pending, shell)
	if len(j.Pending) != pending {
		err = j.save(n.Paths)
	}
	if failure != nil {
		return fault.Errorf("%s %s installed, but the reload failed: %w", what, was, failure)
	}
	return err
}

// Recover cleans up after a crash, so that the files are as before or as after the interrupted push. op is the entry that
// is about to run.
func (n Node) Recover(op queue.OpID, out io.Writer) error {
	_, err := n.recoverJournal(op, out)
	return err
}

func (n Node) recoverJournal(op queue.OpID, out io.Writer) (*journal, error) {
	j, err := loadJournal(n.Paths)
	switch {
	case err != nil || j.Changes == nil:
		return j, err
	case !j.Committed && !op.After(j.Op):
		return j, n.rollBack(j)
	}
	// An earlier entry that was cut short has since been skipped or marked as done, so the operator has accepted its
	// files as they are.
	return j, n.commit(j, out)
}

// write makes the changes. Whatever takes time or space comes first, so that the files then change almost at once.
func (j *journal) write() error {
	for _, stash := range j.stashes() {
		if err := atomicfile.MkdirAll(stash, 0o700); err != nil {
			return fmt.Errorf("cannot create %s for the old files: %w", stash, fault.Cause(err))
		}
	}
	for i, c := range j.Changes {
		var err error
		switch {
		case c.Kind == queue.ItemGone:
			err = move(c.Target, j.oldFile(i))
		case c.Kind == queue.ItemFile:
			err = create(j.newFile(i), bytes.NewReader(c.content), c.New, !j.isLarge())
		case c.Kind == queue.ItemLink:
			err = symlink(j.newFile(i), string(c.content), c.New)
		case c.Old == nil:
			if err = os.Mkdir(c.Target, 0o700); err == nil {
				err = setDirectory(c.Target, c.New)
			}
		default:
			err = setDirectory(c.Target, c.New)
		}
		if err == nil && c.replaces() && c.Kind != queue.ItemGone {
			err = os.Link(c.Target, j.oldFile(i))
			if err != nil { // The stash is on another file system, the file is mounted, or there are no links.
				err = copyFile(c.Target, j.oldFile(i))
			}
		}
		if err != nil {
			return fmt.Errorf("cannot write %s: %w", c.Target, fault.Cause(err)) // A temporary name means nothing to the operator.
		}
	}
	if err := j.sync(); err != nil {
		return err
	}
	for i, c := range j.Changes {
		if c.isDir() || c.Kind == queue.ItemGone {
			continue
		}
		if err := move(j.newFile(i), c.Target); err != nil {
			return fmt.Errorf("cannot replace %s: %w", c.Target, fault.Cause(err))
		}
	}
	return j.sync()
}

// rollBack undoes the changes, however far they or an earlier rollBack have got.
func (n Node) rollBack(j *journal) (err error) {
	for i, c := range slices.Backward(j.Changes) {
		if c.After != 0 {
			if _, err := os.Lstat(j.oldFile(c.After - 1)); err != nil {
				continue // What was in the way is still there, or is back.
			}
		}
		var undoErr error
		switch {
		case c.replaces():
			undoErr = move(j.oldFile(i), c.Target)
		case c.Old != nil:
			undoErr = setDirectory(c.Target, *c.Old)
		default:
			undoErr = os.Remove(c.Target)
		}
		for _, e := range []error{undoErr, os.Remove(j.newFile(i))} {
			// A new directory stays if another program has put something into it.
			if e != nil && !errors.Is(e, fs.ErrNotExist) && !errors.Is(e, syscall.ENOTEMPTY) && !errors.Is(e, syscall.EROFS) {
				err = errors.Join(err, e)
			}
		}
	}
	if err != nil {
		return err
	}
	return n.end(j)
}

// commit makes the changes final, and moves the old files to KeptIn.
func (n Node) commit(j *journal, out io.Writer) error {
	if j.Changes == nil {
		return j.save(n.Paths)
	}
	j.Committed = true
	for _, c := range j.Changes {
		if c.Kind != queue.ItemParent && j.Reloaded.Covers(c.Path) {
			j.Pending[c.Path] = true
		}
	}
	if err := j.save(n.Paths); err != nil {
		return err
	}
	if err := n.saveReceipt(j); err != nil {
		return err
	}
	isDeleted := lists.Set(Deleted(j.Changes))
	for i, c := range j.Changes {
		if err := atomicfile.Remove(j.newFile(i)); err != nil {
			return err
		}
		if _, err := os.Lstat(j.oldFile(i)); err != nil {
			continue
		}
		// An entry replaces a file twice if somebody edits it between two attempts.
		kept := filepath.Join(KeptIn(n.Paths, j.Op), c.Path)
		for atomicfile.Exists(kept) {
			kept += "~"
		}
		err := os.MkdirAll(filepath.Dir(kept), 0o700)
		if err == nil {
			err = move(j.oldFile(i), kept)
		}
		if err != nil {
			return fmt.Errorf("cannot keep the old %s: %w", c.Path, err)
		}
		if isDeleted[c.Path] {
			fmt.Fprintf(out, "%s%s%s%s\n", deletedPrefix, queue.Quote(c.Path), deletedInfix, queue.Quote(kept))
		} else {
			fmt.Fprintf(out, "%s%s as %s\n", replacedPrefix, queue.Quote(c.Path), queue.Quote(kept))
		}
	}
	return n.end(j)
}

// end forgets the changes, once their outcome is on disk.
func (n Node) end(j *journal) error {
	if err := j.sync(); err != nil {
		return err
	}
	for _, stash := range j.stashes() {
		_ = os.Remove(stash) // It is empty by now, and harmless if it stays.
	}
	j.Changes, j.Reloaded = nil, nil
	return j.save(n.Paths)
}

// isLarge reports whether flushing the file systems takes less time than flushing each file.
func (j *journal) isLarge() bool { return len(j.Changes) > 100 }

// sync makes the names in the directories of the changes durable. The stashes come first, so that no old file is lost.
func (j *journal) sync() error {
	var dirs []string
	for _, stash := range j.stashes() {
		dirs = append(dirs, stash, filepath.Dir(stash))
	}
	dirs = append(dirs, lists.Unique(lists.Map(j.Changes, func(c Change) string { return filepath.Dir(c.Target) }))...)
	flush := atomicfile.SyncDir
	if j.isLarge() {
		flush = atomicfile.SyncFileSystem
		dirs = slices.Collect(maps.Values(lists.ByKey(dirs, mountOf)))
	}
	for _, dir := range dirs {
		if err := flush(dir); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
			return err
		}
	}
	return nil
}

// Prune removes the replaced files that have been kept for longer than keep.
func (n Node) Prune(keep time.Duration, now time.Time) error {
	dirs, err := atomicfile.ReadDir(n.Replaced)
	for _, dir := range dirs {
		info, statErr := dir.Info()
		if statErr != nil || !dir.IsDir() || strings.HasPrefix(dir.Name(), hiddenPrefix) { // A stash is still needed.
			continue
		}
		if age := wait.Since(info.ModTime(), now); age > keep && age != wait.Long {
			err = errors.Join(err, os.RemoveAll(filepath.Join(n.Replaced, dir.Name())))
		}
	}
	return err
}
