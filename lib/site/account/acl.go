package account

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// This file encodes the access control list of a user's directory, in the two formats that Linux has.

const (
	posixAttribute = "system.posix_acl_access"
	nfsAttribute   = "system.nfs4_acl"
)

// posixEntry is an entry of acl(5), as linux/posix_acl_xattr.h stores it.
type posixEntry struct {
	Tag         uint16
	Permissions uint16
	ID          uint32
}

// The tags of entries, in the order that the kernel requires.
const (
	tagOwner uint16 = 1 << iota
	tagUser
	tagOwningGroup
	tagGroup
	tagMask
	tagOthers
)

// restrictPOSIX gives a directory closedMode, and lets the group web and the root of a node pass through it. It keeps the
// users and groups that the administrator has added.
func restrictPOSIX(dir *os.File, web uint32) error {
	const (
		version    = 2
		headerSize = 4
		entrySize  = 8
		noID       = ^uint32(0)
	)
	present, err := readAttribute(dir, posixAttribute)
	if err != nil {
		return err
	}
	var entries []posixEntry
	if len(present) > headerSize {
		entries = make([]posixEntry, (len(present)-headerSize)/entrySize)
		if _, err := binary.Decode(present[headerSize:], binary.LittleEndian, entries); err != nil {
			return err
		}
	}
	entries = slices.DeleteFunc(entries, func(e posixEntry) bool { return e.Tag != tagUser && e.Tag != tagGroup })
	entries = admit(entries, tagUser, squashedRoot)
	entries = admit(entries, tagGroup, web)
	entries = append(entries,
		posixEntry{tagOwner, 0o7, noID},
		posixEntry{tagOwningGroup, 0o5, noID},
		posixEntry{tagMask, 0o5, noID},
		posixEntry{tagOthers, 0, noID},
	)
	slices.SortFunc(entries, func(a, b posixEntry) int {
		return cmp.Or(cmp.Compare(a.Tag, b.Tag), cmp.Compare(a.ID, b.ID))
	})

	wanted := binary.LittleEndian.AppendUint32(nil, version)
	wanted, err = binary.Append(wanted, binary.LittleEndian, entries)
	if err != nil {
		return err
	}
	if bytes.Equal(present, wanted) { // A write would make the nodes drop their caches of the directory.
		return nil
	}
	return unix.Fsetxattr(int(dir.Fd()), posixAttribute, wanted, 0)
}

// admit returns the entries with the permission for a user or group to pass through.
func admit(entries []posixEntry, tag uint16, id uint32) []posixEntry {
	const search = 0o1
	for i, entry := range entries {
		if entry.Tag == tag && entry.ID == id {
			entries[i].Permissions |= search
			return entries
		}
	}
	return append(entries, posixEntry{tag, search, id})
}

// readAttribute returns an extended attribute of a file, or nil if it has none of that name.
func readAttribute(file *os.File, name string) ([]byte, error) {
	size, err := unix.Fgetxattr(int(file.Fd()), name, nil)
	if errors.Is(err, unix.ENODATA) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	value := make([]byte, size)
	size, err = unix.Fgetxattr(int(file.Fd()), name, value)
	if err != nil {
		return nil, err
	}
	return value[:size], nil
}

// nfsList returns the list of restrictPOSIX in the XDR encoding of RFC 8881 §6.2.1. It names users and groups by number,
// because an external server does not know them.
func nfsList(web uint32) []byte {
	const (
		allow   = 0
		isGroup = 0x40

		stat   = 0x80 | 0x20000 | 0x100000 // READ_ATTRIBUTES, READ_ACL and SYNCHRONIZE
		search = stat | 0x20               // EXECUTE
		list   = search | 0x1              // LIST_DIRECTORY

		// ADD_FILE, ADD_SUBDIRECTORY, DELETE_CHILD, WRITE_ATTRIBUTES and WRITE_ACL
		change = list | 0x2 | 0x4 | 0x40 | 0x100 | 0x40000
	)
	entries := []struct {
		who         string
		flags, mask uint32
	}{
		{"OWNER@", 0, change},
		{strconv.Itoa(squashedRoot), 0, search},
		{"GROUP@", isGroup, list},
		{strconv.Itoa(int(web)), isGroup, search},
		{"EVERYONE@", 0, stat},
	}
	data := binary.BigEndian.AppendUint32(nil, uint32(len(entries)))
	for _, entry := range entries {
		for _, word := range []uint32{allow, entry.flags, entry.mask, uint32(len(entry.who))} {
			data = binary.BigEndian.AppendUint32(data, word)
		}
		data = append(data, entry.who...)
		for len(data)%4 != 0 {
			data = append(data, 0)
		}
	}
	return data
}
