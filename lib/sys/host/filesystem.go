package host

import (
	"cmp"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Filesystem describes a file system.
type Filesystem struct {
	Type  string // "nfs", "fuse", …; "local" for all that are not remote
	Local bool   // file locks and mmap work as SQLite needs them, sqlite.org/wal.html
	Free  uint64 // bytes that are free for unprivileged users
	Size  uint64 // bytes

	Reserved           uint64 // bytes that are free besides, for privileged users
	Inodes, FreeInodes uint64 // both 0 if there is no limit
}

// NearlyFull reports whether less than a twentieth is free, and less than 10 GB, or whether inodes are running out.
func (f Filesystem) NearlyFull() bool { return f.Free < min(f.Size/20, 10<<30) || f.LowOnInodes() }

// LowOnInodes reports whether less than a twentieth of the inodes is free, and less than a million.
func (f Filesystem) LowOnInodes() bool { return f.FreeInodes < min(f.Inodes/20, 1e6) }

// Full reports whether customers have next to no space or inodes left. The space is that for two of the largest entries.
func (f Filesystem) Full() bool { return f.Free < 16<<20 || f.OutOfInodes() }

// OutOfInodes reports whether next to no files can be created.
func (f Filesystem) OutOfInodes() bool { return f.FreeInodes < min(f.Inodes, 16) }

// FilesystemOf returns the file system of path, or of its nearest parent that exists. It
// hangs on a mount whose server is dead, so call it with a deadline around it.
func FilesystemOf(path string) (Filesystem, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return Filesystem{}, err
	}
	var st unix.Statfs_t
	for {
		err := unix.Statfs(path, &st)
		if err == nil {
			break
		}
		parent := filepath.Dir(path)
		if !errors.Is(err, unix.ENOENT) || parent == path {
			return Filesystem{}, &fs.PathError{Op: "statfs", Path: path, Err: err}
		}
		path = parent
	}
	if st.Blocks == 0 && uint32(st.Type) == unix.CEPH_SUPER_MAGIC { // Ceph has no figures while its manager daemon is down.
		return Filesystem{Type: "ceph", Free: math.MaxInt64, Size: math.MaxInt64}, nil
	}
	kind := cmp.Or(remoteType(int64(st.Type)), "local")
	return Filesystem{Type: kind, Local: kind == "local", Free: st.Bavail * uint64(st.Bsize), Size: st.Blocks * uint64(st.Bsize),
		Reserved: (st.Bfree - min(st.Bfree, st.Bavail)) * uint64(st.Bsize), Inodes: st.Files, FreeInodes: st.Ffree}, nil
}

// remoteType names a file system that is not this machine's own, by the magic
// numbers of statfs(2) and linux/magic.h; "" for all others. The conversion to
// uint32 undoes the sign extension of 32-bit machines.
func remoteType(magic int64) string {
	switch uint32(magic) {
	case unix.NFS_SUPER_MAGIC:
		return "nfs"
	case unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.SMB_SUPER_MAGIC:
		return "cifs"
	case unix.V9FS_MAGIC:
		return "9p"
	case unix.FUSE_SUPER_MAGIC:
		return "fuse"
	case unix.CEPH_SUPER_MAGIC:
		return "ceph"
	case unix.AFS_SUPER_MAGIC, unix.AFS_FS_MAGIC:
		return "afs"
	case unix.CODA_SUPER_MAGIC:
		return "coda"
	case unix.OCFS2_SUPER_MAGIC:
		return "ocfs2"
	case 0x0bd00bd0:
		return "lustre"
	case 0x01161970:
		return "gfs2"
	case 0x00c0ffee: // user-mode Linux, a directory of its host
		return "hostfs"
	}
	return ""
}

// Mount is a mounted file system.
type Mount struct {
	Path    string
	Options string // of this mount alone, "rw,relatime,nosymfollow"
	Root    string // the mounted directory of the file system, "/" for all of it
	Type    string // "nfs4", "autofs", "ext4"
	Source  string // "192.0.2.10:/srv/iwx", "/dev/vda1"
	Shared  string // the options of the file system, for all its mounts
}

// Mounts is a list of mounts, the last mounted last.
type Mounts []Mount

// Mountinfo is the kernel's list of mounts, proc(5).
const Mountinfo = "/proc/self/mountinfo"

// ReadMounts returns the mounts in a file such as Mountinfo.
func ReadMounts(file string) (Mounts, error) {
	text, err := os.ReadFile(file)
	return ParseMounts(string(text)), err
}

// ParseMounts reads the text of /proc/self/mountinfo, proc(5). It skips malformed lines.
func ParseMounts(text string) (list Mounts) {
	for line := range strings.Lines(text) {
		before, after, found := strings.Cut(strings.TrimSpace(line), " - ")
		place, source := strings.Fields(before), strings.Fields(after)
		if found && len(place) >= 6 && len(source) >= 2 {
			list = append(list, Mount{Path: unescape(place[4]), Options: place[5], Root: unescape(place[3]), Type: source[0], Source: unescape(source[1]),
				Shared: strings.Join(source[2:], "")})
		}
	}
	return list
}

// NearlyFull returns the mount points of the writable local devices that are nearly full, one for each
// device.
func (list Mounts) NearlyFull() (paths []string) {
	seen := map[string]bool{}
	for _, m := range list {
		if !strings.HasPrefix(m.Source, "/dev/") || seen[m.Source] || slices.Contains(strings.Split(m.Options, ","), "ro") {
			continue
		}
		seen[m.Source] = true
		if f, err := FilesystemOf(m.Path); err == nil && f.NearlyFull() {
			paths = append(paths, m.Path)
		}
	}
	return paths
}

// unescape decodes the octal escapes in a field of /proc/self/mountinfo, such as \040 for a space.
func unescape(text string) string {
	var b strings.Builder
	for i := 0; i < len(text); i++ {
		if text[i] == '\\' && i+3 < len(text) {
			if n, err := strconv.ParseUint(text[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(n))
				i += 3
				continue
			}
		}
		b.WriteByte(text[i])
	}
	return b.String()
}

// At returns the mounts at path, the last mounted first: an automount lies under the
// mount that it made.
func (list Mounts) At(path string) (found Mounts) {
	for _, m := range slices.Backward(list) {
		if m.Path == path {
			found = append(found, m)
		}
	}
	return found
}
