// Package locks makes the flock(2) locks of sites hold between the manager and its nodes.
//
// NFS turns a node's flock into a record lock, which a flock on the manager's own disk ignores. So on the manager, a
// filter passes the sites' flock calls to a service that takes both kinds; see seccomp_unotify(2). Both belong to the
// caller's open file, so the kernel releases them and the service stores nothing. Mounting the share on the manager
// would work too, but would slow down all file access and make it depend on nfsd.
//
// With storage.delegations, the nodes use the filter too. Linux trusts its cache of a delegated file even after a lock,
// although it may have put off discarding that cache while the file was open for writing. So the service discards it.
package locks

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"iwx/lib/converge/storage"
	"iwx/lib/site/unit"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/systemd"
)

// Socket is where the service receives new filters. It exists while the service runs.
const Socket = "/run/iwx-locks/socket"

// ReadOnlyRecord returns the path of a symlink to a user's first file on which PHP took LOCK_EX without write access.
func ReadOnlyRecord(uid uint32) string { return fmt.Sprint("/run/iwx-locks/read-only-", uid) }

// Mark returns the path of a file that the owner of a filter may create, beside the service's socket. The service removes
// it if it starts without the earlier filters, as after a stop.
func Mark(socket, owner string) string { return filepath.Join(filepath.Dir(socket), "filter-"+owner) }

func removeMarks(socket string) {
	marks, _ := filepath.Glob(Mark(socket, "*")) // The pattern is valid.
	for _, mark := range marks {
		_ = os.Remove(mark) // The locks of new filters matter more than the report of a lost one.
	}
}

// Needed reports whether the programs of a site in this directory need the filter.
func Needed(dir string) bool { return storage.Exported(dir) || storage.Delegated(dir) }

// Settings returns the files and directories on which Needed depends.
func Settings() []string { return []string{storage.ExportsFile, storage.UnitDir} }

// Start starts the service unless it is running.
func Start(ctx context.Context) error {
	if _, err := os.Stat(Socket); err == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return systemd.Do(ctx, "start", "iwx-locks.service")
}

// Intercept passes the flock calls of this thread and its future children to the service at a socket. It needs root,
// and cannot be undone.
func Intercept(socket string) error {
	const number, architecture, is64Bit = 0, 4, 1 << 31 // offsets in struct seccomp_data, and __AUDIT_ARCH_64BIT
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: architecture},
		{Code: unix.BPF_JMP | unix.BPF_JSET, K: is64Bit, Jf: 3},
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: number},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FLOCK, Jf: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	}
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER|unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW,
		uintptr(unsafe.Pointer(&unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})))
	if errno != 0 {
		return os.NewSyscallError("seccomp", errno)
	}
	defer unix.Close(int(listener))
	return store(socket, int(listener))
}

// store sends a filter's listener to the service or to systemd, in the format of sd_notify(3).
func store(socket string, listener int) error {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(fd)
		err = unix.Sendmsg(fd, []byte("FDSTORE=1"), unix.UnixRights(listener), &unix.SockaddrUnix{Name: socket}, 0)
	}
	return os.NewSyscallError("send to "+socket, err)
}

// Serve answers the calls of the filters that arrive at a socket, until ctx ends. systemd keeps a copy of each filter
// and passes them to the next process, so calls wait during a restart; see sd_listen_fds(3).
func Serve(ctx context.Context, socket string, getenv func(string) string, ready func()) error {
	inherited, _ := strconv.Atoi(getenv("LISTEN_FDS"))
	if inherited == 0 && atomicfile.IsMissing(socket) { // With a socket, another process is the service.
		removeMarks(socket)
	}
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket})
	if err != nil {
		return err
	}
	stopped, running, err := os.Pipe()
	if err != nil {
		return errors.Join(err, conn.Close())
	}
	defer stopped.Close()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	context.AfterFunc(ctx, func() { _, _, _ = unix.Unlink(socket), conn.Close(), running.Close() })
	var filters sync.WaitGroup
	defer filters.Wait()
	serve := func(fd int) {
		filters.Go(func() {
			if panics.Catch(func() error { return answer(ctx, fd, int(stopped.Fd())) }) != nil {
				stop() // The next process takes the filter over.
			}
		})
	}
	for i := range inherited {
		serve(3 + i)
	}
	ready()
	for control := make([]byte, unix.CmsgSpace(4)); ctx.Err() == nil; {
		_, size, _, _, _ := conn.ReadMsgUnix(nil, control)
		if messages, _ := unix.ParseSocketControlMessage(control[:size]); len(messages) == 1 {
			if fds, _ := unix.ParseUnixRights(&messages[0]); len(fds) == 1 {
				_ = store(getenv("NOTIFY_SOCKET"), fds[0]) // Only a restart needs the copy.
				serve(fds[0])
			}
		}
	}
	return nil
}

// call is struct seccomp_notif, with the arguments of flock.
type call struct {
	id            uint64
	thread        uint32
	_             [20]byte
	fd, operation uint64
	_             [4]uint64
}

// reply is struct seccomp_notif_resp.
type reply struct {
	id, _        uint64
	errno, flags int32
}

func ioctl[T any](fd int, request uintptr, arg *T) bool {
	for {
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(unsafe.Pointer(arg))); errno != unix.EINTR {
			return errno == 0
		}
	}
}

// answer serves one filter until its last process has exited. It retries waiting calls in order instead of blocking,
// because a blocked lock could not be withdrawn when its caller gives up. stopped is a pipe that hangs up when ctx ends.
func answer(ctx context.Context, listener, stopped int) error {
	var waiting []call
	for quiet := 0; ctx.Err() == nil || len(waiting) > 0; quiet++ {
		pauseMillis := -1 // no limit
		if len(waiting) > 0 {
			pauseMillis = 1 + len(waiting)/4 + min(quiet/100, 50)
		}
		events := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}, {Fd: int32(stopped)}}
		if _, _ = unix.Poll(events, pauseMillis); events[0].Revents&unix.POLLHUP != 0 {
			break
		}
		if c := new(call); ctx.Err() == nil && events[0].Revents&unix.POLLIN != 0 && ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_RECV, c) {
			waiting, quiet = append(waiting, *c), 0
		}
		waiting = slices.DeleteFunc(waiting, func(c call) bool {
			errno, _ := c.try(listener).(unix.Errno)
			if errno == unix.EWOULDBLOCK && c.operation&unix.LOCK_NB == 0 {
				if ctx.Err() == nil {
					return false
				}
				errno = unix.EINTR // The next process cannot receive this call, but PHP's sessions repeat it.
			}
			r := reply{id: c.id, errno: -int32(errno)}
			if errno == unix.EPERM || errno == unix.EACCES { // A security module forbids pidfd_getfd, so the lock stays local.
				r.errno, r.flags = 0, unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE
			}
			ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_SEND, &r)
			return true
		})
	}
	return unix.Close(listener)
}

// try carries out a call without waiting. The caller's file gets both kinds of lock, or neither.
func (c *call) try(listener int) error {
	process, err := unix.PidfdOpen(int(c.thread), 0)
	if err != nil { // It is not the main thread.
		pid, _ := unit.Field(fmt.Sprintf("/proc/%d/status", c.thread), "Tgid:")
		if process, err = unix.PidfdOpen(int(pid), 0); err != nil {
			return err
		}
	}
	defer unix.Close(process)
	if !ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_ID_VALID, &c.id) {
		return unix.EINTR // The caller has given up, and its PID may have been reused.
	}
	fd, err := unix.PidfdGetfd(process, int(int32(c.fd)), 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if isOnNFS(fd) {
		if err = unix.Flock(fd, int(c.operation)|unix.LOCK_NB); err == nil && c.operation&unix.LOCK_UN == 0 {
			_ = unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED) // It fails only for a pipe.
		}
		return err
	}
	record := func(kind int16) error {
		return unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &unix.Flock_t{Type: kind})
	}
	if err = unix.Flock(fd, int(c.operation)|unix.LOCK_NB); err == nil && c.operation&unix.LOCK_UN == 0 {
		// A read-only file only takes a read lock, which still excludes LOCK_EX on the nodes.
		mode, _ := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
		kind := int16(unix.F_RDLCK)
		if c.operation&unix.LOCK_EX != 0 && mode&unix.O_ACCMODE != unix.O_RDONLY {
			kind = unix.F_WRLCK
		} else if c.operation&unix.LOCK_EX != 0 {
			c.noteReadOnly(fd)
		}
		if err = record(kind); err == nil {
			return nil
		} else if err == unix.EBADF { // LOCK_SH on a write-only file stays local.
			return record(unix.F_UNLCK)
		}
	}
	if err != unix.EINVAL {
		_, _ = record(unix.F_UNLCK), unix.Flock(fd, unix.LOCK_UN)
	}
	return err
}

// isOnNFS reports whether a file is on an NFS mount. Unlike statfs(2), this does not ask the server.
func isOnNFS(fd int) bool {
	var stat unix.Statx_t
	if unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, 0, &stat) != nil || stat.Dev_major != 0 {
		return false
	}
	volumes, _ := os.ReadFile("/proc/fs/nfsfs/volumes")
	return bytes.Contains(volumes, fmt.Appendf(nil, " 0:%d ", stat.Dev_minor))
}

// noteReadOnly records the file for iwx-site check. Only PHP counts: flock(1) reopens a file if NFS requires that.
func (c *call) noteReadOnly(fd int) {
	var stat unix.Stat_t
	name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", c.thread))
	file, _ := os.Readlink(fmt.Sprint("/proc/self/fd/", fd))
	if bytes.HasPrefix(name, []byte("php")) && storage.Exported(file) && unix.Fstat(fd, &stat) == nil && stat.Mode&unix.S_IFMT == unix.S_IFREG {
		_ = os.Symlink(file, ReadOnlyRecord(stat.Uid))
	}
}
