package queue

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
)

// ItemKind is the type of an Item.
type ItemKind string

// The kinds of item. Whatever is none of these on a server, such as a FIFO, has no kind.
const (
	ItemParent ItemKind = "parent" // a directory above what was pushed: created if it is missing, never changed
	ItemDir    ItemKind = "dir"
	ItemFile   ItemKind = "file"
	ItemLink   ItemKind = "link"
	ItemGone   ItemKind = "gone" // a path that is deleted, with its contents
	ItemTree   ItemKind = "tree" // only in a Push: a directory below which everything else is deleted
)

// IsDir reports whether an item of this kind is a directory.
func (k ItemKind) IsDir() bool { return k == ItemParent || k == ItemDir || k == ItemTree }

// Item is a file, a directory or a symbolic link. A version is an item that has the keyed digest of a file in place of
// its content; see DigestKey.
type Item struct {
	Kind         ItemKind
	Path         string // absolute
	Mode         uint32 // as for chmod(2)
	Owner, Group string // names, or numbers if they have none
	UID, GID     uint32 // for nodes that do not know the names
	Content      []byte // of a file; the target of a link

	Secret  bool // the file is never shown
	IsFirst bool // in a Revision: no rule has owned the path before
}

// Gone returns the item for a path at which there is nothing.
func Gone(path string) Item { return Item{Kind: ItemGone, Path: path} }

// HasContentOf reports whether two versions have the same type and content.
func (it *Item) HasContentOf(other *Item) bool {
	if it.Kind.IsDir() {
		return other.Kind.IsDir()
	}
	return it.Kind == other.Kind && bytes.Equal(it.Content, other.Content)
}

// Matches is like HasContentOf, but also compares the mode and the owner. A server that does not know an owner's name
// uses the ID, so either may match.
func (it *Item) Matches(other *Item) bool {
	if !it.HasContentOf(other) {
		return false
	}
	if it.Kind == ItemGone || it.Kind == ItemLink {
		return true
	}
	hasOwner := it.Owner == other.Owner || it.UID == other.UID
	hasGroup := it.Group == other.Group || it.GID == other.GID
	return it.Mode == other.Mode && hasOwner && hasGroup
}

// SortItems sorts items by path, so that a directory comes before what it contains.
func SortItems(items []Item) {
	slices.SortFunc(items, func(a, b Item) int { return strings.Compare(a.Path, b.Path) })
}

// The flags of an encoded version.
const (
	versionIsSecret = 1 << iota
	versionIsFirst
)

// encodeVersions returns a list of versions in a form that is quick to read, since it can have tens of thousands.
func encodeVersions(versions []Item) []byte {
	var data []byte
	for _, version := range versions {
		flags := uint32(0)
		if version.Secret {
			flags |= versionIsSecret
		}
		if version.IsFirst {
			flags |= versionIsFirst
		}
		for _, number := range []uint32{flags, version.Mode, version.UID, version.GID} {
			data = binary.AppendUvarint(data, uint64(number))
		}
		for _, text := range []string{string(version.Kind), version.Path, version.Owner, version.Group, string(version.Content)} {
			data = binary.AppendUvarint(data, uint64(len(text)))
			data = append(data, text...)
		}
	}
	return data
}

// versionReader reads what encodeVersions wrote. All texts share one copy of the data.
type versionReader struct {
	data      []byte
	text      string
	at        int
	isDamaged bool
}

func (r *versionReader) number() uint32 {
	number, size := binary.Uvarint(r.data[r.at:])
	if size <= 0 {
		r.isDamaged = true
		return 0
	}
	r.at += size
	return uint32(number)
}

// span returns where the next text begins and ends.
func (r *versionReader) span() (begin, end int) {
	size := int(r.number())
	if size > len(r.data)-r.at {
		r.isDamaged = true
		return 0, 0
	}
	r.at += size
	return r.at - size, r.at
}

func (r *versionReader) string() string {
	begin, end := r.span()
	return r.text[begin:end]
}

func decodeVersions(data []byte) ([]Item, error) {
	const usualSize = 64
	reader := versionReader{data: data, text: string(data)}
	versions := make([]Item, 0, len(data)/usualSize)
	for reader.at < len(data) {
		flags := reader.number()
		version := Item{Secret: flags&versionIsSecret != 0, IsFirst: flags&versionIsFirst != 0}
		version.Mode, version.UID, version.GID = reader.number(), reader.number(), reader.number()
		version.Kind, version.Path = ItemKind(reader.string()), reader.string()
		version.Owner, version.Group = reader.string(), reader.string()
		begin, end := reader.span()
		version.Content = data[begin:end:end]
		if reader.isDamaged {
			return nil, fmt.Errorf("%w: the list of files", errMalformed)
		}
		versions = append(versions, version)
	}
	return versions, nil
}
