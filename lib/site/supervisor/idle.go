package supervisor

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site/sandbox"
	"iwx/lib/site/unit"
	"iwx/lib/sys/host"
	"iwx/lib/sys/process"
	"iwx/lib/sys/wait"
)

const (
	reclaimEvery  = 500 * time.Millisecond
	reclaimRarely = 5 * time.Second // while only the self-test runs
)

// needsMeasuring reports whether the memory of a run may have changed enough to pay for reading it: while it warms
// up, now and then while it is in use, and rarely while its workers exit. Each round of measuring reads the process
// table, so the runs that are warm share the same rounds.
func (r *run) needsMeasuring(round int) bool {
	const second = int(time.Second / reclaimEvery)
	return round%second == 0 && r.measured.Sub(r.began) < 2*time.Second ||
		round%(15*second) == 0 && r.used.After(r.measured) || round%(120*second) == 0
}

// Reclaim stops services that are idle, outdated or over the memory budget, until ctx ends.
func (s *Supervisor) Reclaim(ctx context.Context) error {
	watch := newBasisWatch()
	defer watch.close()
	for round := 0; s.pause(ctx, reclaimEvery, reclaimRarely, s.hasPrograms) == nil; round++ {
		measure := map[*run]int{}
		s.locked("find used services", func() {
			for svc := range s.running {
				if r := svc.run; r != nil && r.process != nil {
					if wasUsed(s.SiteSocket(svc.Name)) {
						r.used = s.Now()
					}
					if r.needsMeasuring(round) && svc.site.Domain != unit.SelfTest { // That one is small, and never idle.
						measure[r] = r.process.Pid
					}
				}
			}
		})
		memory := memoryOf(measure)
		s.locked("stop idle services", func() {
			for r, bytes := range memory {
				r.memory, r.measured = bytes, s.Now()
			}
			s.stopForwarded()
			s.stopOutdated(watch)
			s.stopIdle()
			s.placeWorkers()
			s.startDue()
		})
	}
	return nil
}

// hasPrograms reports whether a program of a site runs, or may have to start without a request. The caller holds the lock.
func (s *Supervisor) hasPrograms() bool {
	for svc := range s.running {
		if svc.site.Domain != unit.SelfTest {
			return true
		}
	}
	return len(s.due)+len(s.workers)+s.census.withWorkers > 0
}

// wasUsed reports whether anything has connected to a socket since the last call. connect(2) updates the socket's
// access time, which relatime allows again after it was set back.
func wasUsed(socket string) bool {
	var stat unix.Stat_t
	if unix.Stat(socket, &stat) != nil || stat.Atim.Sec == 0 {
		return false
	}
	_ = unix.UtimesNano(socket, []unix.Timespec{{}, {Nsec: unix.UTIME_OMIT}}) // otherwise it counts as used again
	return true
}

// memoryOf returns the memory of runs, given their main processes: that of all their processes, and their opcache.
func memoryOf(runs map[*run]int) map[*run]int64 {
	if len(runs) == 0 {
		return nil
	}
	table, _ := process.List()
	children := map[int][]int{}
	for _, p := range table {
		children[p.Parent] = append(children[p.Parent], p.PID)
	}
	memory := map[*run]int64{}
	for r, main := range runs {
		memory[r] = sharedMemory(main)
		for pids := []int{main}; len(pids) > 0; pids = pids[1:] {
			memory[r] += unit.PrivateMemory(pids[0])
			pids = append(pids, children[pids[0]]...)
			delete(children, pids[0])
		}
	}
	return memory
}

// sharedMemory returns the bytes in the anonymous shared mappings of a process, including pages that only its
// former children have touched.
func sharedMemory(pid int) (bytes int64) {
	maps, _ := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
	for line := range strings.Lines(string(maps)) {
		var stat unix.Stat_t
		addresses, _, _ := strings.Cut(line, " ")
		if strings.HasSuffix(line, " /dev/zero (deleted)\n") && unix.Stat(fmt.Sprintf("/proc/%d/map_files/%s", pid, strings.TrimLeft(addresses, "0")), &stat) == nil {
			bytes += stat.Blocks * 512
		}
	}
	return bytes
}

// stopIdle stops the services that have been idle for IdleStop, and then the least recently used ones while all
// of them exceed the budget. It never stops one that has a request, or one that could not start again.
func (s *Supervisor) stopIdle() {
	list := slices.DeleteFunc(slices.Collect(maps.Keys(s.running)), func(svc *service) bool { return svc.run == nil })
	slices.SortFunc(list, func(a, b *service) int {
		return cmp.Or(a.run.used.Compare(b.run.used), a.run.began.Compare(b.run.began))
	})
	// A site that eats memory has limits of its own. It must not make all others start again for every page.
	weight := func(svc *service) int64 { return min(svc.run.memory, s.Budget/4) }
	var total int64
	for _, svc := range list {
		total += weight(svc)
	}
	tables := tables{}
	for _, svc := range list {
		if total <= s.Budget && s.Now().Sub(svc.run.used) < s.IdleStop {
			return
		}
		if q := s.backlogOf(svc, tables); q.waiting+len(q.running) == 0 && svc.run.process != nil && !svc.mustStay() {
			if total > s.Budget {
				s.countEviction()
			}
			total -= weight(svc)
			s.stop(svc)
		}
	}
}

// isReplaced reports whether path is no longer the directory dir. A run keeps seeing the directory that it started
// with, also after a restore or a new mount of the share.
func isReplaced(path string, dir fs.FileInfo) bool {
	now, err := os.Stat(path)
	return err != nil || !os.SameFile(dir, now)
}

// releaseOf returns the real path of a site's document root, or "" if that is missing or cannot be a symlink. A
// deployment changes it, and the opcache would keep resolving the old path for ever. It fails if the path is
// outside the site.
func releaseOf(of *unit.Site) (string, error) { return resolve(of, of.Docroot, "the document root") }

// resolve is releaseOf for any directory of a site.
func resolve(of *unit.Site, relative, what string) (path string, err error) {
	if !strings.Contains(relative, "/") {
		return "", nil
	}
	err = sandbox.OnOwnThread(func() error {
		becomeUser(of) // root cannot enter the site on an NFS share
		dir := of.Dir
		for name := range strings.SplitSeq(relative, "/") {
			// Opening a directory makes NFS check its cached entries, see nfs(5).
			if fd, err := unix.Open(dir, unix.O_DIRECTORY|unix.O_CLOEXEC, 0); err == nil {
				unix.Close(fd)
			}
			dir = filepath.Join(dir, name)
		}
		path, _ = filepath.EvalSymlinks(dir)
		if top, err := filepath.EvalSymlinks(of.Dir); err == nil && path != "" && !host.Within(path, top) {
			return fmt.Errorf("%s leads out of the site, to %.100q", what, path)
		}
		return nil
	})
	return path, err
}

// stopWhen stops a run once it is outdated. It asks less often while the run is idle, and without the lock, since the
// storage may hang.
func (s *Supervisor) stopWhen(ctx context.Context, svc *service, r *run, check func() (outdated, displaced bool)) {
	const every = 2 * time.Second
	for round := 1; wait.Sleep(ctx, wait.Beat(every)) == nil; round++ {
		var due bool
		s.locked("check a service", func() {
			due = !r.stopped && (svc.Own != nil || s.Now().Sub(r.used) < 2*every || round%15 == 0)
			if due && r.keptFor != "" && s.Noted(unit.NotStarted, svc.site.Domain, time.Minute) == "" {
				_ = s.Note(unit.Notice{Kind: unit.NotStarted, Domain: svc.site.Domain, Text: r.keptFor}) // The next round retries.
			}
		})
		if !due {
			continue
		}
		if outdated, displaced := check(); outdated || displaced {
			s.locked("stop a service", func() {
				if r.displaced = displaced; svc.run == r {
					s.replace(svc)
				}
			})
		}
	}
}
