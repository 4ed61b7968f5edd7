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

	"iwx/lib/queue/attempt/process"
	"iwx/lib/site"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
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

// Put writes the pools of the sites that have one, and has PHP-FPM load them. First it tests them
// together with all others. If PHP-FPM does not start or reload with them, it keeps the pools that it
// had. Repeating it is safe, also after it was killed. The caller keeps others from changing pools
// meanwhile.
func Put(ctx context.Context, root string, specs []site.Spec, load Loader) error {
	texts, sockets := map[string]string{}, map[string]bool{}
	installed := Installed(root)
	for i := range specs {
		if err := Check(root, &specs[i]); err != nil {
			return fault.Errorf("site %s: %w", specs[i].Domain, err)
		}
		if s := (&Server{versionFor(installed, specs[i].PHP), root}); s.Version != "" && !specs[i].Gone {
			text := vhost.Place(root, specs[i].Pool)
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

	// A version that runs and only loses pools comes first, since it has the sockets that another one needs.
	// One that does not run comes last, so that its pools stay if the other fails.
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

// byVersion groups the texts of pools, which are by file, by the version of PHP-FPM.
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

// Leftovers returns the files of pools that the sites do not use: those of sites that are Gone, of
// unknown domains, and of former versions.
func Leftovers(root string, specs []site.Spec, unknown []string) (files []string) {
	domains := slices.Clone(unknown)
	for i := range specs {
		domains = append(domains, specs[i].Domain)
	}
	installed := Installed(root)
	for _, s := range withPools(root) {
		for _, domain := range domains {
			has := slices.ContainsFunc(specs, func(spec site.Spec) bool {
				return spec.Domain == domain && !spec.Gone && versionFor(installed, spec.PHP) == s.Version
			})
			if _, err := os.Lstat(s.File(domain)); err == nil && !has {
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

// WhyStopped returns which version does not run, although sites have used pools in it, "" if there is none. It
// is quick while all run.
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
				return s.Service() + " does not run"
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	return ""
}

// Difference returns what is wrong with the pool of a site, or "".
func Difference(root string, spec *site.Spec) string {
	if spec.PHP == "" || spec.Gone {
		return ""
	}
	if err := Check(root, spec); err != nil {
		return fault.Plain(err)
	}
	s := &Server{versionFor(Installed(root), spec.PHP), root}
	content, err := os.ReadFile(s.File(spec.Domain))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "its PHP pool is missing: " + s.File(spec.Domain)
	case err != nil:
		return fault.Plain(err)
	case string(content) != vhost.Place(root, spec.Pool):
		return "its PHP pool was changed: " + s.File(spec.Domain)
	case s.pid() == 0:
		return s.Service() + " does not run: see its log"
	}
	return ""
}

// change writes the texts of pools, which are by file, and removes the files without a text. Then it has
// the server load them. If that fails, it restores the old files.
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

	// PHP-FPM does not start without a pool: stop it with the last one.
	if len(texts) > 0 && !adds {
		files, _ := filepath.Glob(filepath.Join(s.pools(), "*.conf"))
		remains := slices.ContainsFunc(files, func(file string) bool { _, goes := texts[file]; return !goes })
		if !remains {
			return errors.Join(write(texts), atomicfile.Remove(s.dropIn()), s.stop(ctx))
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

	// Restore the old pools, even if the caller has given up. Then he does not wait for the turn of this
	// server: the daemon has them loaded.
	limit, given := restoreLimit, ctx.Err() != nil
	if given {
		limit = abandonedLimit
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()
	if failed := load(ctx, s, func() error { return write(old) }); failed != nil && !given {
		return fault.Hint(fault.New(fault.Failed, "%w; it does not run with its former pools either: %w", err, failed), "see its log; then: systemctl restart %s", s.Service())
	}
	return err
}

// dropIn returns the path of iwx's settings for the unit. They are written with the first pool, and removed with the
// last.
func (s *Server) dropIn() string {
	return s.belowRoot("etc/systemd/system/" + s.Service() + ".service.d/iwx.conf")
}

// restartAfterFailures has systemd start the server again whenever it was killed, which the units of distributions do
// not, and at boot, for which not every package sees.
func (s *Server) restartAfterFailures(ctx context.Context) error {
	const text = "# Written by iwx\n[Unit]\nStartLimitIntervalSec=0\n\n[Service]\nRestart=on-failure\nRestartSec=1s\n"
	file := s.dropIn()
	if content, err := atomicfile.ReadText(file); err != nil || content == text {
		return err
	}
	if err := atomicfile.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	if err := atomicfile.Write(file, []byte(text), 0o644); err != nil || s.Root != "" || !host.Booted() {
		return err
	}
	var err error
	if host.FamilyOf(s.Root).Idle {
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

// stop stops the server. The next Put starts it again.
func (s *Server) stop(ctx context.Context) error {
	pid := s.pid()
	if s.Root == "" && host.Booted() {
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

// write writes files with their texts, and removes those without one.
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

// isLoaded reports whether the server has loaded its pools since they changed: then it writes its pid
// file. It also returns true for a server that does not run and that Load cannot start.
func (s *Server) isLoaded() bool {
	loaded, err := os.Stat(s.pidFile())
	if err != nil || s.pid() == 0 {
		return s.Root != "" || !host.Booted()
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
	ctx, cancel := fault.Within(ctx, loadLimit, "reloading "+s.Service())
	defer cancel()
	before, _ := os.Stat(s.pidFile())
	switch pid := s.pid(); {
	case pid != 0: // like the unit's ExecReload, which does not wait either
		if err := syscall.Kill(pid, syscall.SIGUSR2); err != nil {
			return err
		}
	case s.Root != "" || !host.Booted():
		return nil
	default:
		if err := s.removeSockets(); err != nil {
			return err
		}
		if err := systemd.Do(ctx, "restart", s.Service()); err != nil {
			return err
		}
	}
	// Without systemd, the process forks at a reload, and for a moment the pid file has none that runs.
	const gone = 100 // rounds
	missing := 0
	err := wait.Until(ctx, wait.Every(50*time.Millisecond), func() (bool, error) {
		now, err := os.Stat(s.pidFile())
		runs := s.pid() != 0
		if runs {
			missing = 0
		} else if missing++; missing == gone {
			return false, fault.New(fault.Failed, "%s has ended at its reload: see its log", s.Service())
		}
		return runs && err == nil && (before == nil || !os.SameFile(before, now) || !now.ModTime().Equal(before.ModTime())), nil
	})
	return fault.Late(ctx, err)
}

// try starts another PHP-FPM with the new pools for a moment. PHP-FPM's own test of a configuration
// accepts some with which it does not start, and it ends if it reloads these.
func (s *Server) try(ctx context.Context, texts map[string]string) error {
	ctx, cancel := fault.Within(ctx, loadLimit, "starting "+filepath.Base(s.program()))
	defer cancel()
	scratch, err := os.MkdirTemp("", "iwx-php-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	config, err := s.copyTo(scratch, texts)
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
	started := false
	err = wait.Until(ctx, wait.Every(10*time.Millisecond), func() (bool, error) {
		_, failed := os.Stat(filepath.Join(scratch, "pid"))
		started = failed == nil
		found, failed := process.Get(command.Process.Pid)
		return started || failed != nil || found.State == 'Z', nil
	})
	_ = command.Process.Signal(syscall.SIGTERM)
	if ended := command.Wait(); err == nil && !started {
		text, _ := os.ReadFile(log.Name())
		more, _ := os.ReadFile(filepath.Join(scratch, "log"))
		var reasons []string
		for line := range strings.Lines(string(text) + string(more)) {
			if _, what, is := strings.Cut(line, "] "); is && (strings.HasPrefix(what, "ERROR: ") || strings.HasPrefix(what, "ALERT: ")) && !slices.Contains(reasons, what) {
				reasons = append(reasons, what)
			}
		}
		return fault.New(fault.Failed, "%s does not start with the new pools: %w\n%s", filepath.Base(s.program()), ended, strings.TrimSpace(strings.Join(reasons, "")))
	}
	return fault.Late(ctx, err)
}

// copyTo writes the configuration with the new pools to one file in a directory, and returns its path.
// Sockets, log and pid file are also in the directory.
func (s *Server) copyTo(dir string, texts map[string]string) (config string, err error) {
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
