// Package supervisor is the daemon iwx-sited(8). It listens on a socket for each service of a site (package unit),
// starts the service at its first request, and stops idle ones to stay within a memory budget. Requests do not
// pass through it: the service inherits the socket. Chunked uploads to PHP are the exception.
//
// systemd's socket units could do the starting, but thousands of them make every daemon-reload take many seconds,
// and the budget and the cap on waiting requests need a daemon that has the sockets anyway. systemd provides the
// control groups: each service runs in a scope in the slice of its user.
package supervisor

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site/unit"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Supervisor runs the services of the sites on one server.
type Supervisor struct {
	unit.Units
	Budget   int64         // bytes of memory for all services
	IdleStop time.Duration // after which an unused service stops
	Relay    string        // path of the program that runs a sandbox.Relay
	Log      *slog.Logger
	Now      func() time.Time

	NotifySocket string // of systemd; "" without it

	slices   userSlices
	siteLog  siteLog
	caches   caches
	refuser  refuser
	epoll    int
	retiring sync.WaitGroup // see retirePHP
	trial    bool           // services run unconfined, because SELinux would keep them from the files of a trial

	mu       sync.Mutex // for the following, and for all fields of services and runs
	sites    map[string]*unit.Site
	services map[string]*service // by name
	workers  map[string]*service // likewise; see placeWorkers
	sockets  map[int32]*service  // by file descriptor
	running  map[*service]bool
	due      map[*service]bool    // see schedule
	alive    map[string]int       // by name: the runs that have not exited yet, including those that were told to stop
	refusals map[string]*refusals // by domain
	pressure pressure
	closed   bool
}

// service is a service with its socket.
type service struct {
	unit.Service
	site    *unit.Site
	socket  *os.File
	chunked net.Listener // see listenChunked; nil for Apache
	run     *run         // nil while it is stopped
	retryAt time.Time    // until then its requests are refused, because it has failed; zero otherwise
	queue   *backlog     // nil unless requests wait
	raised  time.Time    // when it last asked for its site's shield

	previous *run         // of a web application; it serves until run has passed its trial
	release  string       // at its last start, see releaseFor; "" if unknown
	backoff  wait.Backoff // of a worker
	onTrial  bool         // likewise; see tryWorkers
}

// Open loads all units and listens on their sockets. It takes over those that this process has inherited from
// itself or from systemd, see Restart and Close. A unit that cannot be loaded is logged.
func (s *Supervisor) Open() (err error) {
	s.sites, s.services, s.sockets = map[string]*unit.Site{}, map[string]*service{}, map[int32]*service{}
	s.running, s.refusals, s.workers = map[*service]bool{}, map[string]*refusals{}, map[string]*service{}
	s.due, s.alive = map[*service]bool{}, map[string]int{}
	s.siteLog.path, s.caches.dir = s.SiteLog, s.SiteCache
	s.slices.init(s.Units)
	s.pressure.full = map[string]time.Time{}
	_ = os.RemoveAll(s.RunMark("")) // A killed daemon leaves its marks behind.
	for _, dir := range []string{s.SiteRun, s.RunMark(""), s.SiteScratch, s.SiteCache} {
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.Chmod(dir, 0o711)); err != nil {
			return err
		}
	}
	if err := s.UseCache(s.CacheActive()); err != nil { // This creates the link after a boot.
		return err
	}
	if s.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return os.NewSyscallError("epoll_create", err)
	}
	inherited := inheritedSockets(s.SiteRun)
	for _, domain := range append(s.Domains(), unit.SelfTest) {
		if _, err := s.load(domain, inherited); err != nil {
			s.Log.Error("cannot load a site", "site", domain, "error", err)
		}
	}
	for _, socket := range inherited {
		socket.Close()
	}
	for _, site := range s.sites { // The earlier daemon has not seen its programs exit.
		for _, want := range slices.Concat(site.Services, site.Workers) {
			if want.Own != nil && s.ProgramState(site.Domain, want.Name).Running {
				s.record(&service{Service: want, site: site}, func(*unit.ProgramState) {})
			}
		}
	}
	s.releaseSockets()
	s.locked("stop leftovers", s.stopLeftovers)
	s.locked("schedule web applications", s.scheduleUnrecorded)
	return nil
}

// load makes the services of a site match its stored unit, and returns those that are new or changed. The caller holds
// the lock.
func (s *Supervisor) load(domain string, inherited map[string]*os.File) (renewed []*service, err error) {
	site, err := s.Read(domain)
	if err != nil {
		return renewed, err
	}
	old := s.sites[domain]
	if old != nil && !reflect.DeepEqual(old, site) {
		s.ClearNotice("*", domain)
		delete(s.refusals, domain)
	}
	var wanted []unit.Service
	if delete(s.sites, domain); site != nil {
		s.sites[domain], wanted = site, site.Services
	} else if old != nil {
		_ = s.ForgetPrograms(domain) // /run is cleared at boot anyway.
	}
	if old != nil {
		for _, former := range old.Services {
			if svc := s.services[former.Name]; svc != nil && !slices.ContainsFunc(wanted, func(w unit.Service) bool { return w.Name == former.Name }) {
				s.remove(svc)
			}
		}
	}
	for _, want := range wanted {
		if err := s.writeCLI(site, &want); err != nil {
			s.Log.Warn("cannot set up PHP for the commands of a site", "site", domain, "error", err)
		}
		svc := s.services[want.Name]
		if svc == nil {
			svc = &service{Service: want, site: site}
			if err := s.listen(svc, inherited); err != nil {
				return renewed, err
			}
			s.services[want.Name] = svc
			renewed = append(renewed, svc)
			continue
		}
		if svc.run != nil && svc.site.Exchanges != site.Exchanges {
			svc.run.displaced = true
		}
		changed := svc.update(site, want)
		if info, err := os.Lstat(s.SiteSocket(want.Name)); err != nil || !ownedBy(info, want.Client) {
			changed = true
			if err := s.listen(svc, nil); err != nil {
				return renewed, err
			}
		}
		if changed {
			renewed = append(renewed, svc)
		}
		if changed || svc.run == nil || svc.run.isStopgap() { // A release that has failed may have been repaired since.
			s.replace(svc)
		}
	}
	if sessionLifetime(old) != sessionLifetime(site) {
		s.renewSessionSettings()
	}
	return renewed, nil
}

// update gives a service a new definition, and reports whether that requires a restart.
func (svc *service) update(site *unit.Site, want unit.Service) bool {
	changed := svc.site != site && (!reflect.DeepEqual(svc.Service, want) || svc.site.Dir != site.Dir || svc.site.Docroot != site.Docroot)
	svc.Service, svc.site = want, site
	return changed
}

// remove stops a service for good.
func (s *Supervisor) remove(svc *service) {
	delete(s.due, svc)
	s.stop(svc)
	s.closeSocket(svc)
	delete(s.services, svc.Name)
	_ = os.Remove(s.SiteSocket(svc.Name)) // /run is cleared at boot anyway
	_ = os.Remove(s.SiteSocket(svc.Name) + unit.ChunkedSuffix)
	_ = os.Remove(s.configFile(svc.Name))
	_ = os.RemoveAll(s.SiteCLI(svc.Name))
}

func (s *Supervisor) configFile(name string) string { return filepath.Join(s.SiteRun, name+".conf") }

// Serve starts services when requests arrive, and watches their backlogs, until ctx ends.
func (s *Supervisor) Serve(ctx context.Context, alive func()) error {
	events := make([]unix.EpollEvent, 64)
	var checked time.Time
	for ctx.Err() == nil {
		alive()
		n, err := unix.EpollWait(s.epoll, events, int(time.Second/checksPerSecond/time.Millisecond))
		if err != nil && !errors.Is(err, unix.EINTR) {
			return os.NewSyscallError("epoll_wait", err)
		}
		s.locked("start services", func() {
			for _, event := range events[:max(n, 0)] {
				if svc := s.sockets[event.Fd]; svc != nil {
					s.wake(svc, event.Events&unix.EPOLLRDHUP != 0)
				}
			}
		})
		if now := s.Now(); now.Sub(checked) >= time.Second/checksPerSecond {
			checked = now
			s.locked("check waiting requests", s.checkBacklogs)
		}
	}
	return nil
}

// locked runs a unit of work under the lock. A panic is logged, so that one site cannot stop the others.
func (s *Supervisor) locked(work string, do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_ = panics.Try(s.Log, work, func() error { do(); return nil })
}

// Close stops all services. They finish their requests, and may outlive this process.
func (s *Supervisor) Close() {
	s.locked("stop services", func() {
		s.closed = true
		for svc := range s.running {
			s.stop(svc)
		}
		s.placeWorkers()
		s.storeSockets()
	})
	s.retiring.Wait()
}

// note records a notice for the status, and writes it to the site's log.
func (s *Supervisor) note(kind, domain, text string) {
	if err := s.Note(unit.Notice{Kind: kind, Domain: domain, Text: text}); err != nil {
		s.Log.Warn("cannot record a notice", "site", domain, "error", err)
	}
	s.siteLog.write(s.Now(), domain, "iwx", text)
}
