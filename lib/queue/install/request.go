package install

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"iwx/lib/queue"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Request describes a pushed file. It travels to the nodes as the flags of iwx-queue install.
type Request struct {
	Path   string `required:"" help:"Absolute path of the file."`
	Mode   string `required:"" help:"File mode, in octal."`
	Owner  string `help:"Owner name, used if the user exists on this server."`
	UID    uint32 `name:"uid" help:"Numeric UID, used if the user does not exist."`
	Group  string `help:"Group name, used if the group exists on this server."`
	GID    uint32 `name:"gid" help:"Numeric GID, used if the group does not exist."`
	Check  string `help:"Command that must succeed once the file is in place."`
	Reload string `help:"Command to run after the check."`
}

// Digest returns a digest of the arguments and the content. The op id names a queue entry, and all processes
// of the entry inherit it in IWX_OP_ID, so a script that runs install twice uses one id for both. The digest
// tells the second install from a repetition of the first.
func (v *Request) Digest(content []byte) queue.Hash {
	h := sha256.New()
	for _, field := range [][]byte{
		[]byte(v.Path), []byte(v.Mode), []byte(v.Owner), []byte(v.Group), fmt.Appendf(nil, "%d:%d", v.UID, v.GID),
		[]byte(v.Check), []byte(v.Reload), content,
	} {
		h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(field))))
		h.Write(field)
	}
	return queue.Hash(h.Sum(nil))
}

// File describes the file to install below root. Owner and group are looked up by name on this server, and
// fall back to the given numbers. It fails if the directory does not exist.
func (v *Request) File(ctx context.Context, root string, op queue.OpID, content []byte) (*File, error) {
	if !filepath.IsAbs(v.Path) || filepath.Clean(v.Path) != v.Path {
		return nil, fault.New(fault.Usage, "path %q is not a normalized absolute path", v.Path)
	}
	mode, err := ParseMode(v.Mode)
	if err != nil {
		return nil, err
	}
	f := &File{Path: filepath.Join(root, v.Path), Content: content, Mode: fs.FileMode(mode & 0o777), UID: int(v.UID), GID: int(v.GID), Op: op}
	for bit, flag := range map[uint32]fs.FileMode{syscall.S_ISUID: fs.ModeSetuid, syscall.S_ISGID: fs.ModeSetgid, syscall.S_ISVTX: fs.ModeSticky} {
		if mode&bit != 0 {
			f.Mode |= flag
		}
	}
	if f.Path, err = atomicfile.Follow(f.Path); err != nil {
		return nil, err
	}
	switch u, err := host.LookupUser(ctx, v.Owner); {
	case err == nil && v.Owner != "":
		f.UID = int(u.UID)
	case err != nil && !errors.Is(err, host.ErrNoAccount):
		return nil, err
	}
	switch _, gid, err := host.LookupGroup(ctx, v.Group); {
	case err == nil && v.Group != "":
		f.GID = int(gid)
	case err != nil && !errors.Is(err, host.ErrNoAccount):
		return nil, err
	}
	switch info, err := os.Stat(filepath.Dir(f.Path)); {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fault.Hint(fault.New(fault.Failed, "%s: directory %s does not exist on this node", v.Path, filepath.Dir(v.Path)),
			"iwx-queue add -- install -d %s", queue.Quote(filepath.Dir(v.Path)))
	case err != nil:
		return nil, err
	case !info.IsDir():
		return nil, fault.New(fault.Failed, "%s: %s is not a directory on this node", v.Path, filepath.Dir(v.Path))
	}
	return f, nil
}

// ParseMode reads an octal mode, "0644".
func ParseMode(s string) (uint32, error) {
	mode, err := strconv.ParseUint(s, 8, 32)
	if err != nil || mode > 0o7777 {
		return 0, fault.New(fault.Usage, "mode %q is not an octal number from 0 to 7777", s)
	}
	return uint32(mode), nil
}
