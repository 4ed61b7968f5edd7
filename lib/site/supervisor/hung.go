package supervisor

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/human"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/process"
	"iwx/lib/sys/wait"
)

// hungAfter is how long all workers of a site can stay on the same requests before it is reported.
const hungAfter = 30 * time.Second

// WatchRequests reports the sites that are hung or that the shared Apache refuses visitors for, and ends the workers
// that the web server has given up on, until ctx ends. PHP-FPM's request_terminate_timeout would also end downloads and
// event streams that are making progress.
func (s *Supervisor) WatchRequests(ctx context.Context) error {
	refused := weblog.Refusals{Root: s.Root}
	var began map[uint64]time.Time
	for {
		_ = panics.Try(s.Log, "watch requests", func() error {
			began = s.checkWorkers(began)
			for domain, n := range refused.Read(ctx) {
				s.locked("count refusals", func() { s.countRefusals(domain, n) })
			}
			return nil
		})
		if wait.Sleep(ctx, wait.Beat(2*time.Second)) != nil {
			return nil
		}
	}
}

// checkWorkers looks at the requests that PHP is working on. It returns when each was first seen, by the inode of its
// connection; before is the previous result.
func (s *Supervisor) checkWorkers(before map[uint64]time.Time) map[uint64]time.Time {
	masters, began := map[int]service{}, map[uint64]time.Time{}
	s.locked("list masters", func() {
		for svc := range s.running {
			if r := svc.run; svc.PHP != "" && svc.site.Domain != unit.SelfTest && r != nil && r.process != nil &&
				(r.busy || s.Now().Sub(r.used) < hungAfter) {
				masters[r.process.Pid], r.busy = *svc, false
			}
		}
	})
	if len(masters) == 0 {
		return nil
	}
	table, _ := process.List()
	for master, svc := range masters {
		limit := cmp.Or(time.Duration(svc.site.MaxWait)*time.Second, drainLimit)
		stuck, killed := 0, 0
		for _, worker := range table {
			if worker.Parent != master {
				continue
			}
			inode, abandoned := requestOf(worker.PID, s.SiteSocket(svc.Name)+unpublished)
			if inode == 0 {
				continue
			}
			began[inode], svc.run.busy = cmp.Or(before[inode], s.Now()), true
			age := s.Now().Sub(began[inode])
			if age >= min(hungAfter, limit) {
				stuck++
			}
			if abandoned && age >= limit { // before that, it is only the visitor who has left
				for _, p := range append(process.Descendants(table, worker.PID), worker) {
					_ = unix.Kill(p.PID, unix.SIGKILL) // it may have exited
				}
				killed++
			}
		}
		switch {
		case killed > 0:
			s.note(unit.Hung, svc.site.Domain, fmt.Sprintf("its PHP hung: killed %s after %s", human.Count(killed, "worker", "workers"), human.Duration(limit)))
		case stuck >= svc.Workers && s.Now().Sub(svc.run.hungAt) > time.Minute:
			svc.run.hungAt = s.Now()
			s.note(unit.Hung, svc.site.Domain, "its PHP is hung: no worker has finished a request in "+human.Duration(min(hungAfter, limit)))
		}
	}
	return began
}

// requestOf returns the inode of the connection that a worker has accepted at a socket, and whether the web server has
// closed it. The inode is 0 if the worker is idle or has called fastcgi_finish_request.
func requestOf(pid int, socket string) (inode uint64, abandoned bool) {
	worker, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return 0, false
	}
	defer unix.Close(worker)
	dir := fmt.Sprintf("/proc/%d/fd/", pid)
	names, _ := site.FileNames(dir)
	for _, name := range names {
		// Only sockets are copied: closing a file would block while the storage hangs.
		target, _ := os.Readlink(dir + name)
		if _, err := fmt.Sscanf(target, "socket:[%d]", &inode); err != nil {
			continue
		}
		number, _ := strconv.Atoi(name)
		fd, err := unix.PidfdGetfd(worker, number, 0)
		if err != nil {
			continue
		}
		address, _ := unix.Getsockname(fd)
		listens, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ACCEPTCONN)
		events := []unix.PollFd{{Fd: int32(fd)}}
		_, _ = unix.Poll(events, 0)
		unix.Close(fd)
		if a, is := address.(*unix.SockaddrUnix); is && a.Name == socket && listens == 0 {
			return inode, events[0].Revents&unix.POLLHUP != 0
		}
	}
	return 0, false
}
