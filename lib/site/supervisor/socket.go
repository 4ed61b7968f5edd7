package supervisor

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// unpublished ends the path to which a socket is bound. It is then renamed, so that it replaces the socket of a
// crashed daemon without a gap. The kernel goes on showing the first path.
const unpublished = "~"

// access says who can connect to a socket.
type access struct {
	uid, gid int // gid is -1 if the group does not matter
	mode     fs.FileMode
}

// access returns that of the service's sockets. The site's user never owns one: it could change the mode, and so let
// other customers run its PHP.
func (svc *service) access() access {
	if svc.Client != 0 && svc.Client == svc.site.UID {
		return access{uid: 0, gid: int(svc.Client), mode: 0o660}
	}
	return access{uid: int(svc.Client), gid: -1, mode: 0o600}
}

func (a access) apply(path string) error {
	if err := os.Chown(path, a.uid, a.gid); err != nil {
		return err
	}
	return os.Chmod(path, a.mode)
}

// fits reports whether the socket at path is for the same user, either as its owner or by its group.
func (a access) fits(path string) bool {
	var stat unix.Stat_t
	if unix.Lstat(path, &stat) != nil {
		return false
	}
	if a.gid == -1 {
		return int(stat.Uid) == a.uid
	}
	return int(stat.Uid) == a.gid || int(stat.Gid) == a.gid
}

// bind returns a blocking socket that listens at path.
func bind(path string, clients access) (*os.File, error) {
	const backlog = 4096
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	socket, first := os.NewFile(uintptr(fd), path), path+unpublished
	_ = os.Remove(first) // left by a crash
	if err = unix.Bind(fd, &unix.SockaddrUnix{Name: first}); err == nil {
		err = clients.apply(first)
	}
	if err == nil {
		err = errors.Join(unix.Listen(fd, backlog), os.Rename(first, path))
	}
	if err != nil {
		socket.Close()
		return nil, &fs.PathError{Op: "listen", Path: path, Err: err}
	}
	return socket, nil
}

// newListener is bind for a socket that this process serves itself.
func newListener(path string, uid uint32, mode fs.FileMode) (net.Listener, error) {
	socket, err := bind(path, access{uid: int(uid), gid: -1, mode: mode})
	if err != nil {
		return nil, err
	}
	defer socket.Close()
	return net.FileListener(socket)
}

// reuseOrBind takes the socket at path from inherited if it is still for the same user, and otherwise binds a new one.
func reuseOrBind(path string, clients access, inherited map[string]*os.File) (*os.File, error) {
	socket := inherited[path]
	if socket == nil || !clients.fits(path) {
		return bind(path, clients)
	}
	if err := clients.apply(path); err != nil {
		return nil, err
	}
	delete(inherited, path)
	return socket, nil
}

// listen gives a service its socket, an inherited one if possible, and waits for a request there.
func (s *Supervisor) listen(svc *service, inherited map[string]*os.File) error {
	socket, err := reuseOrBind(s.SiteSocket(svc.Name), svc.access(), inherited)
	if err != nil {
		return err
	}
	s.closeSocket(svc)
	if err := s.listenChunked(svc, inherited); err != nil {
		s.Log.Warn("cannot listen for chunked uploads", "site", svc.site.Domain, "error", err)
	}
	return s.attach(svc, socket)
}

// attach makes a socket that of a service, and waits for a request there.
func (s *Supervisor) attach(svc *service, socket *os.File) error {
	svc.socket, s.sockets[int32(socket.Fd())] = socket, svc
	return s.arm(svc, unix.EPOLL_CTL_ADD)
}

// arm has Serve notice the next request for a service.
func (s *Supervisor) arm(svc *service, op int) error {
	fd := int(svc.socket.Fd())
	svc.armed = true
	return unix.EpollCtl(s.epoll, op, fd, &unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLRDHUP | unix.EPOLLONESHOT, Fd: int32(fd)})
}

// rearm has Serve notice the next request for a service again, if it has noticed one.
func (s *Supervisor) rearm(svc *service) {
	if svc.armed {
		return
	}
	if err := s.arm(svc, unix.EPOLL_CTL_MOD); err != nil {
		s.Log.Error("cannot watch a socket", "site", svc.site.Domain, "error", err)
	}
}

// detach takes a service's socket from it, without closing it.
func (s *Supervisor) detach(svc *service) (socket *os.File) {
	fd := int(svc.socket.Fd())
	_ = unix.EpollCtl(s.epoll, unix.EPOLL_CTL_DEL, fd, nil) // closing would not do that while a service has it open
	delete(s.sockets, int32(fd))
	socket, svc.socket = svc.socket, nil
	return socket
}

func (s *Supervisor) closeSocket(svc *service) {
	if svc.socket != nil {
		s.detach(svc).Close()
	}
	if svc.chunked != nil {
		svc.chunked.Close()
	}
}

// Restart replaces this process with the installed version of the daemon. The sockets stay open, so that no
// request is refused, and the new daemon stops the services of this one. It returns only on an error.
func (s *Supervisor) Restart(program string, args, environ []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	syscall.ForkLock.Lock() // a service that is still starting must not inherit the sockets of the others
	defer syscall.ForkLock.Unlock()
	for _, fd := range s.listening() {
		if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0); err != nil {
			return os.NewSyscallError("fcntl", err)
		}
		defer unix.CloseOnExec(fd)
	}
	return &fs.PathError{Op: "exec", Path: program, Err: unix.Exec(program, append([]string{program}, args...), environ)}
}

// inheritedSockets returns the open sockets of services in dir, by path. It keeps services from inheriting any
// file that this process was given.
func inheritedSockets(dir string) map[string]*os.File {
	sockets := map[string]*os.File{}
	names, _ := site.FileNames("/proc/self/fd")
	for _, name := range names {
		fd, _ := strconv.Atoi(name)
		if fd <= 2 {
			continue
		}
		unix.CloseOnExec(fd)
		address, _ := unix.Getsockname(fd) // most are not sockets
		if a, is := address.(*unix.SockaddrUnix); is && filepath.Dir(a.Name) == dir {
			path := strings.TrimSuffix(a.Name, unpublished)
			sockets[path] = os.NewFile(uintptr(fd), path)
		}
	}
	return sockets
}

// Control answers the requests of iwx-site to load units, until ctx ends. It calls ready once it listens.
func (s *Supervisor) Control(ctx context.Context, ready func()) error {
	return s.accept(ctx, s.ControlSocket(), 0o600, ready, func(conn *net.UnixConn) error {
		var domains []string
		if json.NewDecoder(conn).Decode(&domains) != nil {
			return nil // somebody has only checked that the daemon runs
		}
		if len(domains) == 0 { // The self-test's ping must not wait for other requests.
			return json.NewEncoder(conn).Encode("")
		}
		err := errors.New("it is stopping")
		var replaced []*run
		s.locked("load sites", func() {
			for svc := range s.running {
				replaced = append(replaced, svc.run)
			}
			err = nil
			for _, domain := range domains {
				renewed, failed := s.load(domain, nil)
				err = errors.Join(err, failed)
				for _, svc := range renewed {
					s.schedule(svc)
				}
			}
			s.stopForwarded()
			s.placeWorkers()
			if len(domains) == 1 && s.sites[domains[0]] != nil {
				s.attend(s.sites[domains[0]])
			}
			replaced = slices.DeleteFunc(replaced, func(r *run) bool { return r == nil || !r.stopped })
		})
		s.awaitExits(ctx, replaced)
		answer := ""
		if err != nil {
			answer = err.Error()
		}
		return json.NewEncoder(conn).Encode(answer)
	})
}

// attend does what only a request about a single site can afford. Somebody may be waiting for its programs, so they
// start at once, even if they are unchanged. The caller holds the lock.
func (s *Supervisor) attend(site *unit.Site) {
	for _, want := range site.Services {
		if svc := s.services[want.Name]; svc != nil && svc.isApplication() {
			s.wake(svc, false)
		}
	}
	s.tryWorkers(site)
	go panics.Catch(func() error { // After a restart, NFS must show the new static files too.
		_, err := releaseOf(site)
		return err
	})
}

// awaitExits waits briefly until stopped runs have exited. Until their idle workers have handled the signal, these
// can take new requests with the old settings. A run that takes longer is only finishing its requests.
func (s *Supervisor) awaitExits(ctx context.Context, runs []*run) {
	ctx, cancel := context.WithTimeout(ctx, slowestStart) // A web application serves until its successor has passed its trial.
	defer cancel()
	_ = wait.Soon(ctx, 50*time.Millisecond, func() (done bool, _ error) {
		s.locked("wait for exits", func() {
			done = !slices.ContainsFunc(runs, func(r *run) bool {
				return r.process != nil && r.stopped && (r.ended.IsZero() || s.Now().Sub(r.ended) < 5*time.Second)
			})
		})
		return done, nil
	})
}

// accept listens at path, and handles each connection in a goroutine until ctx ends.
func (s *Supervisor) accept(ctx context.Context, path string, mode fs.FileMode, ready func(), handle func(*net.UnixConn) error) error {
	listener, err := newListener(path, uint32(os.Getuid()), mode)
	if err != nil {
		return err
	}
	ready()
	places := make(chan struct{}, 32)
	for conn := range sockets.Accepted(ctx, listener) {
		places <- struct{}{}
		go func() {
			defer func() { <-places }()
			defer conn.Close()
			if err := panics.Try(s.Log, filepath.Base(path), func() error { return handle(conn.(*net.UnixConn)) }); err != nil {
				s.Log.Warn("a request failed", "socket", path, "error", err)
			}
		}()
	}
	return nil
}
