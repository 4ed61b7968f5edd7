package account

import (
	"errors"
	"os"
	"path/filepath"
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
// also those that nodes write over NFS. It fails if the file system does not enforce quotas.
func (h Homes) Space(s *site.Site) (space Space, err error) {
	dir, err := openLimited(filepath.Join("/", h.Root, s.Dir))
	if err != nil {
		return space, err
	}
	defer dir.Close()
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
	if err != nil {
		return nil, err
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
