package vhost

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/process"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// Time limits of a reload: for the command, and then until the server has started a worker.
// Server.plusReadingTime adds the time to read the configuration.
const (
	reloadLimit = time.Minute
	workerLimit = 30 * time.Second
)

// readingTime is how long a slow server takes to read a virtual host.
const readingTime = 20 * time.Millisecond

// plusReadingTime extends a time limit by the time to read all virtual hosts.
func (s *Server) plusReadingTime(limit time.Duration) time.Duration {
	files, _ := site.FileNames(s.belowRoot(s.sites)) // without it, there are none
	files = slices.DeleteFunc(files, func(name string) bool { return !strings.HasPrefix(name, filePrefix) })
	return limit + time.Duration(len(files))*readingTime
}

// Reload has the server load its configuration, without closing connections, and returns when a new
// worker serves. It first undoes a Put that was killed, and has the server test the configuration. If the
// server ends or starts no worker, which its own test cannot foresee, Reload restores the virtual hosts
// of the last reload, starts the server again, and fails. It does nothing if the server does not run.
// It restarts an nginx that cannot open its new sockets otherwise, see needsRestart.
// Repeating it is safe. The caller keeps others from calling Put and Reload meanwhile.
func (s *Server) Reload(ctx context.Context) error {
	if err := s.restore(); err != nil {
		return err
	}
	pid, err := s.mainProcess(ctx)
	if err != nil {
		return err
	}
	if pid == 0 {
		return atomicfile.Remove(s.loaded)
	}
	if err := s.testChanged(ctx); err != nil {
		return err
	}
	err = s.load(ctx, pid)
	switch {
	case err == nil:
		return atomicfile.Remove(s.loaded)
	case ctx.Err() != nil:
		return err
	}
	return s.rollBack(ctx, err)
}

// load has the running server, whose main process is pid, load its configuration, and waits until it has a
// new worker. It restarts nginx if a reload cannot work.
func (s *Server) load(ctx context.Context, pid int) error {
	if restart, err := s.needsRestart(pid); err != nil {
		return err
	} else if restart {
		return s.restart(ctx, pid)
	}
	oldWorkers, err := process.Children(pid)
	if err != nil {
		return err
	}
	pidFileBefore, _ := os.Stat(s.belowRoot(s.pid))
	announced, _ := host.ReadPID(s.belowRoot(s.pid)) // until then, the signal would end Apache
	switch {
	case s.Root != "" && s.Syntax == "nginx":
		err = syscall.Kill(pid, syscall.SIGHUP)
	case s.Syntax == "apache" && (s.Root != "" || announced == pid && len(oldWorkers) > 0):
		// A graceful restart. Before its unit sends the same signal, it reads all sites once or twice more.
		err = syscall.Kill(pid, syscall.SIGUSR1)
	default:
		err = systemd.Do(ctx, "reload", s.Name)
	}
	if err != nil {
		return fmt.Errorf("reload %s, process %d: %w", s.Name, pid, err)
	}

	// Only a new worker proves that the server has received the signal. Apache also starts workers with
	// the old configuration, but writes its pid file again when it has loaded the new one.
	limit := s.plusReadingTime(s.workerWait)
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	isNew := func(p process.Process) bool {
		return p.State != 'Z' && !slices.ContainsFunc(oldWorkers, func(o process.Process) bool {
			return o.PID == p.PID && o.StartTicks == p.StartTicks
		})
	}
	err = wait.Until(limited, wait.Every(50*time.Millisecond), func() (bool, error) {
		if main, gone := process.Get(pid); gone != nil || main.State == 'Z' {
			return false, fault.New(fault.Failed, "%s exited during the reload", s.Name)
		}
		pidFile, _ := os.Stat(s.belowRoot(s.pid))
		loaded := s.Syntax == "nginx" || pidFileBefore == nil || pidFile != nil && (!os.SameFile(pidFileBefore, pidFile) || !pidFile.ModTime().Equal(pidFileBefore.ModTime()))
		if !loaded {
			return false, nil
		}
		workers, err := process.Children(pid) // it reads the whole process table
		return slices.ContainsFunc(workers, isNew), err
	})
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return fault.New(fault.Failed, "%s started no new workers within %s of the reload and still uses its old configuration: see its error log", s.Name, limit)
	}
	if err == nil {
		s.awaitHandOver(ctx, oldWorkers)
	}
	return err
}

// awaitHandOver waits until the workers from before a reload have closed their listeners. Until then, they still answer new
// visitors with the old configuration; nginx only tells them after 100 ms. A worker that is stuck holds up nothing.
func (s *Server) awaitHandOver(ctx context.Context, old []process.Process) {
	const limit = 3 * time.Second
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	_, listening, _ := s.listenersOnly() // After an error, there is nothing to wait for.
	accepts := func(worker process.Process) bool {
		for inode := range tcpSockets(worker.PID) {
			if _, listens := listening[inode]; listens {
				return true
			}
		}
		return false
	}
	_ = wait.Until(ctx, wait.Every(20*time.Millisecond), func() (bool, error) {
		old = lists.Filter(old, accepts)
		return len(old) == 0, nil
	})
}

// IsSpare reports whether the server is only installed: it does not run, and another web server does.
func (s *Server) IsSpare(ctx context.Context) bool {
	runs := func(s *Server) bool {
		pid, err := s.mainProcess(ctx)
		return err == nil && pid != 0
	}
	return !runs(s) && slices.ContainsFunc(Find(s.Root), runs)
}

// mainProcess returns the id of the server's main process, from systemd, or below a root from the
// server's pid file. It is 0 if the server does not run.
func (s *Server) mainProcess(ctx context.Context) (pid int, err error) {
	switch {
	case s.Root != "":
		pid, err = host.ReadPID(s.belowRoot(s.pid))
	case host.SystemdRunning():
		var text string
		if text, err = systemd.Show(ctx, s.Name, "MainPID"); err == nil {
			pid, err = strconv.Atoi(cmp.Or(text, "0"))
		}
	}
	if err != nil {
		return 0, err
	}
	if main, err := process.Get(pid); err != nil || main.State == 'Z' {
		return 0, nil
	}
	return pid, nil
}

// loaded has the changes that restore the virtual hosts of the last reload.
type loaded struct {
	Changes      []Change          `json:"changes"`
	Certificates map[string][]byte `json:"certificates"` // that they need, by file name: others may remove them
}

func (s *Server) readLoaded() (l loaded, err error) {
	l.Certificates = map[string][]byte{}
	text, err := atomicfile.ReadText(s.loaded)
	if err == nil && text != "" {
		err = json.Unmarshal([]byte(text), &l)
	}
	return l, err
}

// Uses reports whether a virtual host of iwx uses a certificate. The name of a certificate's file contains
// its digest.
func (s *Server) Uses(digest string) (bool, error) {
	files, err := filepath.Glob(s.File("*"))
	for _, file := range files {
		text, failed := os.ReadFile(file)
		if strings.Contains(string(text), digest) {
			return true, nil
		}
		if !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return false, err
}

// rollBack handles a reload that failed with the error cause. It restores the virtual hosts of the last good
// reload, and starts the server with them. If the server does not start with those either, the new virtual
// hosts were not at fault, and it writes them again. It always returns an error that contains cause.
func (s *Server) rollBack(ctx context.Context, cause error) error {
	loaded, err := s.readLoaded()
	if err != nil {
		return errors.Join(cause, err)
	}

	// Restore the certificates first: the server's test needs them.
	for name, pem := range loaded.Certificates {
		if atomicfile.IsMissing(name) && pem != nil {
			if err := atomicfile.Write(name, pem, 0o600); err != nil {
				return errors.Join(cause, err)
			}
		}
	}

	// Keep the current virtual hosts, in case they are not the cause.
	var current []Change
	var domains []string
	for _, c := range loaded.Changes {
		text, err := atomicfile.ReadText(s.File(c.Domain))
		if err != nil {
			return errors.Join(cause, err)
		}
		if text != c.Text {
			current, domains = append(current, Change{Domain: c.Domain, Text: text, Replaced: c.Replaced}), append(domains, c.Domain)
		}
	}

	err = s.Put(ctx, loaded.Changes)
	if err == nil {
		err = s.start(ctx)
	}
	if err != nil {
		err = fault.New(fault.Failed, "%w; the web server also fails to start with the previous virtual hosts: %w", cause, err)
		return fault.Hint(errors.Join(err, s.Put(ctx, current)), "check its error log, then: systemctl start %s", s.Name)
	}
	if err := atomicfile.Remove(s.loaded); err != nil || len(domains) == 0 {
		return errors.Join(cause, err)
	}
	return fault.Hint(fault.New(fault.Failed, "%w; the web server was restarted with the previous configuration for %s", cause, site.Few(domains)),
		"its error log shows the reason; once that is fixed: iwx-site sync")
}

// start starts the server, or has it load its configuration if it runs.
func (s *Server) start(ctx context.Context) error {
	pid, err := s.mainProcess(ctx)
	if err != nil {
		return err
	}
	if pid != 0 {
		return s.load(ctx, pid)
	}
	return s.restart(ctx, 0)
}

// restart restarts the server, and waits until it has a worker. It uses systemd. Below a root directory, it
// ends the main process pid, unless that is 0, and runs the server's program itself.
func (s *Server) restart(ctx context.Context, pid int) (err error) {
	if s.Root == "" {
		if err := systemd.Do(ctx, "restart", s.Name); err != nil {
			return err
		}
	}
	limited, cancel := fault.WithTimeout(ctx, s.plusReadingTime(reloadLimit), "starting "+s.Name)
	defer cancel()
	if s.Root != "" && pid != 0 {
		if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
			return fmt.Errorf("stop %s, process %d: %w", s.Name, pid, err)
		}
		err := wait.Until(limited, wait.Every(50*time.Millisecond), func() (bool, error) {
			main, gone := process.Get(pid)
			return gone != nil || main.State == 'Z', nil
		})
		if err != nil {
			return fault.ExplainTimeout(limited, err)
		}
	}
	if s.Root != "" { // apache does not start if the file names a process, even a zombie
		if err := atomicfile.Remove(s.belowRoot(s.pid)); err != nil {
			return err
		}
	}
	switch {
	case s.Root == "": // done above
	case s.Syntax == "nginx":
		_, err = command.Combined(limited, "nginx", "-c", s.belowRoot(s.config), "-g", "daemon on;")
	default:
		_, err = command.Combined(limited, s.Name, "-f", s.belowRoot(s.config), "-k", "start")
	}
	if err != nil {
		return err
	}
	err = wait.Until(limited, wait.Every(50*time.Millisecond), func() (bool, error) {
		if pid, err = s.mainProcess(ctx); err != nil || pid == 0 {
			return false, err
		}
		workers, err := process.Children(pid)
		return len(workers) > 0, err
	})
	return fault.ExplainTimeout(limited, err)
}

// WhyStopped returns a message if the server should run and does not, else "". It should run if its unit is
// enabled, or if the distribution leaves enabling it to the administrator. Below a root directory, it should
// run if it has left its pid file.
func (s *Server) WhyStopped(ctx context.Context) (string, error) {
	pid, err := s.mainProcess(ctx)
	if err != nil || pid != 0 {
		return "", err
	}
	switch {
	case s.Root != "": // a server that somebody stops removes the file
		if text, err := os.ReadFile(s.belowRoot(s.pid)); err != nil || len(text) == 0 {
			return "", nil
		}
	case !host.SystemdRunning():
		return "", nil
	default:
		state, err := systemd.Show(ctx, s.Name, "UnitFileState") // empty without a unit
		switch {
		case err != nil:
			return "", ctx.Err()
		case state != "enabled" && host.FamilyOf(s.Root).ManualStart:
			return s.Name + " was not started, so no sites are served: systemctl enable --now " + s.Name, nil
		case state != "enabled":
			return "", nil
		}
	}
	return s.Name + " is not running, so no sites are served: see its error log", nil
}
