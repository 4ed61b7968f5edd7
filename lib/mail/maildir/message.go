package maildir

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/sys/atomicfile"
)

// Path is the file of a message, relative to the directory of all mailboxes: DOMAIN/NAME/Maildir[/.FOLDER]/new/FILE,
// or the same with cur.
type Path string

// Valid reports whether p has that form.
func (p Path) Valid() bool {
	parts := strings.Split(string(p), "/")
	n := len(parts)
	return (n == 5 || n == 6 && strings.HasPrefix(parts[3], ".")) && parts[2] == inbox && (parts[n-2] == "new" || parts[n-2] == "cur") &&
		!slices.ContainsFunc(parts, func(part string) bool { return part == "" || part == "." || part == ".." })
}

// Home returns the directory of the mailbox, DOMAIN/NAME.
func (p Path) Home() string { return strings.Join(strings.SplitN(string(p), "/", 3)[:2], "/") }

// ID identifies the message among all mailboxes. It stays the same when the message is read or flagged.
func (p Path) ID() string {
	id, _, _ := strings.Cut(filepath.Base(string(p)), ":")
	return p.Home() + "/" + id
}

// Since calls visit for each message in a folder below root that was put there at t or later.
func Since(root, folder string, t time.Time, visit func(Path) error) error {
	for _, dir := range []string{folder + "/new", folder + "/cur"} {
		info, err := os.Lstat(dir)
		if errors.Is(err, fs.ErrNotExist) || err == nil && info.ModTime().Unix() < t.Unix() { // a time in the future must not hide messages
			continue
		}
		entries, err := os.ReadDir(dir)
		for _, e := range entries {
			word, _, _ := strings.Cut(e.Name(), ".") // a Maildir name begins with the time
			if saved, _ := strconv.ParseInt(word, 10, 64); err == nil && saved >= t.Unix() && e.Type().IsRegular() {
				err = visit(Path(strings.TrimPrefix(dir, root+"/") + "/" + e.Name()))
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Header returns the beginning of a message, with at least the Received lines that this cluster has added.
func Header(file string) ([]byte, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, 16<<10))
}

// Delivery identifies a delivered message by its header, without the lines that Dovecot has added. So it is the
// same if Postfix delivers the message again after a power cut. It is "" for a message that a client has stored.
func Delivery(header []byte) string {
	_, rest, _ := bytes.Cut(header, []byte("\nReceived: "))
	own, rest, found := bytes.Cut(rest, []byte("\nReceived: "))
	if !found || !bytes.Contains(own, []byte(" with LMTP")) {
		return ""
	}
	return fmt.Sprintf("%x", sha256.Sum256(rest[:min(len(rest), 4<<10)])) // it begins with Postfix's queue ID
}

// Adder adds messages to the mailboxes below Root, unless they are there. Dovecot may be running. Adder remembers
// the last mailbox, so the caller passes the messages of each together.
type Adder struct {
	Root string
	Sync bool // each message, before it appears

	home   string
	ids    map[string]bool
	bySize bySize
}

// Add stores a message, and creates its folder if necessary. It reports false if the mailbox already has the message,
// in any folder. accept, if not nil, can refuse the message by its header.
func (a *Adder) Add(p Path, received time.Time, text io.Reader, accept func(header []byte) bool) (added bool, err error) {
	if !p.Valid() {
		return false, fmt.Errorf("%.200q is not the path of a message", p)
	}
	if err := a.open(p.Home()); err != nil || a.ids[p.ID()] {
		return false, err
	}
	root, err := os.Stat(a.Root)
	if err != nil {
		return false, err
	}
	uid, gid := atomicfile.Owner(root)
	temporary := filepath.Join(a.Root, ".iwx-message")
	file, err := os.OpenFile(temporary, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return false, err
	}
	defer os.Remove(temporary)
	defer file.Close()
	if _, err := io.Copy(file, text); err != nil {
		return false, err
	}
	header, err := Header(temporary)
	if err != nil || accept != nil && !accept(header) || a.bySize.take(temporary) {
		return false, err
	}
	if err := errors.Join(file.Chown(uid, gid), os.Chtimes(temporary, received, received)); err != nil {
		return false, err
	}
	if a.Sync {
		if err := file.Sync(); err != nil {
			return false, err
		}
	}
	folder := filepath.Dir(filepath.Dir(string(p)))
	for _, dir := range []string{filepath.Dir(p.Home()), p.Home(), p.Home() + "/" + inbox, folder, folder + "/tmp", folder + "/cur", folder + "/new"} {
		dir = filepath.Join(a.Root, dir)
		if err = os.Mkdir(dir, 0o700); err == nil {
			err = os.Lchown(dir, uid, gid)
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return false, err
		}
	}
	a.ids[p.ID()] = true
	return true, atomicfile.RenameNew(temporary, filepath.Join(a.Root, string(p)))
}

// open lists the messages of a mailbox.
func (a *Adder) open(home string) error {
	if a.home == home {
		return nil
	}
	files, err := messagesIn(filepath.Join(a.Root, home))
	if err != nil {
		return err
	}
	a.home, a.ids, a.bySize = home, map[string]bool{}, bySize{files: map[int64][]string{}, sums: map[[sha256.Size]byte]int{}}
	for key, file := range files {
		a.ids[home+"/"+key.id] = true
		_, word, _ := strings.Cut(key.id, ",S=") // saves a system call for each message
		word, _, _ = strings.Cut(word, ",")
		size, err := strconv.ParseInt(word, 10, 64)
		if err != nil {
			info, err := os.Lstat(file)
			if err != nil {
				continue // it was deleted
			}
			size = info.Size()
		}
		a.bySize.files[size] = append(a.bySize.files[size], file)
	}
	return nil
}
