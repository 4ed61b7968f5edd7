// Package mailcopy keeps a second copy of new mail on the standby until the mirror has it.
//
// The manager watches the mailboxes with inotify(7) and sends each message as soon as Dovecot has stored it. Delivery
// does not wait for that. The standby keeps the copies in a spool, and a failover adds them to the mailboxes.
//
// The standby sends one line, the Unix time from which it wants messages. From then on only the manager sends: frames,
// each a line of JSON that is followed by the message, if there is one.
package mailcopy

import (
	"bufio"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/mail/maildir"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/wait"
)

// frame announces a message. A frame without any field says that everything so far has been sent.
type frame struct {
	Path     []byte `json:"path,omitempty"` // a maildir.Path, which need not be UTF-8
	Size     int64  `json:"size,omitempty"`
	Received int64  `json:"received,omitempty"` // Unix time
	Deleted  bool   `json:"deleted,omitempty"`
	Error    string `json:"error,omitempty"` // why the manager gives up
}

// heartbeat is the longest pause between two frames.
const heartbeat = 5 * time.Second

// readFrame reads a frame, and also returns its line, which is valid until the next read.
func readFrame(in *bufio.Reader) (f frame, line []byte, err error) {
	if line, err = in.ReadSlice('\n'); err == nil {
		err = json.Unmarshal(line, &f)
	}
	if err == nil && f.Path != nil && !maildir.Path(f.Path).Valid() {
		err = fmt.Errorf("%.200q is not the path of a message", f.Path)
	}
	return f, line, err
}

// Spool is the directory with the copies. Each file is a frame and its message.
type Spool string

// SpoolOf returns the spool of the mirror in a directory.
func SpoolOf(mirror string) Spool { return Spool(filepath.Join(mirror, "new-mail")) }

// file returns the name of a copy. It depends on the folder, since a move adds the message to one and then deletes it
// from the other.
func (s Spool) file(p maildir.Path) string {
	folder := filepath.Dir(filepath.Dir(string(p)))
	return filepath.Join(string(s), fmt.Sprintf("%.8x-%.16x", sha256.Sum256([]byte(p.Home())), sha256.Sum256([]byte(folder+p.ID()))))
}

// stamp is the file whose time says until when the spool is complete.
func (s Spool) stamp() string { return filepath.Join(string(s), ".complete") }

// Complete returns when the spool last had all new mail, the zero time if it never had.
func (s Spool) Complete() time.Time {
	info, err := os.Stat(s.stamp())
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// Receive asks Send on conn for the messages from since on, and stores them until the connection ends or falls
// silent. It always returns an error. It calls complete whenever the spool has everything.
func (s Spool) Receive(conn io.ReadWriteCloser, since time.Time, complete func()) error {
	if err := atomicfile.MkdirAll(string(s), 0o700); err != nil {
		return err
	}
	if _, err := fmt.Fprintln(conn, since.Unix()); err != nil {
		return err
	}
	const patience = 2 * time.Minute // the manager first has to find all folders
	silence := time.AfterFunc(patience, func() { conn.Close() })
	defer silence.Stop()
	for in := bufio.NewReader(conn); ; silence.Reset(patience) {
		f, line, err := readFrame(in)
		switch {
		case err != nil:
		case f.Error != "":
			err = errors.New(f.Error)
		case f.Path == nil:
			if err = atomicfile.SyncDir(string(s)); err == nil {
				err = os.WriteFile(s.stamp(), []byte("\n"), 0o600)
			}
			complete()
		case f.Deleted:
			err = atomicfile.Remove(s.file(maildir.Path(f.Path)))
		default:
			err = s.store(f, line, in)
		}
		if err != nil {
			return err
		}
	}
}

// store writes a copy to disk. Receive syncs its name before it declares the spool complete.
func (s Spool) store(f frame, line []byte, text io.Reader) error {
	file, err := os.OpenFile(filepath.Join(string(s), ".part"), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	if _, err = file.Write(line); err == nil {
		_, err = io.CopyN(file, text, f.Size)
	}
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), s.file(maildir.Path(f.Path)))
}

// copies returns the files of the messages, those of each mailbox together.
func (s Spool) copies() ([]fs.DirEntry, error) {
	entries, err := atomicfile.ReadDir(string(s))
	return slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return strings.HasPrefix(e.Name(), ".") }), err
}

// Prune removes the copies that arrived before a time.
func (s Spool) Prune(before time.Time) error {
	entries, err := s.copies()
	for _, e := range entries {
		if info, gone := e.Info(); gone == nil && wait.FileOlder(info.ModTime(), before) {
			_ = os.Remove(filepath.Join(string(s), e.Name())) // Receive may have removed it
		}
	}
	return err
}

// Restore adds the copies that the mailboxes below root lack, and returns their number. It calls seen for each copy,
// added or not, and continues after errors. The caller syncs the file system. Repeating it is safe.
func (s Spool) Restore(root string, seen func(maildir.Path)) (count int, err error) {
	entries, err := s.copies()
	adder := &maildir.Adder{Root: root}
	for _, e := range entries {
		added, failed := restore(filepath.Join(string(s), e.Name()), adder, seen)
		if err = cmp.Or(err, failed); added {
			count++
		}
	}
	return count, err
}

func restore(name string, adder *maildir.Adder, seen func(maildir.Path)) (added bool, err error) {
	file, err := os.Open(name)
	if err != nil {
		return false, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return false, err
	}
	in := bufio.NewReader(file)
	f, line, err := readFrame(in)
	if err != nil || info.Size() != int64(len(line))+f.Size {
		return false, nil // this server lost power while it wrote the file
	}
	if added, err = adder.Add(maildir.Path(f.Path), time.Unix(f.Received, 0), in, nil); err == nil {
		seen(maildir.Path(f.Path))
	}
	return added, err
}
