// Package phpfpm manages the pools of sites in PHP-FPM. There is a service for each version of PHP, and a
// file for each pool. A pool runs the programs of one site as the site's user.
package phpfpm

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/process"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// Server is PHP-FPM in one version.
type Server struct {
	Version string // "8.2"
	Root    string // "" for the server itself; else its files are below it
}

// File returns the path of a site's pool.
func (s *Server) File(domain string) string { return filepath.Join(s.pools(), "iwx-"+domain+".conf") }

// domainOf returns the site of the file of a pool.
func domainOf(file string) string {
	return strings.TrimSuffix(strings.TrimPrefix(filepath.Base(file), "iwx-"), ".conf")
}

// Loader makes a change of the pools of a server, and then has the server Load them.
type Loader func(ctx context.Context, s *Server, change func() error) error

// Put writes the pools of the sites that run PHP, and has PHP-FPM load them by calling load. First it tests
// them together with all other pools. If PHP-FPM does not start or reload with them, it keeps its former
// pools. Repeating it is safe, also after it was killed. The caller keeps others from changing pools
// meanwhile.
func Put(ctx context.Context, root string, specs []site.Spec, load Loader) error {
	// texts has the new content of each pool file, by path; "" removes the file.
	texts, sockets := map[string]string{}, map[string]bool{}
	installed := Installed(root)
	for i := range specs {
		if err := Check(root, &specs[i]); err != nil {
			return fault.Errorf("site %s: %w", specs[i].Domain, err)
		}
		if s := (&Server{versionFor(installed, specs[i].PHP), root}); s.Version != "" && !specs[i].Deleted {
			text := vhost.WithRoot(root, specs[i].Pool)
			texts[s.File(specs[i].Domain)], sockets[socketOf(text)] = text, true
		}
	}
	// Remove the pool of a former site of the same user, and that in a version that does not run the site any
	// more: PHP-FPM ends at a reload if two pools have the same socket.
	for _, file := range poolFiles(root) {
		text, err := os.ReadFile(file)
		if _, put := texts[file]; !put && err == nil && sockets[socketOf(string(text))] {
			texts[file] = ""
		}
	}

	// Change the versions of PHP-FPM in this order. 0: it runs and only loses pools, which frees sockets
	// that another version needs. 1: it gets pools. 2: it only loses pools and does not run, so its files
	// stay if another version fails.
	groups := byVersion(root, texts)
	order := func(version string) int {
		for _, text := range groups[version] {
			if text != "" {
				return 1
			}
		}
		if (&Server{version, root}).pid() != 0 {
			return 0
		}
		return 2
	}
	for _, version := range slices.SortedFunc(maps.Keys(groups), func(a, b string) int { return order(a) - order(b) }) {
		s := &Server{version, root}
		if err := s.restartAfterFailures(ctx); err != nil {
			return err
		}
		if err := s.change(ctx, groups[version], load); err != nil {
			return err
		}
	}
	return nil
}

// byVersion splits texts, the contents of pool files by path, into one such map for each version of PHP-FPM.
func byVersion(root string, texts map[string]string) map[string]map[string]string {
	groups := map[string]map[string]string{}
	for file, text := range texts {
		version := versionOf(root, filepath.Dir(file))
		if groups[version] == nil {
			groups[version] = map[string]string{}
		}
		groups[version][file] = text
	}
	return groups
}

// listen matches the setting that names the socket of a pool.
var listen = input.Pattern(`(?m)^\s*listen\s*=(.*)$`)

// socketOf returns the socket of a pool.
func socketOf(text string) string {
	if found := listen().FindStringSubmatch(text); found != nil {
		value, _, _ := strings.Cut(found[1], ";") // a comment
		return strings.Trim(value, "\"' \t\r")
	}
	return ""
}

// Leftovers returns the pool files that are no longer needed: those of sites that are Deleted, those of the
// unknown domains, and those in a version of PHP that does not run the site any more.
func Leftovers(root string, specs []site.Spec, unknown []string) (files []string) {
	domains := slices.Clone(unknown)
	for i := range specs {
		domains = append(domains, specs[i].Domain)
	}
	installed := Installed(root)
	for _, s := range withPools(root) {
		for _, domain := range domains {
			inUse := slices.ContainsFunc(specs, func(spec site.Spec) bool {
				return spec.Domain == domain && !spec.Deleted && versionFor(installed, spec.PHP) == s.Version
			})
			if _, err := os.Lstat(s.File(domain)); err == nil && !inUse {
				files = append(files, s.File(domain))
			}
		}
	}
	return files
}

// Remove removes the files of pools, and has PHP-FPM end these pools.
func Remove(ctx context.Context, root string, files []string, load Loader) (err error) {
	texts := map[string]string{}
	for _, file := range files {
		texts[file] = ""
	}
	for version, texts := range byVersion(root, texts) {
		err = errors.Join(err, (&Server{version, root}).change(ctx, texts, load))
	}
	return err
}

// UnknownSites returns the domains that have a pool on this server, and are not known.
func UnknownSites(root string, known func(domain string) bool) (domains []string) {
	for _, file := range poolFiles(root) {
		if domain := domainOf(file); !known(domain) && !slices.Contains(domains, domain) {
			domains = append(domains, domain)
		}
	}
	return domains
}

// WhyStopped returns a message if a version of PHP-FPM has pools of sites and does not run, else "". It
// waits up to 100 ms for each stopped version, and not at all while all run.
func WhyStopped(root string) string {
	for _, s := range withPools(root) {
		// At a reload, the pid file is missing for a moment.
		for tries := 0; s.pid() == 0; tries++ {
			if files, _ := filepath.Glob(s.File("*")); files == nil {
				break
			}
			if info, err := os.Stat(s.dropIn()); err == nil && wait.FileAge(info.ModTime()) < loadLimit {
				break // it may not have started yet with its first pools
			}
			if tries == 10 {
				return s.Service() + " is not running"
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	return ""
}

// Difference returns a message if the site lacks its PHP, if its pool file is missing or was changed, or if
// PHP-FPM does not run. It returns "" if all is well or the site needs no pool.
func Difference(root string, spec *site.Spec) string {
	if spec.PHP == "" || spec.Deleted {
		return ""
	}
	if err := Check(root, spec); err != nil {
		return fault.Message(err)
	}
	s := &Server{versionFor(Installed(root), spec.PHP), root}
	content, err := os.ReadFile(s.File(spec.Domain))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "its PHP pool is missing: " + s.File(spec.Domain)
	case err != nil:
		return fault.Message(err)
	case string(content) != vhost.WithRoot(root, spec.Pool):
		return "its PHP pool was changed: " + s.File(spec.Domain)
	case s.pid() == 0:
		return s.Service() + " is not running: see its log"
	}
	return ""
}

// change writes pool files and has PHP-FPM load them by calling load. texts has the new contents by path, ""
// to remove a file; change deletes the entries that are in place already. If loading fails, it restores the
// old files.
func (s *Server) change(ctx context.Context, texts map[string]string, load Loader) error {
	old, adds := map[string]string{}, false
	for file, text := range texts {
		content, err := os.ReadFile(file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if string(content) == text {
			delete(texts, file)
		} else {
			old[file] = string(content)
			adds = adds || text != ""
		}
	}
	if len(texts) == 0 && s.isLoaded() {
		return nil
	}

	// If pools are only removed, no test may be needed. PHP-FPM does not run without a pool, so stop it with
	// the last one. If it does not run, remove the files without starting it.
	if len(texts) > 0 && !adds {
		files, _ := filepath.Glob(filepath.Join(s.pools(), "*.conf"))
		remains := slices.ContainsFunc(files, func(file string) bool { _, removed := texts[file]; return !removed })
		if !remains {
			if err := write(texts); err != nil {
				return err
			}
			return errors.Join(atomicfile.Remove(s.dropIn()), s.stop(ctx))
		}
		if s.pid() == 0 {
			return write(texts)
		}
	}

	if err := s.try(ctx, texts); err != nil {
		return err
	}
	err := load(ctx, s, func() error { return write(texts) })
	if err == nil {
		return nil
	}

	// Restore the old pools, even if ctx is canceled. In that case, wait only briefly for this server's turn
	// to reload: the daemon loads the pools later.
	limit, canceled := restoreLimit, ctx.Err() != nil
	if canceled {
		limit = abandonedLimit
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()
	if failed := load(ctx, s, func() error { return write(old) }); failed != nil && !canceled {
		return fault.Hint(fault.New(fault.Failed, "%w; it does not start with its previous pools either: %w", err, failed), "check its log, then: systemctl restart %s", s.Service())
	}
	return err
}

// dropIn returns the path of iwx's settings for the unit. They are written with the first pool, and removed
// with the last.
func (s *Server) dropIn() string {
	return s.belowRoot("etc/systemd/system/" + s.Service() + ".service.d/iwx.conf")
}

// restartAfterFailures writes a drop-in with which systemd restarts PHP-FPM after a crash; the units of
// distributions do not. On distributions whose packages do not enable their services, it also enables the
// unit. It does nothing if the drop-in is in place.
func (s *Server) restartAfterFailures(ctx context.Context) error {
	const text = "# Written by iwx\n[Unit]\nStartLimitIntervalSec=0\n\n[Service]\nRestart=on-failure\nRestartSec=1s\n"
	file := s.dropIn()
	if content, err := atomicfile.ReadText(file); err != nil || content == text {
		return err
	}
	if err := atomicfile.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	if err := atomicfile.Write(file, []byte(text), 0o644); err != nil || s.Root != "" || !host.SystemdRunning() {
		return err
	}
	var err error
	if host.FamilyOf(s.Root).ManualStart {
		err = systemd.Do(ctx, "enable", s.Service())
	} else {
		err = systemd.Do(ctx, "daemon-reload")
	}
	if err != nil {
		return errors.Join(err, atomicfile.Remove(file)) // the next run tries again
	}
	return nil
}

// restoreLimit is the time limit for restoring the old pools, which waits for the turn of this server.
const restoreLimit = 5 * time.Minute

// abandonedLimit is restoreLimit after the caller has given up.
const abandonedLimit = 5 * time.Second

// stop stops PHP-FPM: by systemd, or without systemd by a signal. The next Put starts it again.
func (s *Server) stop(ctx context.Context) error {
	pid := s.pid()
	if s.Root == "" && host.SystemdRunning() {
		err := systemd.Do(ctx, "stop", s.Service())
		if pid == 0 { // this only ends its restarts, and the package may be gone
			return nil
		}
		return err
	}
	if pid == 0 {
		return nil
	}
	return syscall.Kill(pid, syscall.SIGQUIT)
}

// write writes each text to its path, and removes the file if the text is "". It continues after an error.
func write(texts map[string]string) (err error) {
	for file, text := range texts {
		if text != "" {
			err = errors.Join(err, atomicfile.Write(file, []byte(text), 0o600)) // it can have a password
		} else if failed := os.Remove(file); !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return err
}

// isLoaded reports whether PHP-FPM has loaded its pools since their directory last changed. It can tell
// because each load writes the pid file. It also returns true if PHP-FPM does not run and Load cannot start
// it.
func (s *Server) isLoaded() bool {
	loaded, err := os.Stat(s.pidFile())
	if err != nil || s.pid() == 0 {
		return s.Root != "" || !host.SystemdRunning()
	}
	changed, err := os.Stat(s.pools())
	return err != nil || wait.FileOlder(changed.ModTime(), loaded.ModTime()) // both can be in one tick of the clock
}

// pid returns the process id of the server, 0 if it does not run.
func (s *Server) pid() int {
	pid, _ := host.ReadPID(s.pidFile())
	if found, err := process.Get(pid); pid == 0 || err != nil || found.State == 'Z' || !strings.HasPrefix(found.Name, "php-fpm") {
		return 0
	}
	return pid
}

// loadLimit is the time limit of a start or a reload, which waits for requests: process_control_timeout.
// A busy server needs some 15 s to read 1,000 pools, and a busy virtual one a minute to start PHP.
const loadLimit = 3 * time.Minute

// removeSockets removes the sockets of sites that a killed server has left. A process that a customer
// started in PHP may have one open, and PHP-FPM does not start while a process listens there.
func (s *Server) removeSockets() (err error) {
	files, _ := filepath.Glob(s.File("*"))
	for _, file := range files {
		text, failed := os.ReadFile(file)
		if socket := socketOf(string(text)); failed == nil && strings.HasPrefix(socket, s.belowRoot("run/php/iwx-")) {
			failed = os.Remove(socket)
		}
		if !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return err
}

// Load has the server load its pools, and waits until it has. If the server does not run, Load starts
// it with systemd, or without systemd does nothing.
func (s *Server) Load(ctx context.Context) error {
	ctx, cancel := fault.WithTimeout(ctx, loadLimit, "reloading "+s.Service())
	defer cancel()
	before, _ := os.Stat(s.pidFile())
	switch pid := s.pid(); {
	case pid != 0: // like the unit's ExecReload, which does not wait either
		if err := syscall.Kill(pid, syscall.SIGUSR2); err != nil {
			return err
		}
	case s.Root != "" || !host.SystemdRunning():
		return nil
	default:
		if err := s.removeSockets(); err != nil {
			return err
		}
		if err := systemd.Do(ctx, "restart", s.Service()); err != nil {
			return err
		}
	}
	// Wait until PHP-FPM has written its pid file again. Without systemd it forks at a reload, so for a
	// moment the file names no running process.
	const maxMissing = 100 // checks in a row
	missing := 0
	err := wait.Until(ctx, wait.Every(50*time.Millisecond), func() (bool, error) {
		now, err := os.Stat(s.pidFile())
		runs := s.pid() != 0
		if runs {
			missing = 0
		} else if missing++; missing == maxMissing {
			return false, fault.New(fault.Failed, "%s exited during the reload: see its log", s.Service())
		}
		return runs && err == nil && (before == nil || !os.SameFile(before, now) || !now.ModTime().Equal(before.ModTime())), nil
	})
	return fault.ExplainTimeout(ctx, err)
}

// try tests changed pools by starting a second PHP-FPM with a copy of the configuration, and ending it
// again. texts has the changed files by path. The test of php-fpm -t is not enough: it accepts some pools
// with which PHP-FPM does not start, and a running one ends if it reloads these.
func (s *Server) try(ctx context.Context, texts map[string]string) error {
	ctx, cancel := fault.WithTimeout(ctx, loadLimit, "starting "+filepath.Base(s.program()))
	defer cancel()
	scratch, err := os.MkdirTemp("", "iwx-php-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	config, err := s.writeTrialConfig(scratch, texts)
	if err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(scratch, "out"))
	if err != nil {
		return err
	}
	defer log.Close()
	// timeout(1) ends it if this process is killed. Without NOTIFY_SOCKET, it does not notify systemd.
	command := exec.Command("timeout", strconv.Itoa(2*int(loadLimit.Seconds())), s.program(), "--nodaemonize", "--fpm-config", config)
	command.Env, command.Stdout, command.Stderr = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin"}, log, log
	if err := command.Start(); err != nil {
		return err
	}
	// Wait until it has written its pid file, or has ended. Then end it, and if it never started, report the
	// errors in its output and its log.
	started := false
	err = wait.Until(ctx, wait.Every(10*time.Millisecond), func() (bool, error) {
		_, failed := os.Stat(filepath.Join(scratch, "pid"))
		started = failed == nil
		found, failed := process.Get(command.Process.Pid)
		return started || failed != nil || found.State == 'Z', nil
	})
	_ = command.Process.Signal(syscall.SIGTERM)
	if exit := command.Wait(); err == nil && !started {
		output, _ := os.ReadFile(log.Name())
		errorLog, _ := os.ReadFile(filepath.Join(scratch, "log"))
		var reasons []string
		for line := range strings.Lines(string(output) + string(errorLog)) {
			if _, message, is := strings.Cut(line, "] "); is && (strings.HasPrefix(message, "ERROR: ") || strings.HasPrefix(message, "ALERT: ")) && !slices.Contains(reasons, message) {
				reasons = append(reasons, message)
			}
		}
		return fault.New(fault.Failed, "%s failed to start with the new pools: %w\n%s", filepath.Base(s.program()), exit, strings.TrimSpace(strings.Join(reasons, "")))
	}
	return fault.ExplainTimeout(ctx, err)
}

// writeTrialConfig writes the whole configuration of PHP-FPM to one file in dir, and returns its path. texts
// replaces or adds pool files, by path. Sockets, log and pid file are moved to dir, so that a second PHP-FPM
// can run beside the real one.
func (s *Server) writeTrialConfig(dir string, texts map[string]string) (config string, err error) {
	main, err := os.ReadFile(s.config())
	if err != nil {
		return "", err
	}
	files, err := filepath.Glob(filepath.Join(s.pools(), "*.conf"))
	if err != nil {
		return "", err
	}

	// Join all files into one: an include would read the old pools.
	var b strings.Builder
	b.WriteString(regexp.MustCompile(`(?m)^\s*include\s*=.*`+regexp.QuoteMeta(filepath.Base(s.pools()))+`/.*$`).ReplaceAllString(string(main), ""))
	for file := range texts {
		if !slices.Contains(files, file) {
			files = append(files, file)
		}
	}
	for _, file := range files {
		text, changed := texts[file]
		if !changed {
			content, err := os.ReadFile(file)
			if err != nil {
				return "", err
			}
			text = string(content)
		}
		b.WriteString("\n" + text)
	}

	// Give each socket another path. Pools with the same socket get the same path: PHP-FPM must refuse
	// them here too.
	sockets, n := map[string]int{}, 0
	text := listen().ReplaceAllStringFunc(b.String(), func(line string) string {
		socket := socketOf(line)
		if sockets[socket] == 0 || strings.Contains(socket, "$pool") { // stands for the name of the pool
			n++
			sockets[socket] = n
		}
		return "\nlisten = " + filepath.Join(dir, strconv.Itoa(sockets[socket])+".sock")
	})
	text += "\n[global]\npid = " + filepath.Join(dir, "pid") + "\nerror_log = " + filepath.Join(dir, "log") + "\ndaemonize = no\n"
	config = filepath.Join(dir, "php-fpm.conf")
	return config, os.WriteFile(config, []byte(text), 0o600)
}
