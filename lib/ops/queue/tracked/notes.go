package tracked

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/input"
)

// Cause is why a server's file differs from the tracked version.
type Cause int

// The causes. Notes has only those up to Inherited.
const (
	Edited    Cause = iota // no other cause is known
	Generated              // the check or the reload of a push has written it, as postmap(1) does
	Doubtful               // on the manager: it has changed during those commands, but on no node so far
	Inherited              // it already differed when the server took over or gave up the manager's role
	Undone                 // a push of this version was undone
	Cancelled              // or cancelled
	Excepted               // this server keeps its own version
)

// Note is what a server remembers about one of its files. It counts for as long as the file stays as it is.
type Note struct {
	Version queue.Item
	Cause   Cause
	Entry   queue.OpID // for Doubtful: the push

	// A manager keeps a copy of its edit before it runs earlier commands late, since those may overwrite the file.
	HasCopy bool
	Copy    []byte
}

// Notes describes this server's disk, so it is in no backup and stays with the server when its role changes.
type Notes struct {
	Server string // its ID
	Epoch  uint64 // the last one in which it has reviewed its files as the manager
	Files  map[string]Note
}

// CauseOf returns the noted cause of a version.
func (n *Notes) CauseOf(version *queue.Item) Cause {
	if note, found := n.Files[version.Path]; found && note.Version.HasContentOf(version) {
		return note.Cause
	}
	return Edited
}

// Add notes the cause of some versions.
func (n *Notes) Add(cause Cause, versions ...queue.Item) {
	for _, version := range versions {
		n.Files[version.Path] = Note{Version: version, Cause: cause}
	}
}

func notesFile(server *local.Server) string { return filepath.Join(server.Replaced, "notes") }

func readNotes(server *local.Server) (*Notes, error) {
	notes := &Notes{Files: map[string]Note{}}
	err := install.ReadGob(notesFile(server), notes)
	if errors.Is(err, fs.ErrNotExist) || err == nil && notes.Server != server.Identity.NodeID {
		return &Notes{Server: server.Identity.NodeID, Files: map[string]Note{}}, nil
	}
	if err != nil {
		return nil, fault.Hint(fmt.Errorf("cannot read %s: %w", notesFile(server), err), "if it is damaged, remove it")
	}
	return notes, nil
}

// ChangeNotes calls change with the latest notes, and saves the result.
func (s *Set) ChangeNotes(ctx context.Context, change func(*Notes)) error {
	if err := atomicfile.MkdirAll(s.server.Replaced, 0o700); err != nil {
		return err
	}
	lock, err := input.Wait(ctx, func() (*os.File, error) { return flock.File(notesFile(s.server)+".lock", flock.Lock) })
	if err != nil {
		return err
	}
	defer lock.Close()
	notes, err := readNotes(s.server)
	if err != nil {
		return err
	}
	change(notes)
	s.Notes = notes
	return install.WriteGob(notesFile(s.server), notes)
}

// DropNotes forgets the notes about some paths, which have been pushed.
func (s *Set) DropNotes(ctx context.Context, paths []string) error {
	var noted []string
	for _, path := range paths {
		if _, found := s.Notes.Files[path]; found {
			noted = append(noted, path)
		}
	}
	if noted == nil {
		return nil
	}
	return s.ChangeNotes(ctx, func(notes *Notes) {
		for _, path := range noted {
			delete(notes.Files, path)
		}
	})
}
