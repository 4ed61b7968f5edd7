// Package stranded merges the mail and files that only a replaced manager has into the new manager's.
//
// A promotion takes an Inventory of what the mirror had. When the old manager returns, it sends what changed there
// since the last run of the mirror and is not in that inventory. So whatever has been deleted since the takeover stays
// deleted. The inventory is also the base of a three-way merge, whose rules are in threeway.go.
//
//	new manager  a greeting, and the inventory
//	old manager  entries, each followed by its content, and then an empty one
//	new manager  a Result
//
// Greeting, entries and result are lines of JSON.
package stranded

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"iwx/lib/mail/maildir"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
)

// Share is the name under which the old manager asks for a merge. No share has it: their names are paths.
const Share = "stranded"

// Margin is how much earlier than the last run of the mirror changes count, since the clocks of the two servers differ.
const Margin = 5 * time.Minute

// Former describes the manager that this server has replaced.
type Former struct {
	Name     string     `json:"name"`
	Address  netip.Addr `json:"address,omitzero"`
	Epoch    uint64     `json:"epoch"`
	Fence    string     `json:"fence,omitempty"` // standby.fence while it was the manager
	Since    time.Time  `json:"since"`           // it alone may have what changed from then on
	Replaced time.Time  `json:"replaced"`
	Planned  bool       `json:"planned,omitempty"` // its mail had been stopped before the last copy
	Listed   bool       `json:"listed,omitempty"`  // the inventory is complete
	Modes    bool       `json:"modes,omitempty"`   // it has mode keys and late keys, which earlier versions do not write
}

// before reports whether a file on the new manager last changed before the takeover.
func (f *Former) before(info fs.FileInfo) bool { return changeTime(info).Before(f.Replaced) }

// Inventory is the directory that describes what the mirror had when it was promoted.
type Inventory string

// InventoryOf returns the inventory of the mirror in a directory.
func InventoryOf(mirror string) Inventory { return Inventory(filepath.Join(mirror, "takeover")) }

func (v Inventory) formerFile() string { return filepath.Join(string(v), "former.json") }

// keysFile has the keys, 8 bytes each, in no order.
func (v Inventory) keysFile() string { return filepath.Join(string(v), "inventory") }

// Log returns the file that lists what merges have left out or put beside other files.
func (v Inventory) Log() string { return filepath.Join(string(v), "conflicts") }

// Former returns the manager that this server has replaced, nil if there is no inventory.
func (v Inventory) Former() (*Former, error) {
	var f *Former
	err := atomicfile.ReadJSON(v.formerFile(), &f)
	return f, err
}

func (v Inventory) setFormer(f *Former) error {
	return atomicfile.WriteJSON(v.formerFile(), f)
}

// Keys are hashes of paths, versions of files, and messages.
type Keys []uint64

func keyOf(parts ...any) uint64 {
	sum := sha256.Sum256(fmt.Appendf(nil, "%#v", parts))
	return binary.LittleEndian.Uint64(sum[:])
}

func pathKey(path string) uint64 { return keyOf("path", path) }

func versionKey(path string, size int64, modified time.Time) uint64 {
	return keyOf("version", path, size, modified.UnixNano())
}

func modeKey(path string, mode fs.FileMode) uint64 { return keyOf("mode", path, uint32(mode)) }

// lateKey marks a path that changed between the takeover and the inventory. Its other keys may not describe the mirror.
func lateKey(path string) uint64 { return keyOf("late", path) }

// changeTime returns a file's ctime, which an upload cannot set.
func changeTime(info fs.FileInfo) time.Time {
	return time.Unix(info.Sys().(*syscall.Stat_t).Ctim.Unix())
}

// mayHaveMoved reports whether the last change of a directory was to itself, such as a rename, and not to its contents.
func mayHaveMoved(info fs.FileInfo) bool {
	return info.IsDir() && !changeTime(info).Equal(info.ModTime())
}

func messageKey(p maildir.Path) uint64 { return keyOf("message", p.ID()) }

func deliveryKey(p maildir.Path, delivery string) uint64 {
	return keyOf("delivery", p.Home(), delivery)
}

// AddMessage adds a message. header is its maildir.Header, or nil.
func (k *Keys) AddMessage(p maildir.Path, header []byte) {
	*k = append(*k, messageKey(p))
	if delivery := maildir.Delivery(header); delivery != "" {
		*k = append(*k, deliveryKey(p, delivery))
	}
}

// has requires that k is sorted.
func (k Keys) has(key uint64) bool {
	_, found := slices.BinarySearch(k, key)
	return found
}

func (k Keys) encode() []byte {
	data, _ := binary.Append(nil, binary.LittleEndian, []uint64(k))
	return data
}

// decodeKeys returns sorted keys.
func decodeKeys(data []byte) Keys {
	k := make(Keys, len(data)/8)
	for i := range k {
		k[i] = binary.LittleEndian.Uint64(data[8*i:])
	}
	slices.Sort(k)
	return k
}

// Begin replaces the inventory with one that has the recent messages. AddFiles completes it.
func (v Inventory) Begin(former *Former, messages Keys) error {
	if err := errors.Join(os.RemoveAll(string(v)), atomicfile.MkdirAll(string(v), 0o700)); err != nil {
		return err
	}
	if err := atomicfile.Write(v.keysFile(), messages.encode(), 0o600); err != nil {
		return err
	}
	return v.setFormer(former)
}

// AddFiles adds everything in the shares below root, unless that has been done.
func (v Inventory) AddFiles(ctx context.Context, root string, shares []string) error {
	former, err := v.Former()
	if err != nil || former == nil || former.Listed {
		return err
	}
	var keys Keys
	moved := "" // a directory that may have been renamed since the takeover
	err = walk(ctx, root, shares, func(path string, info fs.FileInfo) error {
		if inMoved := moved != "" && host.Within(path, moved); inMoved || !former.before(info) {
			keys = append(keys, lateKey(path))
			if !inMoved && mayHaveMoved(info) {
				moved = path
			}
		}
		if keys = append(keys, pathKey(path), modeKey(path, info.Mode())); !info.IsDir() {
			keys = append(keys, versionKey(path, info.Size(), info.ModTime()))
		}
		return nil
	})
	if err != nil {
		return err
	}
	known, err := os.ReadFile(v.keysFile())
	if err == nil {
		err = atomicfile.Write(v.keysFile(), append(known, keys.encode()...), 0o600)
	}
	if err != nil {
		return err
	}
	former.Listed, former.Modes = true, true
	return v.setFormer(former)
}

// walk visits the directories, files and links in the shares below root, by their paths without root. It skips
// what it cannot read, such as paths that are too long.
func walk(ctx context.Context, root string, shares []string, visit func(path string, info fs.FileInfo) error) error {
	for _, share := range shares {
		top := filepath.Join("/", root, share) + "/" // The share itself may be a link to another disk.
		err := filepath.WalkDir(top, func(file string, entry fs.DirEntry, err error) error {
			if err != nil || file == top || entry.Type()&^(fs.ModeDir|fs.ModeSymlink) != 0 {
				return ctx.Err()
			}
			info, err := entry.Info()
			if err != nil || ctx.Err() != nil {
				return ctx.Err()
			}
			return visit(share+file[len(top)-1:], info)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
