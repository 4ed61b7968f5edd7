package install

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/sys/lists"
)

// Difference is how a path on a server differs from a pushed item.
type Difference int

// The differences. The zero value means that there is none.
const (
	OtherAttributes Difference = iota + 1 // only the mode or the owner differs
	OtherContent                          // the content, the target of the link, or the type
	Missing
)

// Survey returns the items that this server does not have as they were pushed, by path. Each file has the SHA-256 of
// its content in place of that. Parents and deleted paths are left out; see Additions. It changes nothing.
func (n Node) Survey(ctx context.Context, items []queue.Item) (map[string]Difference, error) {
	differences, owners := map[string]Difference{}, ownerCache{}
	for _, it := range items {
		if it.Kind == queue.ItemParent || it.Kind == queue.ItemGone {
			continue
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		attributes, err := owners.attributes(ctx, it)
		if err != nil {
			return nil, err
		}
		difference := differenceOf(filepath.Join(n.Root, it.Path), it, attributes)
		if difference != 0 {
			differences[it.Path] = difference
		}
	}
	return differences, nil
}

// differenceOf compares one file with its item. Unless that is a link, it follows links, as a push does on a node and
// with --follow-links on the manager. What cannot be read counts as different.
func differenceOf(file string, it queue.Item, attributes Attributes) Difference {
	if _, err := os.Lstat(file); errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return Missing
	}
	if it.Kind == queue.ItemLink {
		target, err := os.Readlink(file)
		if err != nil || target != string(it.Content) {
			return OtherContent
		}
		return 0
	}
	info, err := os.Stat(file)
	switch {
	case err != nil, info.IsDir() != it.Kind.IsDir():
		return OtherContent
	case !info.IsDir() && (!info.Mode().IsRegular() || !hasDigest(file, it.Content)):
		return OtherContent
	case attributesOf(info) != attributes:
		return OtherAttributes
	}
	return 0
}

// hasDigest reports whether the content of a regular file has this SHA-256.
func hasDigest(file string, digest []byte) bool {
	own := digestOf(file)
	return own != nil && bytes.Equal(own, digest)
}

// digestOf returns the SHA-256 of a regular file, or nil if it cannot be read or is larger than a push can be.
func digestOf(file string) []byte {
	target, err := filepath.EvalSymlinks(file)
	if err != nil {
		return nil
	}
	f, info, err := openRegular(target)
	if err != nil {
		return nil
	}
	defer f.Close()
	if info.Size() > MaxEntry {
		return nil
	}
	hash := sha256.New()
	if _, err := io.Copy(hash, f); err != nil {
		return nil
	}
	return hash.Sum(nil)
}

// Fingerprint describes what this server has at a path: its type, mode, owner and content. Two calls give the same text
// unless one of those has changed.
func (n Node) Fingerprint(path string) string {
	file := filepath.Join(n.Root, path)
	link, _ := os.Readlink(file) // Most files are not links.
	info, err := os.Stat(file)
	if err != nil {
		return fmt.Sprintf("none %q", link)
	}
	var digest []byte
	if info.Mode().IsRegular() {
		digest = digestOf(file)
	}
	attributes := attributesOf(info)
	return fmt.Sprintf("%v %d:%d %x %q", info.Mode(), attributes.UID, attributes.GID, digest, link)
}

// Additions returns the paths on this server that pushing the files would delete.
func (n Node) Additions(files baseline.Files) ([]string, error) {
	var paths, trees []string
	for _, it := range files.Items() {
		info, err := os.Stat(filepath.Join(n.Root, it.Path))
		switch {
		case err != nil:
		case it.Kind == queue.ItemGone:
			paths = append(paths, it.Path)
		case info.IsDir() && it.Kind.IsDir() && (it.Kind == queue.ItemTree || files.Closed(it.Path)):
			trees = append(trees, it.Path)
		}
	}
	extras, err := n.extras(trees, files)
	return append(paths, lists.Map(extras, func(c Change) string { return c.Path })...), err
}
