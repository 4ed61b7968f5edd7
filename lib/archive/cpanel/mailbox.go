package cpanel

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"iwx/lib/archive"
	"iwx/lib/mail/maildir"
	"iwx/lib/sys/input"
)

// isFolder reports whether a directory of this name is part of a Maildir++ or an mdbox.
func isFolder(name string) bool {
	return name[0] == '.' || slices.Contains([]string{"cur", "new", "tmp", "storage", "mailboxes"}, name)
}

func (t *tree) hasMessages(mailbox string) bool {
	in := func(folder string) bool { return t.hasData(folder+"/cur") || t.hasData(folder+"/new") }
	return in(mailbox) ||
		slices.ContainsFunc(t.list(mailbox), func(e fs.DirEntry) bool { return e.Name()[0] == '.' && in(path.Join(mailbox, e.Name())) }) ||
		slices.ContainsFunc(t.list(mailbox+"/storage"), func(e fs.DirEntry) bool { return strings.HasPrefix(e.Name(), "m.") })
}

var (
	// Dovecot rebuilds these. They have the old folder names and sizes, or settings that do not apply here.
	stale      = input.Pattern(`^(dovecot\.index|dovecot\.mailbox\.log|dovecot-(acl|quota|shared)|maildirsize$)`)
	sizeField  = input.Pattern(`,S=[0-9]+`)
	subscribed = input.Pattern(`[^\t\n]+`)
)

// convertMailbox makes a mailbox that has been moved readable for the cluster's Dovecot.
func (t *translator) convertMailbox(address string) {
	top := path.Join(archive.MailDir, address)
	mdbox := t.isDir(top + "/storage")
	var folders []string // that need another name
	t.do(func() error {
		return archive.Walk(t.root, top, func(in *os.Root, dir string, e fs.DirEntry) error {
			name, parent := e.Name(), path.Base(dir)
			switch {
			case e.IsDir():
				if encodeFolder(name) != name {
					folders = append(folders, path.Join(dir, name))
				}
			case !e.Type().IsRegular():
				t.skip("%.300q is a symbolic link, which a mailbox cannot contain", path.Join(dir, name))
				return in.Remove(name)
			case strings.HasPrefix(name, "dovecot.list.index"), !mdbox && stale().MatchString(name):
				return in.Remove(name)
			case !mdbox && (parent == "cur" || parent == "new"):
				if err := t.ctx.Err(); err != nil {
					return err
				}
				return t.convertMessage(in, dir, name)
			}
			return nil
		})
	})
	for _, dir := range slices.Backward(folders) { // subfolders first
		name := encodeFolder(path.Base(dir))
		for n := 2; t.exists(path.Join(path.Dir(dir), name)); n++ {
			name = fmt.Sprintf("%s %d", encodeFolder(path.Base(dir)), n)
		}
		t.rename(dir, path.Join(path.Dir(dir), name))
	}
	if len(folders) > 0 && t.hasData(top+"/subscriptions") {
		names := subscribed().ReplaceAllStringFunc(string(t.read(top+"/subscriptions")), encodeFolder)
		t.write(top+"/subscriptions", []byte(names), 0o600)
	}
}

var (
	modifiedUTF7 = input.Pattern(`^([ -%'-~]|&[A-Za-z0-9+,]*-)*$`)
	levelName    = input.Pattern(`[^./]+`)
)

// encodeFolder returns a folder's name in modified UTF-7, as Dovecot stores it by default.
func encodeFolder(name string) string {
	if modifiedUTF7().MatchString(name) {
		return name
	}
	const longest = 240 // bytes, which leaves room for a number
	for runes := []rune(name); ; runes = runes[:min(longest, len(runes)-1)] {
		encoded := levelName().ReplaceAllStringFunc(string(runes), func(level string) string {
			_, encoded, _ := strings.Cut(maildir.FolderDir("x"+level), "/.x") // x, because INBOX is special
			return encoded
		})
		if len(encoded) <= longest {
			return encoded
		}
	}
}

// convertMessage decompresses a message if necessary.
func (t *translator) convertMessage(in *os.Root, dir, name string) error {
	const largest = 1 << 30
	size, err := t.inflate(in, name, largest)
	if _, isSystem := errors.AsType[*fs.PathError](err); err == errTooLarge || isSystem {
		t.refuse("message %.300q: %w", path.Join(dir, name), err)
		return t.err
	}
	if err != nil {
		t.skip("the message %.300q cannot be decompressed, and stays as it is: %v", path.Join(dir, name), err)
		return nil
	}
	// Dovecot trusts the size in the name.
	if right := sizeField().ReplaceAllString(name, fmt.Sprint(",S=", size)); size >= 0 && right != name {
		if _, err := in.Lstat(right); errors.Is(err, fs.ErrNotExist) {
			return in.Rename(name, right)
		}
	}
	return nil
}

var errTooLarge = errors.New("it decompresses to more than the free space or the limit")

// inflate replaces a compressed file by its content, and returns the size of that, or -1 if it is not compressed.
func (t *tree) inflate(in *os.Root, name string, limit int64) (size int64, err error) {
	f, err := in.Open(name)
	if errors.Is(err, fs.ErrNotExist) { // listed again under its old name
		return -1, nil
	} else if err != nil {
		return -1, err
	}
	defer f.Close()
	var head [4]byte
	f.ReadAt(head[:], 0)
	if magic := string(head[:]); magic[:2] != "\x1f\x8b" && magic != "\x28\xb5\x2f\xfd" && (magic[:3] != "BZh" || magic[3] > '9') {
		return -1, nil
	}
	info, err := f.Stat()
	if err != nil {
		return -1, err
	}
	plain, err := archive.Decompress(f)
	if err != nil {
		return -1, err
	}
	defer plain.Close()
	temporary := path.Join(path.Dir(name), ".iwx-plain")
	out, err := in.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return -1, err
	}
	limit = min(limit, t.space)
	if size, err = io.Copy(out, io.LimitReader(plain, limit+1)); size > limit {
		err = errTooLarge
	}
	t.space -= size
	if err = cmp.Or(err, out.Close(), disown(in, temporary), in.Chtimes(temporary, time.Time{}, info.ModTime())); err != nil {
		in.Remove(temporary)
		return -1, err
	}
	return size, in.Rename(temporary, name)
}
