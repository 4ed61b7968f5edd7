package install

import (
	"cmp"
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
)

// Versions returns what this server has at the paths of the items, and what else a push of them would delete. A file has
// its SHA-256 as the content, and what is neither a file, a directory nor a link has no kind. It changes nothing.
func (n Node) Versions(ctx context.Context, items []queue.Item) (baseline.Files, error) {
	asked, found := baseline.Files{}, baseline.Files{}
	names := &Reader{names: map[[2]uint32][2]string{}}
	add := func(path string, asLink bool) error {
		version, exists := n.versionAt(path, asLink)
		if !exists {
			return ctx.Err()
		}
		var err error
		version.Owner, version.Group, err = names.namesOf(ctx, version.UID, version.GID)
		found[path] = version
		return cmp.Or(err, ctx.Err())
	}
	var trees []string
	for _, it := range items {
		asked[it.Path] = it
		if it.Kind == queue.ItemParent {
			continue
		}
		if err := add(it.Path, it.Kind == queue.ItemLink || it.Kind == queue.ItemGone); err != nil {
			return nil, err
		}
		if it.Kind == queue.ItemTree && found[it.Path].Kind.IsDir() {
			trees = append(trees, it.Path)
		}
	}
	extras, err := n.extras(trees, asked)
	if err != nil {
		return nil, err
	}
	for _, extra := range extras {
		if err := add(extra.Path, true); err != nil {
			return nil, err
		}
	}
	return found, nil
}

// versionAt describes one path, without the names of its owners. Unless asLink is set, it follows links, as a push does on
// a node and with --follow-links on the manager.
func (n Node) versionAt(path string, asLink bool) (version queue.Item, exists bool) {
	file, stat := filepath.Join(n.Root, path), os.Stat
	if asLink {
		stat = os.Lstat
	}
	version.Path = path
	info, err := stat(file)
	if err != nil {
		return version, !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR)
	}
	attributes := attributesOf(info)
	version.Mode, version.UID, version.GID = attributes.Mode, attributes.UID, attributes.GID
	switch {
	case info.IsDir():
		version.Kind = queue.ItemDir
	case info.Mode().IsRegular():
		version.Kind, version.Content = queue.ItemFile, digestOf(file)
	case info.Mode()&fs.ModeSymlink != 0:
		target, _ := os.Readlink(file) // A link that has just gone differs from any other.
		version.Kind, version.Content = queue.ItemLink, []byte(target)
	}
	return version, true
}

// ReadFile returns the content of a regular file that is small enough to be pushed. It follows links.
func (n Node) ReadFile(path string) ([]byte, error) {
	target, err := filepath.EvalSymlinks(filepath.Join(n.Root, path))
	if err != nil {
		return nil, err
	}
	content, _, err := new(Reader).readFile(target)
	return content, err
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
