// Package reserve keeps some of a server's disk and memory for the services that all customers share; see
// iwx-limits(7).
//
// On ext4, the kernel keeps customers out of the reserved blocks, even when they write over NFS, and SetUp gives those
// blocks to MariaDB and Postfix. Other file systems have no such blocks, and none reserves inodes, so a Ballast buys
// time there. Guard stops iwx's own copies, which run as root. SitesMemory is the limit for all sites together.
package reserve

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Enabled reports whether the reserve has been set up on this server.
func Enabled(paths host.Paths) bool { return !paths.Sandboxed() && atomicfile.Exists(paths.Reserve) }

// change is a part of the reserve that is missing.
type change struct {
	what     string // in the imperative
	commands [][]string
}

// Missing returns what SetUp would do, in the imperative, or "".
func Missing(paths host.Paths) string {
	return lists.Join(changes(paths), ", ", func(c change) string { return c.what })
}

// SetUp completes this server's reserve, and checks it. It restarts only journald, and repeating it is safe.
func SetUp(ctx context.Context, paths host.Paths) error {
	for _, c := range changes(paths) {
		for _, argv := range c.commands {
			if _, err := command.Output(ctx, argv[0], argv[1:]...); err != nil {
				return fault.Errorf("cannot %s: %w", c.what, err)
			}
		}
	}
	if what := Missing(paths); what != "" {
		return fmt.Errorf("cannot %s: the kernel has ignored the change", what)
	}
	return nil
}

func changes(paths host.Paths) (list []change) {
	// With --root, or under another init, the disks and control groups are not this server's own.
	if first, _ := os.ReadFile("/proc/1/comm"); paths.Sandboxed() || string(first) != "systemd\n" {
		return nil
	}
	if !Enabled(paths) {
		list = append(list, change{"reserve memory and disk space for shared services", [][]string{{"mkdir", "-pm700", paths.Reserve}}})
	}
	// ext4 admits one user and one group, and root by CAP_SYS_RESOURCE. A group of iwx's own would not do, because
	// Postfix drops supplementary groups, and MariaDB would have to restart.
	postfix, _ := host.LookUpID("/etc/passwd", "postfix")
	mysql, _ := host.LookUpID("/etc/group", "mysql")
	if v := volumeOf(paths.Lib); v.reserves() {
		list = append(list, v.changes(postfix, mysql)...)
	}
	return list
}

// Exposed reports whether files in dir can take the last block of the disk that holds the shared services' data.
func Exposed(paths host.Paths, dir string) bool {
	v := volumeOf(paths.Lib)
	return mountOf(dir).Source == v.mount.Source && !v.reserves()
}

// volume is a mounted file system.
type volume struct {
	host.Filesystem
	mount  host.Mount
	device string
	block  uint64 // bytes
}

// mountOf returns the mount that holds a path. It does not touch the path, which may hang.
func mountOf(path string) (found host.Mount) {
	mounts, _ := host.ReadMounts(host.Mountinfo) // It is always there.
	for _, m := range mounts {
		if host.Within(path, m.Path) && len(m.Path) >= len(found.Path) {
			found = m
		}
	}
	return found
}

func volumeOf(path string) (v volume) {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real
	}
	v.mount = mountOf(path)
	v.Filesystem, _ = host.FilesystemOf(path) // The status reports the error.
	var stat unix.Stat_t
	if unix.Stat(v.mount.Path, &stat) == nil { // The mount's source may be /dev/root, which does not exist.
		name, _ := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev)))
		v.device, v.block = "/dev/"+filepath.Base(name), uint64(stat.Blksize)
	}
	return v
}

// reserves reports whether blocks can be reserved. A container has no access to the device.
func (v volume) reserves() bool { return v.mount.Type == "ext4" && atomicfile.Exists(v.device) }

// admits reports whether the option resuid or resgid has the value id.
func (v volume) admits(option string, id uint32) bool {
	return slices.Contains(strings.Split(v.mount.Shared, ","), fmt.Sprint(option, "=", id))
}

// changes returns what it takes for a user and a group to have enough reserved blocks. An ID of 0 is skipped.
func (v volume) changes(uid, gid uint32) (list []change) {
	// Cloud images often reserve nothing. Once the disk is full, statfs(2) only shows what is left of the reserve.
	if want := min(v.Size/20, 5<<30); v.Free > 0 && v.Reserved < want {
		list = append(list, change{fmt.Sprintf("reserve %s of %s", human.Size(int64(want)), v.device),
			[][]string{{"tune2fs", "-r", fmt.Sprint(want/v.block + 1), v.device}}})
	}
	admit := func(who, flag, option string, id uint32, then ...[]string) {
		if id != 0 && !v.admits(option, id) { // The superblock is for the next boot, and the remount for now.
			list = append(list, change{"let " + who + " use the reserved blocks of " + v.device, append([][]string{
				{"tune2fs", flag, fmt.Sprint(id), v.device},
				{"mount", "--options-source=mtab", "-o", fmt.Sprint("remount,", option, "=", id), v.mount.Path},
			}, then...)})
		}
	}
	// Postfix takes root's place, so journald needs the capability in packaging/journald. It keeps its clients.
	admit("Postfix", "-u", "resuid", uid, []string{"systemctl", "try-restart", "systemd-journald.service"})
	admit("MariaDB", "-g", "resgid", gid)
	return list
}

// FreeFor returns the bytes that the group of a directory can still write there.
func FreeFor(dir string) (uint64, error) {
	var stat unix.Stat_t
	err := unix.Stat(dir, &stat)
	v := volumeOf(dir)
	if v.admits("resgid", stat.Gid) {
		return usable(v.Filesystem), err
	}
	return v.Free, err
}

// usable returns the free bytes including the reserved ones, of which ext4 keeps 4,096 blocks for itself.
func usable(f host.Filesystem) uint64 { return f.Free + f.Reserved - min(f.Reserved, 16<<20) }

// SitesMemory returns the bytes that all sites together may use, given the server's total and available memory, and
// what the sites hold that the kernel cannot reclaim. A fixed share would be wrong after a promotion, or with a larger
// buffer pool. Lowering the current limit (0 for none) stops short of what they hold, or it would kill them.
func SitesMemory(total, available, held, current int64) int64 {
	return max(held+available-min(total/8, 2<<30), total/4, min(held+total/32, cmp.Or(current, total)))
}
