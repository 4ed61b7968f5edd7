package supervisor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/site/localhost"
	"iwx/lib/site/locks"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/running"
	"iwx/lib/site/sandbox"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/process"
)

// run is one life of a service, from its start until it exits.
type run struct {
	process  *os.Process    // nil while it starts
	quit     syscall.Signal // makes it finish its requests and exit
	stopped  bool           // it is no longer the service's run
	kill     *time.Timer    // ends it if it takes too long for that
	began    time.Time
	accepts  time.Time // when it was first seen to take requests; zero until then
	used     time.Time // of its last request, to a second
	memory   int64     // bytes, as last measured
	measured time.Time
	basis    string        // see basis
	release  string        // see releaseFor
	sessions string        // see sessionSettings
	ended    time.Time     // when it was told to stop; zero until then
	grace    time.Duration // its time to stop, if it is one of the site's own programs

	// These are only set for a web application, see trial.
	admitted bool  // its trial is over, and it takes visitors
	accepted bool  // it has also passed, so it is the working release
	port     int   // where it listens, once it is admitted
	failure  error // why it was ended instead

	keptFor   string // the notice that its successor has failed to start; see failStart
	displaced bool   // the site's files have been exchanged since it started

	// Only WatchRequests uses these.
	busy   bool      // a worker had a request at the last check
	hungAt time.Time // when it was last reported as hung
}

const (
	settledAfter = 10 * time.Second // a service that exits sooner has failed to start
	retryAfter   = 3 * time.Second  // a failed start
	drainLimit   = time.Hour        // for the last requests of a stopped service: site.Site.MaxWait at most
)

// wake starts a service for which a request is waiting. broken says that its last run has shut the socket down.
func (s *Supervisor) wake(svc *service, broken bool) {
	if svc.run != nil || !svc.retryAt.IsZero() || s.closed {
		return
	}
	if broken {
		if err := s.listen(svc, nil); err != nil {
			s.Log.Error("cannot replace a socket", "site", svc.site.Domain, "error", err)
		}
		return
	}
	delete(s.due, svc)
	if s.RunsElsewhere(svc.site) {
		s.forward(svc)
		return
	}
	s.running[svc] = true
	s.start(svc)
}

// start begins a new run of a service or a worker.
func (s *Supervisor) start(svc *service) {
	r := &run{began: s.Now(), used: s.Now(), quit: syscall.SIGQUIT}
	if svc.PHP == "" {
		r.quit = syscall.SIGTERM
	}
	if svc.Own != nil {
		r.grace = svc.Own.Grace()
	}
	r.sessions = s.sessionSettings(svc.site, &svc.Service)
	if svc.run = r; !svc.isWorker() {
		s.unchecked = true
		s.MarkRun(svc.Name, svc.Own != nil)
	}
	socket, err := duplicate(svc.socket)
	if err != nil {
		s.exited(svc, r, err)
		return
	}
	definition, site, hidden := svc.Service, svc.site, s.parents()
	s.alive[svc.Name]++
	s.record(svc, func(*unit.ProgramState) {})
	go func() {
		err := panics.Catch(func() error { return s.execute(svc, r, site, &definition, socket, hidden) })
		s.locked("handle an exit", func() {
			s.recordExit(svc, r, err)
			s.exited(svc, r, err)
		})
	}()
}

func duplicate(socket *os.File) (*os.File, error) {
	if socket == nil { // A worker has none.
		return nil, nil
	}
	fd, err := unix.FcntlInt(socket.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("dup", err)
	}
	return os.NewFile(uintptr(fd), socket.Name()), nil
}

// parents returns the directories that contain those of the sites.
func (s *Supervisor) parents() (dirs []string) {
	for _, site := range s.sites {
		dirs = lists.AppendNew(dirs, filepath.Dir(site.Dir))
	}
	return dirs
}

// stop has a service finish its requests and exit. The next request starts it again at once.
func (s *Supervisor) stop(svc *service) {
	s.end(svc, svc.run)
	s.end(svc, svc.previous)
	svc.run, svc.retryAt, svc.queue = nil, time.Time{}, nil
	delete(s.running, svc)
	if !s.due[svc] {
		_ = os.Remove(s.RunMark(svc.Name))
	}
	if err := s.arm(svc, unix.EPOLL_CTL_MOD); err != nil {
		s.Log.Error("cannot watch a socket", "site", svc.site.Domain, "error", err)
	}
}

// end tells a run to finish its work and exit, unless it is nil or has been told already.
func (s *Supervisor) end(svc *service, r *run) {
	if r == nil || !r.ended.IsZero() {
		return
	}
	r.stopped, r.ended = true, s.Now()
	if p := r.process; p != nil && (s.retirePHP(svc, r) || p.Signal(r.quit) == nil) {
		domain, program := svc.site.Domain, svc.Program()
		r.kill = time.AfterFunc(cmp.Or(r.grace, drainLimit), func() {
			if p.Kill() == nil {
				s.Log.Warn("cut the last requests or jobs of a program that was told to stop", "site", domain, "program", program)
			}
		})
	}
}

// exited handles the end of a run. If that was not requested, the site's status and log get the reason.
func (s *Supervisor) exited(svc *service, r *run, err error) {
	if r.kill != nil {
		r.kill.Stop()
	}
	if r.process != nil {
		_ = r.process.Release() // it closes a file descriptor
	}
	if r.process = nil; svc.isWorker() {
		s.workerExited(svc, r, err)
		return
	}
	if r.stopped {
		return
	}
	if svc.Own != nil && !r.admitted {
		s.failStart(svc, retryAfter, err)
		return
	}
	s.stop(svc)
	what := "exited"
	if s.Now().Sub(r.began) < settledAfter && !r.admitted {
		what = "failed to start"
		s.refuseFor(svc, retryAfter)
	}
	for other := range s.running { // The self-test's program starts again, to find out whether the server is at fault.
		if other.site.Domain == unit.SelfTest && svc.Own == nil && other.PHP == svc.PHP && other.run != nil && s.Now().Sub(other.run.began) > settledAfter {
			s.stop(other)
		}
	}
	s.noteExit(svc, what, err)
}

// refuseFor has the requests for a stopped service refused for some time.
func (s *Supervisor) refuseFor(svc *service, pause time.Duration) {
	svc.retryAt = s.Now().Add(pause)
	s.running[svc], s.unchecked = true, true
}

// isShareDown reports whether a service could not start because the share is out of reach, as it is in the first seconds
// after a takeover. The old mount goes stale, and detaching it fails the pending requests with EIO. An automount that is
// cancelled meanwhile fails with ENODEV, and one that is stopped with EHOSTDOWN.
func isShareDown(of *unit.Site, err error) bool {
	if errors.Is(err, syscall.ESTALE) {
		return true
	}
	var failure *fs.PathError
	if !errors.As(err, &failure) || failure.Path != of.Dir {
		return false
	}
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.ENODEV) || errors.Is(err, syscall.EHOSTDOWN)
}

// noteExit reports that a service has exited or has not started. A share that is down is no fault of the site. The
// server reports it as a condition of its storage, so only the site's log mentions it.
func (s *Supervisor) noteExit(svc *service, what string, err error) {
	if isShareDown(svc.site, err) {
		s.siteLog.write(s.Now(), svc.site.Domain, "iwx", exitText(svc, "is waiting for the shared storage", err))
		return
	}
	kind := unit.Failing
	if svc.Own != nil {
		kind = unit.OfProgram + svc.Own.Name
	}
	s.note(kind, svc.site.Domain, exitText(svc, what, err))
}

func exitText(svc *service, what string, err error) string {
	return fmt.Sprintf("its %s %s: %s", svc.Program(), what, reason(err))
}

// reason describes the end of a run in a line. err is nil if it has exited without an error.
func reason(err error) string {
	return fault.Shorten(fault.Message(cmp.Or(err, errors.New("exit status 0"))), 200)
}

// execute runs a service until it exits, and closes socket. It does not hold the lock, since the storage may hang.
func (s *Supervisor) execute(of *service, r *run, site *unit.Site, svc *unit.Service, socket *os.File, hidden []string) error {
	defer socket.Close()
	if svc.Own != nil && svc.Own.Web && svc.Own.StopFirst && !s.awaitPredecessors(of, r) {
		return nil
	}
	output, lastLine, err := s.pipe(site, svc)
	if err != nil {
		return err
	}
	defer output.Close()
	cache, err := s.cacheOf(site, svc)
	if err != nil {
		return err
	}
	var port *sandbox.Port
	if svc.Own != nil && svc.Own.Web {
		if port, err = sandbox.ReservePort(site.UID); err != nil {
			return fmt.Errorf("cannot protect its port: %w", err)
		}
		defer port.Close()
	}
	var c *sandbox.Command
	if svc.Own != nil {
		c = s.ownCommand(site, svc, port, hidden)
		// While it holds the other end of its output, it can finish its work without SIGPIPE after this daemon has exited.
		if reader, err := os.Open(fmt.Sprint("/proc/self/fd/", output.Fd())); err == nil {
			defer reader.Close()
			c.Held = append(c.Held, reader)
		}
	} else if c, err = s.command(site, svc, r.sessions, cache, hidden); err != nil {
		return err
	}
	var t *trial
	if port != nil {
		t = &trial{svc: of, run: r, service: svc.Name, domain: site.Domain, port: port.Number, lastLine: lastLine}
		t.names = append([]string{site.Domain}, site.Names...) // The unit of an earlier version has none.
		done, err := s.holdVisitors(t, c)
		if err != nil {
			return err
		}
		defer done()
	}
	_ = s.writeCLI(site, svc) // PHP may have been upgraded; load reports errors
	c.Socket, c.Output = socket, output
	dir, err := os.Stat(site.Dir) // first, because it may mount the share
	if err != nil {
		return err
	}
	release, err := releaseFor(site, svc)
	s.locked("start a service", func() { of.release = release })
	if err != nil {
		return err
	}
	basis, group := readBases(s.Root).of(site, svc), ""
	cmd, err := c.Start(func(pid int) (proceed bool) {
		if err := s.slices.place(context.Background(), site, svc.Program(), pid); err != nil {
			s.Log.Warn("cannot put a service into its slice", "site", site.Domain, "error", err)
		}
		s.recordRun(pid, r, svc.Name)
		group = groupOf(pid)
		s.locked("start a service", func() {
			r.process, _ = os.FindProcess(pid) // it cannot fail on Linux
			r.basis, r.release, proceed = basis, release, !r.stopped
			s.unwatched = true
		})
		return proceed
	})
	if err != nil {
		return err
	}
	socket.Close()
	output.Close()
	running, done := context.WithCancel(context.Background())
	go panics.Catch(func() error {
		failed := false
		s.stopWhen(running, of, r, func() (outdated, displaced bool) {
			current, err := releaseFor(site, svc)
			outdated = failed != (err != nil) || !svc.IsApache() && current != release || cache.Overflowed()
			release, failed = current, err != nil // A release that cannot start is tried only once.
			return outdated, isReplaced(site.Dir, dir)
		})
		return nil
	})
	if t != nil {
		go panics.Catch(func() error { s.try(running, t); return nil })
	}
	err = cmd.Wait()
	done()
	if svc.Own != nil {
		s.finish(of, r, cmd.Process.Pid, group)
	}
	_ = os.Remove(s.runRecord(cmd.Process.Pid)) // stopLeftovers ignores a stale one
	s.caches.changed(site.Key)
	if err == nil {
		return nil
	}
	killSession(cmd.Process.Pid)
	if line := lastLine(); line != "" {
		return fmt.Errorf("%w: %s", err, line)
	}
	return err
}

// killSession kills what a crashed service has left. PHP's workers would go on accepting requests. Apache has a
// process group of its own, and SELinux clears its parent death signal.
func killSession(leader int) {
	_ = syscall.Kill(-leader, syscall.SIGKILL) // it may be empty
	table, _ := process.List()
	for _, p := range table {
		if p.Session == leader {
			_ = syscall.Kill(p.PID, syscall.SIGKILL) // it may have exited
		}
	}
}

// command writes the configuration of a service, with further settings, and returns how to start it.
func (s *Supervisor) command(site *unit.Site, svc *unit.Service, settings string, cache phpfpm.Cache, parents []string) (*sandbox.Command, error) {
	config, want := s.configFile(svc.Name), svc.Config+settings+cache.PoolSettings()
	if text, _ := atomicfile.ReadText(config); text != want {
		if err := atomicfile.WriteAs(config, []byte(want), 0o640, 0, int(site.UID)); err != nil { // it can contain a password
			return nil, err
		}
	}
	c := s.sandboxOf(site, parents)
	var domain []string
	if _, err := os.Stat("/sys/fs/selinux/enforce"); err == nil && !s.Sandboxed() && !s.trial {
		if _, hasPolicy := host.SELinux("/"); hasPolicy {
			domain, c.Label = []string{"runcon", "-t", "httpd_t", "--"}, "system_u:object_r:httpd_tmp_t:s0"
		}
	}
	if svc.PHP == "" {
		apache, err := unit.ApacheProgram(s.Root)
		c.Argv = []string{s.Relay, "--root", filepath.Join("/", s.Root), "--tls=" + strconv.FormatBool(svc.TLS)}
		for _, word := range append(domain, apache, "-T", "-DFOREGROUND", "-f", config) {
			c.Argv = append(c.Argv, "--relay="+word)
		}
		if disk := new(unix.Statfs_t); unix.Statfs(site.Dir, disk) == nil && disk.Type == unix.NFS_SUPER_MAGIC {
			err = errors.Join(err, vhost.WriteRefresh(s.SiteRun, "/"))
		}
		c.Env = append(c.Env, "GOMAXPROCS=1", "GOGC=50")
		c.Offline, c.Private = true, append(c.Private, s.SiteScratch)
		return c, err
	}
	php, err := phpfpm.Running(s.Root, svc.PHP)
	if err != nil {
		return nil, err
	}
	c.Argv = slices.Concat(domain, php.Command(config, cache), strings.Fields(svc.Flags))
	c.Env = append(c.Env, "FPM_SOCKETS="+s.SiteSocket(svc.Name)+"=3")
	if svc.Localhost {
		c.Env = append(c.Env, localhost.Variable+"="+localhost.Setting(s.Paths))
	}
	return c, nil
}

// sandboxOf returns the sandbox for a program of a site. parents are the directories that contain the sites.
func (s *Supervisor) sandboxOf(site *unit.Site, parents []string) *sandbox.Command {
	c := &sandbox.Command{UID: site.UID, Dir: site.Dir, Env: []string{"PATH=" + unit.SearchPath}, Hidden: append(parents, vhost.MountRoot)}
	// Through these, systemd tells anybody about the processes of other sites, or starts programs outside the sandbox.
	for _, dir := range []string{"run/dbus", "run/systemd/transient", "run/systemd/units", "run/user"} {
		c.Hidden = append(c.Hidden, filepath.Join("/", s.Root, dir))
	}
	if !s.Sandboxed() {
		c.Groups, c.Proc, c.Private = groupsOf(site), true, []string{"/tmp", "/var/tmp", "/dev/shm"}
	}
	if !s.Sandboxed() && !s.trial && locks.Needed(site.Dir) {
		err := locks.Start(context.Background())
		c.Filter = func() error {
			if err == nil {
				if err = locks.Intercept(locks.Socket); !errors.Is(err, unix.EBUSY) && !errors.Is(err, unix.EINVAL) {
					return err
				}
			}
			// No filter was installed. The site starts anyway, because an outage would be worse.
			return s.Note(unit.Notice{Kind: unit.Failing, Domain: site.Domain, Text: "its locks do not hold between servers: " + fault.Shorten(printable(err.Error()), 200)})
		}
	}
	return c
}

// groupsOf returns the groups that the administrator has added a site's user to.
func groupsOf(site *unit.Site) (gids []uint32) {
	texts, _ := (&user.User{Username: site.User, Gid: fmt.Sprint(site.UID)}).GroupIds() // without them it has fewer rights
	for _, text := range texts {
		if gid, err := strconv.ParseUint(text, 10, 32); err == nil {
			gids = append(gids, uint32(gid))
		}
	}
	return gids
}

func (s *Supervisor) runRecord(pid int) string {
	return filepath.Join(s.SiteRun, "runs", strconv.Itoa(pid))
}

// recordRun notes a process, so that the next daemon can stop it.
func (s *Supervisor) recordRun(pid int, r *run, service string) {
	p, err := process.Get(pid)
	if err == nil {
		err = errors.Join(os.MkdirAll(filepath.Dir(s.runRecord(pid)), 0o700), os.WriteFile(s.runRecord(pid), fmt.Appendln(nil, p.StartTicks, int(r.quit), int64(r.grace), service), 0o600))
	}
	if err != nil {
		s.Log.Warn("cannot record a process", "error", err)
	}
}

// stopLeftovers stops the services of an earlier daemon. After a crash, they have served until now.
func (s *Supervisor) stopLeftovers() {
	names, _ := site.FileNames(filepath.Dir(s.runRecord(0)))
	for _, name := range names {
		pid, _ := strconv.Atoi(name)
		text, _ := os.ReadFile(s.runRecord(pid))
		var started uint64
		var quit syscall.Signal
		var grace time.Duration
		var service string
		_, _ = fmt.Sscan(string(text), &started, &quit, &grace, &service)
		if p, err := process.Get(pid); err == nil && p.StartTicks == started {
			leftover, _ := os.FindProcess(pid)
			_ = leftover.Signal(quit)
			go panics.Catch(func() error { _, err := leftover.Wait(); return err }) // after Restart, it is still a child
			if grace > 0 {
				s.awaitLeftover(service, pid, grace)
				continue
			}
		}
		_ = os.Remove(s.runRecord(pid))
	}
}

// TryApache starts a site's own Apache with the socket listener, as the daemon would, for a trial. It ends with
// this process. dir is a directory for its files that everybody can enter.
func TryApache(root, dir string, f vhost.Fields, uid uint32, listener *os.File) (stop func(), err error) {
	libexec, err := host.LibexecDir()
	if err != nil {
		return nil, err
	}
	s := &Supervisor{Units: unit.On(root, nil), Relay: filepath.Join(libexec, running.Daemon), trial: true}
	if f.Certificate == "" { // Otherwise the relay writes a certificate to the usual directory, which is private too.
		s.SiteScratch = filepath.Join(dir, "scratch")
	}
	s.SiteRun = dir
	config, err := unit.ApacheConfig(s.Paths, f, f.PHP, 0)
	if err = errors.Join(err, os.MkdirAll(s.SiteScratch, 0o711)); err != nil {
		return nil, err
	}
	service := &unit.Service{Name: "apache", Config: config, TLS: f.Certificate != ""}
	c, err := s.command(&unit.Site{UID: uid, Dir: f.Dir}, service, "", phpfpm.Cache{}, []string{f.Parent})
	if err != nil {
		return nil, err
	}
	if c.Output, err = os.Create(filepath.Join(dir, "apache.log")); err != nil {
		return nil, err
	}
	defer c.Output.Close()
	c.Socket = listener

	// A shell stops it when this pipe is closed, which also happens if this process is killed.
	lifeline, held, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer lifeline.Close()
	script := fmt.Sprintf(`"$@" %[1]d<&- & exec 3<&-; read -r line <&%[1]d; kill $!; wait`, c.Hold(lifeline))
	c.Argv = append([]string{"/bin/sh", "-c", script, "sh"}, c.Argv...)
	var cmd *exec.Cmd
	if err = c.Output.Chown(int(uid), -1); err == nil {
		cmd, err = c.Start(func(int) bool { return true })
	}
	if err != nil {
		held.Close()
		return nil, err
	}
	return func() {
		held.Close()
		_ = cmd.Wait() // How it ends does not matter.
	}, nil
}
