// Package maildir merges a restored mailbox into a live one. A mailbox is a home directory of Dovecot, with its mail in
// Maildir++ format below Maildir. Dovecot may run meanwhile: it notices files that are renamed into a folder.
package maildir

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode/utf16"

	"iwx/lib/sys/atomicfile"
)

// inbox is the directory of INBOX in a mailbox. It contains those of the other folders.
const inbox = "Maildir"

// FolderDir returns the directory of a folder in its mailbox. name is as mail clients show it, with "/" or "." between
// its levels.
func FolderDir(name string) string {
	if strings.EqualFold(name, "INBOX") {
		return inbox
	}
	// Modified UTF-7: RFC 3501 §5.1.3.
	name = strings.NewReplacer("&", "&-", "/", ".").Replace(strings.Trim(name, "/."))
	return inbox + "/." + regexp.MustCompile(`[^ -~]+`).ReplaceAllStringFunc(name, func(run string) string {
		data, _ := binary.Append(nil, binary.BigEndian, utf16.Encode([]rune(run)))
		return "&" + strings.ReplaceAll(base64.RawStdEncoding.EncodeToString(data), "/", ",") + "-"
	})
}

// Merged counts the messages of a merge that were missing from their folder.
type Merged struct {
	Restored  int
	Elsewhere int // not restored, since they are in another folder now
}

// Merge moves what the mailbox live lacks from the mailbox restored, which must be on the same file system. With a
// folder, it takes only that and its subfolders. It overwrites nothing. Unless into is "", that folder stands for the
// inbox, and the other folders become its subfolders.
func Merge(restored, live, folder, into string) (merged Merged, err error) {
	wanted := func(string) bool { return true }
	if folder != "" {
		only := FolderDir(folder)
		wanted = func(dir string) bool { return dir == only || only != inbox && strings.HasPrefix(dir, only+".") }
	}
	old, err := messagesIn(restored)
	if err != nil {
		return merged, err
	}
	present, err := messagesIn(live)
	if err != nil {
		return merged, err
	}

	// A message keeps its id when it is read or flagged, and gets a new one when it moves to another folder. So a
	// missing message has moved if one of the live messages that the snapshot lacks has the same content.
	unknown := bySize{files: map[int64][]string{}, sums: map[[sha256.Size]byte]int{}}
	for key, file := range present {
		if old[key] != "" {
			continue
		}
		if info, err := os.Lstat(file); err == nil {
			unknown.files[info.Size()] = append(unknown.files[info.Size()], file)
		}
	}
	for key, file := range old {
		switch {
		case present[key] != "" || !wanted(key.folder):
		case unknown.take(file):
			merged.Elsewhere++
		default:
			merged.Restored++
			continue
		}
		if err := os.Remove(file); err != nil {
			return merged, err
		}
	}

	if into != "" {
		if err := nest(restored, into); err != nil {
			return merged, err
		}
		wanted, folder = func(string) bool { return true }, into
	}
	folders, _ := os.ReadDir(filepath.Join(restored, inbox))
	var added []string
	for _, e := range folders {
		dir := filepath.Join(inbox, e.Name())
		if !e.IsDir() || e.Name()[0] != '.' {
			continue
		}
		if !wanted(dir) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(restored, dir)))
		} else if _, missing := os.Lstat(filepath.Join(live, dir)); missing != nil {
			added = append(added, e.Name()[1:])
		}
	}
	if err == nil {
		err = move(restored, live, folder != "")
	}
	return merged, cmp.Or(err, subscribe(restored, live, added))
}

// nest rearranges a restored mailbox so that all of its messages are in one folder or below, to which it is subscribed.
// It drops the folders without messages.
func nest(restored, into string) error {
	files, err := messagesIn(restored)
	top, former := filepath.Join(restored, inbox), filepath.Join(restored, "former")
	info, statErr := os.Stat(top)
	if err := cmp.Or(err, statErr); err != nil {
		return err
	}
	if err := os.Rename(top, former); err != nil {
		return err
	}
	uid, gid := atomicfile.Owner(info)
	mkdir := func(dir string) error { return cmp.Or(os.MkdirAll(dir, info.Mode().Perm()), os.Chown(dir, uid, gid)) }
	subscriptions, done := "V\t2\n\n", map[string]bool{}
	err = mkdir(top)
	for key := range files {
		if done[key.folder] || err != nil || !strings.HasPrefix(key.folder, inbox) {
			continue
		}
		name := strings.TrimPrefix(strings.TrimPrefix(key.folder, inbox), "/") // "", or a dot and the folder's name
		to := filepath.Join(restored, FolderDir(into)+name)
		done[key.folder], err = true, mkdir(to)
		for _, part := range []string{"cur", "new", "dovecot-keywords"} {
			if failed := os.Rename(filepath.Join(former, name, part), filepath.Join(to, part)); !errors.Is(failed, fs.ErrNotExist) {
				err = cmp.Or(err, failed)
			}
		}
		err = cmp.Or(err, mkdir(to+"/tmp"), mkdir(to+"/new"), mkdir(to+"/cur"))
		subscriptions += strings.ReplaceAll(filepath.Base(to)[1:], ".", "\t") + "\n"
	}
	if err != nil {
		return err
	}
	return cmp.Or(os.RemoveAll(former), atomicfile.WriteAs(filepath.Join(top, "subscriptions"), []byte(subscriptions), 0o600, uid, gid))
}

// message identifies a message in a mailbox.
type message struct{ folder, id string }

// messagesIn returns the files of all messages in a mailbox, which may be missing.
func messagesIn(mailbox string) (map[message]string, error) {
	files := map[message]string{}
	err := filepath.WalkDir(mailbox, func(file string, e fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if dir := filepath.Dir(file); err == nil && e.Type().IsRegular() && (filepath.Base(dir) == "cur" || filepath.Base(dir) == "new") {
			folder, _ := filepath.Rel(mailbox, filepath.Dir(dir))
			id, _, _ := strings.Cut(e.Name(), ":")
			files[message{folder, id}] = file
		}
		return err
	})
	return files, err
}

// bySize is a set of files that reads them only when it is asked for one of the same size.
type bySize struct {
	files map[int64][]string        // not read yet
	sums  map[[sha256.Size]byte]int // how many of the others have each content
}

// take reports whether a file of the set has the same content as file, and removes it from the set.
func (b bySize) take(file string) bool {
	info, err := os.Lstat(file)
	if err != nil {
		return false
	}
	candidates, some := b.files[info.Size()]
	if !some {
		return false
	}
	for _, candidate := range candidates {
		if sum, err := sumOf(candidate); err == nil {
			b.sums[sum]++
		}
	}
	b.files[info.Size()] = nil
	sum, err := sumOf(file)
	if err != nil || b.sums[sum] == 0 {
		return false
	}
	b.sums[sum]--
	return true
}

func sumOf(file string) (sum [sha256.Size]byte, err error) {
	f, err := os.Open(file)
	if err != nil {
		return sum, err
	}
	defer f.Close()
	h := sha256.New()
	_, err = io.Copy(h, f)
	return [sha256.Size]byte(h.Sum(nil)), err
}

// move renames from to to, or if both are directories, moves the entries that to lacks. Dovecot's indexes belong
// together, so it takes none into an existing directory. With onlyMail, it takes nothing beside Maildir into one.
func move(from, to string, onlyMail bool) error {
	if err := atomicfile.RenameNew(from, to); !errors.Is(err, fs.ErrExist) {
		return err
	}
	for _, dir := range []string{from, to} {
		if info, err := os.Lstat(dir); err != nil || !info.IsDir() {
			return nil
		}
	}
	entries, err := os.ReadDir(from)
	for _, e := range entries {
		isIndex := strings.HasPrefix(e.Name(), "dovecot") && e.Name() != "dovecot-keywords"
		if err == nil && !isIndex && (!onlyMail || e.Name() == inbox) {
			err = move(filepath.Join(from, e.Name()), filepath.Join(to, e.Name()), false)
		}
	}
	return err
}

// subscribe subscribes to those of the folders that the restored mailbox was subscribed to. Many clients show no others.
func subscribe(restored, live string, folders []string) error {
	const name = inbox + "/subscriptions" // a header, and a folder on each line, with tabs between its levels
	before, _ := os.ReadFile(filepath.Join(restored, name))
	info, err := os.Lstat(filepath.Join(live, name))
	if len(before) == 0 || err != nil || !info.Mode().IsRegular() { // then move has moved the file, if there was one
		return nil
	}
	text, err := os.ReadFile(filepath.Join(live, name))
	if err != nil {
		return err
	}
	lines := slices.Collect(strings.Lines(string(text)))
	known := len(lines)
	for line := range strings.Lines(string(before)) {
		if slices.Contains(folders, strings.ReplaceAll(strings.TrimSuffix(line, "\n"), "\t", ".")) && !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	if len(lines) == known {
		return nil
	}
	uid, gid := atomicfile.Owner(info)
	return atomicfile.WriteAs(filepath.Join(live, name), []byte(strings.Join(lines, "")), info.Mode(), uid, gid)
}
