package account

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// Space is the use and the limit of the user of a site on the file system of its home, in bytes.
type Space struct {
	Used  int64
	Limit int64 // 0 for none
}

// Space returns the used space and the quota of a site's user. The file system counts all files of the user,
// also those that nodes write over NFS; CephFS counts all in the user's directory. It fails if the file system does not enforce quotas.
func (h Homes) Space(s *site.Site) (space Space, err error) {
	dir, err := openLimited(filepath.Join("/", h.Root, s.Dir))
	if err != nil {
		return space, err
	}
	defer dir.Close()
	if isCeph(dir) {
		space.Used, err = cephNumber(dir, "ceph.dir.rbytes")
		space.Limit, _ = cephNumber(dir, cephQuota) // A directory without a quota lacks the attribute.
		return space, err
	}
	var q quota
	err = quotactl(dir, getQuota, s.UID, unsafe.Pointer(&q))
	if errors.Is(err, unix.ENOENT) { // XFS knows nothing of the user yet
		err = nil
	}
	return Space{int64(q.Used), int64(q.Hard) * quotaBlock}, err
}

// Limit limits the space of a site's user to the quota of the site. Without a quota, it removes the limit.
// Repeating it is safe.
func (h Homes) Limit(s *site.Site) error {
	dir, err := openLimited(filepath.Join("/", h.Root, s.Dir))
	if err != nil && s.Quota == 0 {
		return nil // there is no limit
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	if isCeph(dir) {
		if limit, _ := cephNumber(dir, cephQuota); limit == s.Quota {
			return nil
		}
		err = unix.Fsetxattr(int(dir.Fd()), cephQuota, fmt.Append(nil, s.Quota), 0)
		return fault.Wrap(err, "set the quota of %s, for which the manager's Ceph key needs the permission p", s.Dir)
	}
	return quotactl(dir, setQuota, s.UID, unsafe.Pointer(&quota{Hard: uint64(s.Quota) / quotaBlock, Valid: validLimits}))
}

// CheckQuotas fails if the file system of a directory does not limit the space of users.
func CheckQuotas(path string) error {
	dir, err := openLimited(path)
	if err != nil {
		return err
	}
	return dir.Close()
}

// openLimited opens a directory, and fails unless its file system enforces quotas of users.
func openLimited(path string) (*os.File, error) {
	dir, err := os.Open(path)
	if err != nil || isCeph(dir) {
		return dir, err
	}
	var state struct { // fs_quota_stat in linux/dqblk_xfs.h, up to the flags, and room for the rest
		_     int8
		Flags uint16
		_     [256]byte
	}
	const enforced = 1 << 1 // FS_QUOTA_UDQ_ENFD
	if err := quotactl(dir, getState, 0, unsafe.Pointer(&state)); err != nil || state.Flags&enforced == 0 {
		dir.Close()
		return nil, fault.Hint(fault.New(fault.Failed, "the file system of %s does not enforce user quotas", path),
			"ext4 and XFS support them: see QUOTAS in iwx-site-files(7)")
	}
	return dir, nil
}

// cephQuota is the attribute with which CephFS limits a directory, whoever owns the files in it.
const cephQuota = "ceph.quota.max_bytes"

// PastQuota runs a change that root makes in the directory of a site. Unlike other file systems, CephFS holds root to
// the quota too, so if that stops the change, PastQuota repeats it with the quota lifted.
func (h Homes) PastQuota(s *site.Site, change func() error) error {
	err := change()
	if errors.Is(err, unix.EDQUOT) {
		return h.liftQuota(s, err, change)
	}
	return err
}

// liftQuota runs change without the site's CephFS quota. If it cannot lift one, it returns refusal instead. After a
// kill, the check of the sites reports the missing quota.
func (h Homes) liftQuota(s *site.Site, refusal error, change func() error) error {
	dir, err := os.Open(filepath.Join("/", h.Root, s.Dir))
	if err != nil {
		return refusal
	}
	defer dir.Close()
	limit, _ := cephNumber(dir, cephQuota)
	if limit == 0 || unix.Fsetxattr(int(dir.Fd()), cephQuota, []byte("0"), 0) != nil {
		return refusal
	}
	return errors.Join(change(), unix.Fsetxattr(int(dir.Fd()), cephQuota, fmt.Append(nil, limit), 0))
}

func isCeph(dir *os.File) bool {
	var stat unix.Statfs_t
	return unix.Fstatfs(int(dir.Fd()), &stat) == nil && uint32(stat.Type) == unix.CEPH_SUPER_MAGIC
}

// cephNumber returns a numeric attribute of a directory on CephFS.
func cephNumber(dir *os.File, attribute string) (int64, error) {
	text := make([]byte, 32)
	n, err := unix.Fgetxattr(int(dir.Fd()), attribute, text)
	if err != nil {
		return 0, &os.PathError{Op: "read " + attribute, Path: dir.Name(), Err: err}
	}
	return strconv.ParseInt(string(text[:n]), 10, 64)
}

// quota is if_dqblk of quotactl(2). Limits are in units of quotaBlock, and Used in bytes.
type quota struct {
	Hard, Soft, Used uint64
	_, _, _ /* inodes */, _, _/* times */ uint64
	Valid uint32
}

const (
	quotaBlock  = 1024 // bytes
	validLimits = 1    // QIF_BLIMITS

	getQuota = 0x800007 // Q_GETQUOTA
	setQuota = 0x800008 // Q_SETQUOTA
	getState = 0x5805   // Q_XGETQSTAT, which ext4 has too
)

// quotactl is quotactl_fd(2) for the quotas of users. Linux has it since 5.14.
func quotactl(dir *os.File, command uintptr, uid uint32, data unsafe.Pointer) error {
	_, _, errno := unix.Syscall6(unix.SYS_QUOTACTL_FD, dir.Fd(), command<<8, uintptr(uid), uintptr(data), 0, 0)
	if errno != 0 {
		return &os.PathError{Op: "quotactl", Path: dir.Name(), Err: errno}
	}
	return nil
}
