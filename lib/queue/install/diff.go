package install

import (
	"bytes"
	"context"
	"fmt"
	"os"

	"github.com/rogpeppe/go-internal/diff"

	"iwx/lib/queue"
)

// maxDiff is the length of a Diff, in bytes, beyond which it only names the files.
const maxDiff = 1 << 20

// Diff describes what the push would change on this node: a line for each change, and a unified diff for the text files
// that it would replace, unless they are secret. It changes nothing, and is empty if the push would not either.
func (n Node) Diff(ctx context.Context, p *queue.Push, secret bool) ([]byte, error) {
	changes, err := n.Compare(ctx, p)
	if err != nil {
		return nil, err
	}
	isSecret := map[string]bool{}
	for _, item := range p.Items {
		isSecret[item.Path] = item.Secret
	}
	var b bytes.Buffer
	for _, c := range changes {
		path := queue.Quote(c.Path)
		_, notLink := os.Readlink(c.Target)
		var old []byte
		if c.replaces() && c.Kind != queue.ItemGone {
			if old, err = c.oldContent(MaxEntry + 1); err != nil {
				return nil, err
			}
		}
		switch {
		case c.Kind == queue.ItemGone:
			fmt.Fprintf(&b, "%s%s\n", path, deletedSuffix)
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
				c.diffContent(&b, old, secret || isSecret[c.Path])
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
	if len(old) > MaxEntry || b.Len()+len(text) > maxDiff {
		fmt.Fprintf(b, "%s: the content differs; too much to show\n", path)
		return
	}
	b.Write(text)
}
