package supervisor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site/localhost"
	"iwx/lib/site/locks"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/sandbox"
	"iwx/lib/site/unit"
	"iwx/lib/sys/host"
	"iwx/lib/sys/process"
	"iwx/lib/sys/wait"
)

// ErrGone is the result of Reclaim when the daemon's directory was deleted.
var ErrGone = errors.New("its runtime directory was deleted")

const reclaimEvery = 500 * time.Millisecond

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
	for round := 0; wait.Sleep(ctx, reclaimEvery) == nil; round++ {
		if _, err := os.Stat(s.SiteRun); errors.Is(err, fs.ErrNotExist) {
			return ErrGone
		}
		measure, serving := map[*run]int{}, false
		s.locked("find used services", func() {
			for svc := range s.running {
				serving = serving || svc.site.Domain != unit.SelfTest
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
			if round%2 == 1 && serving || round%10 == 1 { // On an idle server, this would be most of the self-test's cost.
				s.stopOutdated()
			}
			s.stopIdle()
			s.placeWorkers()
			s.startDue()
		})
	}
	return nil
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

// stopOutdated stops the services whose basis has changed. Their next request starts them on the new one.
func (s *Supervisor) stopOutdated() {
	if len(s.running)+len(s.workers) == 0 {
		return
	}
	bases := readBases(s.Root)
	for _, svc := range slices.AppendSeq(slices.Collect(maps.Keys(s.running)), maps.Values(s.workers)) {
		if r := svc.run; r != nil && r.process != nil && r.basis != bases.of(svc.site, &svc.Service) {
			s.replace(svc)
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
		_ = unix.Setfsuid(int(of.UID)) // root cannot enter the site on an NFS share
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
	for round := 1; wait.Sleep(ctx, every) == nil; round++ {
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

// bases describes what running services cannot follow: an upgrade of their program, a change of php.ini, a new
// lock service, and a different file system at the site's directory, as after a takeover.
type bases struct {
	root   string
	mounts []string // lines of mountinfo
	known  map[[2]string]string
}

func readBases(root string) *bases {
	text, _ := os.ReadFile("/proc/self/mountinfo")
	return &bases{root, strings.Split(string(text), "\n"), map[[2]string]string{}}
}

// of returns a text that changes when a service needs a restart. It does not touch the shared storage.
func (b *bases) of(site *unit.Site, svc *unit.Service) string {
	key := [2]string{filepath.Dir(site.Dir), svc.PHP}
	if text, known := b.known[key]; known {
		return text
	}
	var parts, files []string
	for _, line := range b.mounts {
		if fields := strings.Fields(line); len(fields) > 5 && host.Within(key[0], fields[4]) {
			parts = append(parts, fields[:6]...) // its ID, device and options
		}
	}
	if svc.PHP == "" {
		apache, _ := unit.ApacheProgram(b.root)
		files = []string{apache}
	} else if php, err := phpfpm.Running(b.root, svc.PHP); err == nil {
		files = append(php.Files(), localhost.PHPFile(host.At(b.root)))
	}
	files = append(files, libraries(b.root)...)
	if locks.Needed(site.Dir) {
		files = append(files, locks.Socket)
	}
	b.known[key] = strings.Join(append(parts, stamps(files)), " ")
	return b.known[key]
}

// libraries returns paths that change when a library or an extension is upgraded, removed or restored.
func libraries(root string) []string {
	paths := []string{filepath.Join("/", root, "etc/ld.so.cache")}
	for _, pattern := range host.FamilyOf(root).Libraries {
		dirs, _ := filepath.Glob(filepath.Join("/", root, pattern))
		paths = append(paths, dirs...)
	}
	return paths
}

// stamps returns a text that changes when one of the files does.
func stamps(files []string) string {
	var text []byte
	for _, file := range files {
		var stat unix.Stat_t
		_ = unix.Stat(file, &stat) // a missing file is a state too
		text = fmt.Appendln(text, stat.Ino, stat.Mtim)
	}
	return string(text)
}
