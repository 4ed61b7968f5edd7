package install

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"

	"github.com/rogpeppe/go-internal/diff"

	"iwx/lib/queue"
	"iwx/lib/queue/filelint"
)

// maxDiff is the length of a Diff, in bytes, beyond which it only names the files.
const maxDiff = 1 << 20

// Diff describes the result of Compare: a line for each change, and a unified diff for the text files that it replaces.
// It shows no content of a file that is secret, or that not everybody can read, before or after the change.
func (n Node) Diff(changes []Change, isSecret func(path string) bool) (_ []byte, err error) {
	var b bytes.Buffer
	for _, c := range changes {
		path := queue.Quote(c.Path)
		_, notLink := os.Readlink(c.Target)
		var old []byte
		if c.replaces() && c.Kind != queue.ItemGone {
			if old, err = c.oldContent(MaxFile + 1); err != nil {
				return nil, err
			}
		}
		switch {
		case c.Kind == queue.ItemGone:
			fmt.Fprintf(&b, "%s: deleted\n", path)
		case c.Kind == queue.ItemLink && c.Old == nil:
			fmt.Fprintf(&b, "%s: new link to %s\n", path, queue.Quote(string(c.content)))
		case c.Old == nil && c.isDir():
			fmt.Fprintf(&b, "%s: new directory\n", path)
		case c.Old == nil:
			fmt.Fprintf(&b, "%s: new file\n", path)
		case c.Kind == queue.ItemLink && notLink == nil:
			fmt.Fprintf(&b, "%s: link to %s instead of %s\n", path, queue.Quote(string(c.content)), queue.Quote(string(old)))
		case c.Kind == queue.ItemLink:
			fmt.Fprintf(&b, "%s: link to %s instead of a file\n", path, queue.Quote(string(c.content)))
		case notLink == nil:
			fmt.Fprintf(&b, "%s: file instead of a link to %s\n", path, queue.Quote(string(old)))
		default:
			c.diffAttributes(&b)
			if !c.isDir() && !bytes.Equal(old, c.content) {
				target := Resolve(n.Root, c.Path)
				isPublic := c.Old.Mode&c.New.Mode&0o004 != 0 && IsSearchable(n.Root, queue.Parent(target))
				c.diffContent(&b, old, !isPublic || isSecret(c.Path) || isSecret(target))
			}
		}
	}
	return b.Bytes(), nil
}

func (c *Change) diffAttributes(b *bytes.Buffer) {
	if c.Old.Mode != c.New.Mode {
		fmt.Fprintf(b, "%s: mode %04o instead of %04o\n", queue.Quote(c.Path), c.New.Mode, c.Old.Mode)
	}
	if c.Old.UID != c.New.UID || c.Old.GID != c.New.GID {
		fmt.Fprintf(b, "%s: owner %d:%d instead of %d:%d\n", queue.Quote(c.Path), c.New.UID, c.New.GID, c.Old.UID, c.Old.GID)
	}
}

func (c *Change) diffContent(b *bytes.Buffer, old []byte, secret bool) {
	path := queue.Quote(c.Path)
	if secret {
		fmt.Fprintf(b, "%s: the content differs\n", path)
		return
	}
	if bytes.IndexByte(old, 0) >= 0 || bytes.IndexByte(c.content, 0) >= 0 {
		fmt.Fprintf(b, "%s: the binary content differs\n", path)
		return
	}
	_, text, _ := bytes.Cut(diff.Diff(path+" (node)", old, path+" (manager)", c.content), []byte("\n")) // after the "diff" line
	if len(old) > MaxFile || b.Len()+len(text) > maxDiff {
		fmt.Fprintf(b, "%s: the content differs; too much to show\n", path)
		return
	}
	b.Write(text)
}

// Resolve returns where a path leads on the server below root, or the path itself if it dangles.
func Resolve(root, path string) string {
	target, err := filepath.EvalSymlinks(filepath.Join(root, path))
	if err != nil {
		return path
	}
	_, inside := filelint.Within(root, target)
	return inside
}

// IsSearchable reports whether everybody can enter a directory. Its path must have no symbolic links.
func IsSearchable(root, dir string) bool {
	for ; dir != ""; dir = queue.Parent(dir) {
		info, err := os.Stat(root + dir)
		if err != nil || info.Mode()&0o001 == 0 {
			return false
		}
	}
	return true
}
