// Package supervisor is the daemon iwx-sited(8). It listens on a socket for each service of a site (package unit),
// starts the service at its first request, and stops idle ones to stay within a memory budget. Requests do not
// pass through it: the service inherits the socket. Chunked uploads to PHP are the exception.
//
// systemd's socket units could do the starting, but thousands of them make every daemon-reload take many seconds,
// and the budget and the cap on waiting requests need a daemon that has the sockets anyway. systemd provides the
// control groups: each service runs in a scope in the slice of its user.
//
// Its loops rest while they have nothing to look after; see Supervisor.rest.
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
	census   census
	sleepers map[*sleeper]bool
	closed   bool

	unchecked bool // a running service needs checkBacklogs
	unwatched bool // a run has started since stopOutdated last read the bases
}

// service is a service with its socket.
type service struct {
	unit.Service
	site    *unit.Site
	socket  *os.File
	armed   bool         // Serve will notice the next request at the socket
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
	s.due, s.alive, s.sleepers = map[*service]bool{}, map[string]int{}, map[*sleeper]bool{}
	s.siteLog.written = wait.NewSignal()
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
	s.census.add(old, -1)
	s.census.add(site, 1)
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
		if !svc.access().fits(s.SiteSocket(want.Name)) {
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

// Serve starts services when requests arrive, until ctx ends.
func (s *Supervisor) Serve(ctx context.Context) error {
	fd, err := unix.FcntlInt(uintptr(s.epoll), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("dup", err)
	}
	_ = unix.SetNonblock(fd, true) // Go then waits for it in its own poller. Otherwise, the first read fails.
	epoll := os.NewFile(uintptr(fd), "epoll")
	defer epoll.Close()
	defer context.AfterFunc(ctx, func() { epoll.Close() })()
	conn, _ := epoll.SyscallConn() // It fails only for a nil file.
	for {
		var failure error
		err := conn.Read(func(uintptr) (found bool) {
			s.locked("start services", func() { found, failure = s.takeEvents() })
			return found || failure != nil
		})
		if ctx.Err() != nil {
			return nil
		}
		if failure != nil || err != nil {
			return errors.Join(failure, err)
		}
	}
}

// takeEvents attends to the services for which a request has arrived, and reports whether there were any. The caller
// holds the lock, so that no event outlasts the run that has taken its request.
func (s *Supervisor) takeEvents() (found bool, err error) {
	var events [64]unix.EpollEvent
	n, err := unix.EpollWait(s.epoll, events[:], 0) // Without a timeout, no signal interrupts it.
	if err != nil {
		return false, os.NewSyscallError("epoll_wait", err)
	}
	for _, event := range events[:n] {
		if svc := s.sockets[event.Fd]; svc != nil {
			svc.armed, s.unchecked = false, true
			_ = panics.Try(s.Log, "start a service", func() error { // The other events would not be repeated.
				s.wake(svc, event.Events&unix.EPOLLRDHUP != 0)
				return nil
			})
		}
	}
	return n > 0, nil
}

// locked runs a unit of work under the lock. A panic is logged, so that one site cannot stop the others.
func (s *Supervisor) locked(work string, do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_ = panics.Try(s.Log, work, func() error { do(); return nil })
	s.wakeSleepers()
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
