package supervisor

import (
	"fmt"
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
	"iwx/lib/site/unit"
	"iwx/lib/sys/filewatch"
	"iwx/lib/sys/host"
)

// basisWatch tells when the bases of the running services have to be read again.
type basisWatch struct {
	files  *filewatch.Watcher
	mounts int // a descriptor of mountinfo, or -1; as an os.File, it would lose its events to Go's poller
	readAt time.Time
}

func newBasisWatch() *basisWatch {
	mounts, _ := unix.Open(host.Mountinfo, unix.O_RDONLY|unix.O_CLOEXEC, 0) // Without it, the mounts are polled.
	return &basisWatch{files: filewatch.New(), mounts: mounts}
}

func (w *basisWatch) close() {
	w.files.Close()
	unix.Close(w.mounts)
}

// changed reports whether a file or a mount may have changed since the last call; see proc_pid_mounts(5).
func (w *basisWatch) changed() bool {
	filesChanged := w.files.Changed()
	ready, err := unix.Poll([]unix.PollFd{{Fd: int32(w.mounts), Events: unix.POLLPRI}}, 0)
	return filesChanged || ready > 0 || err != nil || w.mounts < 0
}

// stopOutdated stops the services whose basis has changed. Their next request starts them on the new one. The caller
// holds the lock.
func (s *Supervisor) stopOutdated(watch *basisWatch) {
	changed := watch.changed()
	if !changed && !s.unwatched && s.Now().Sub(watch.readAt) < safetyNet {
		return
	}
	s.unwatched, watch.readAt = false, s.Now()
	if len(s.running)+len(s.workers) == 0 {
		return
	}
	watch.files.Add(locks.Settings()...)
	bases := readBases(s.Root)
	bases.watch = watch.files
	for _, svc := range slices.AppendSeq(slices.Collect(maps.Keys(s.running)), maps.Values(s.workers)) {
		if r := svc.run; r != nil && r.process != nil && r.basis != bases.of(svc.site, &svc.Service) {
			s.replace(svc)
		}
	}
}

// bases describes what running services cannot follow: an upgrade of their program, a change of php.ini, a new
// lock service, and a different file system at the site's directory, as after a takeover.
type bases struct {
	root   string
	mounts []string // lines of mountinfo
	known  map[[2]string]string
	watch  *filewatch.Watcher // gets the files before they are read; may be nil
}

func readBases(root string) *bases {
	text, _ := os.ReadFile("/proc/self/mountinfo")
	return &bases{root: root, mounts: strings.Split(string(text), "\n"), known: map[[2]string]string{}}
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
	if b.watch != nil {
		b.watch.Add(files...)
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
