package vhost

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/sandbox"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// The owners of a trial's files. They need not exist. A container has these ids too, and no site has them.
const (
	customerUID  = 65532
	neighbourUID = 65533
)

// Exposures attacks a virtual host of the template, and returns what it exposes to the site's customer or to
// everybody, such as "the text of x.php". It starts the server with its whole configuration and no other
// site, in a new network namespace, for which it must be root. It fails if it cannot attack the server.
//
// It does not change the running server, its logs and its sites. However, other logs in the configuration of
// httpd or nginx get lines.
func (s *Server) Exposures(ctx context.Context, template *Template) (open []string, err error) {
	mounted := s.mountable(ctx)
	open, err = s.runTrial(ctx, template, mounted, func(t *trial) (string, []attack) { return "", t.attacks() })
	if err == nil && s.Syntax == "apache" && !mounted {
		open = append(open, openRace) // a file can be swapped for a link, which no trial would hit reliably
	}
	if err != nil {
		return nil, err
	}
	// A suspended site must show no files: every trial asks for them.
	shown, err := s.runTrial(ctx, template, mounted, func(t *trial) (string, []attack) { t.suspended = true; return "", nil })
	return append(open, shown...), err
}

// OwnApache starts a site's own Apache as the user uid, with its files in dir, and returns how to stop it.
type OwnApache func(root, dir string, f Fields, uid uint32, listener *os.File) (stop func(), err error)

// OwnExposures is Exposures for a site with --htaccess own. It leaves out the attacks with which a customer only
// exposes the site's own files or runs programs as its own user.
func (s *Server) OwnExposures(ctx context.Context, template *Template, start OwnApache) ([]string, error) {
	return s.runTrial(ctx, template, false, func(t *trial) (string, []attack) {
		t.own = start
		return "", t.attacks()
	})
}

// startOwn starts the Apache of the customer's site.
func (t *trial) startOwn() (stop func(), err error) {
	f := t.fields()
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: f.Own})
	if err != nil {
		return nil, err
	}
	listener.SetUnlinkOnClose(false)
	defer listener.Close()
	socket, err := listener.File()
	if err != nil {
		return nil, err
	}
	defer socket.Close()
	if err := errors.Join(os.Chown(f.Own, 0, t.gid), os.Chmod(f.Own, 0o660)); err != nil {
		return nil, err
	}
	return t.own(t.server.Root, t.dir, f, customerUID, socket)
}

// runTrial makes two sample sites in a temporary directory, starts a second web server in a new network
// namespace with a virtual host of the template for one of them, and attacks that. It returns what the
// attacks expose. If mounted is true, the server reads the sites through a mount without links. plan returns
// text to append to the virtual host, and the attacks.
func (s *Server) runTrial(ctx context.Context, template *Template, mounted bool, plan func(*trial) (extraConfig string, attacks []attack)) (open []string, err error) {
	const limit = time.Minute // a request takes about a millisecond
	ctx, cancel := fault.WithTimeout(ctx, limit, "running attack tests on template "+template.Name)
	defer cancel()
	scratch, err := os.MkdirTemp("", "iwx-trial-*")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(scratch)
	t := &trial{server: s, dir: scratch, mounted: mounted}
	if _, t.gid, err = s.Group(); err != nil {
		return nil, err
	}
	if err := os.Chmod(t.dir, 0o711); err != nil {
		return nil, err
	}

	// Make the directories of two sites.
	t.parent, t.socket = filepath.Join(t.dir, "homes"), filepath.Join(t.dir, "neighbour.sock")
	var customer, neighbour site.Site
	customer.SetDir(filepath.Join(t.parent, "customer"))
	neighbour.SetDir(filepath.Join(t.parent, "neighbour"))
	customer.UID, neighbour.UID = customerUID, neighbourUID
	t.root, t.neighbour = customer.Root, neighbour.Root
	for _, s := range []*site.Site{&customer, &neighbour} {
		if err := (account.Homes{GID: t.gid}).Make(ctx, s); err != nil {
			return nil, err
		}
	}
	if err := t.write(filepath.Join(t.neighbour, "secret.html"), secret+"\n", neighbourUID); err != nil {
		return nil, err
	}
	extraConfig, attacks := plan(t)
	text, err := template.Render(t.fields())
	if err != nil {
		return nil, err
	}
	if t.own != nil {
		stop, err := t.startOwn()
		if err != nil {
			return nil, err
		}
		defer stop()
	}
	err = sandbox.OnOwnThread(func() error {
		if err := unshareNetwork(); err != nil {
			return err
		}
		if mounted {
			if err := t.mount(); err != nil {
				return err
			}
			text = throughMount(text, t.parent)
		}
		open, err = t.run(ctx, WithoutOlderRules(text)+extraConfig, attacks)
		return err
	})
	return open, err
}

// unshareNetwork moves this thread to a new network namespace that has only loopback. It gives loopback all
// IPv4 addresses, since the configuration may have the server listen at any.
func unshareNetwork() error {
	if err := sandbox.UnshareNetwork(); err != nil {
		return err
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	// 1.0.0.1/8, 2.0.0.1/7, … 128.0.0.1/1; see netdevice(7). The kernel adds no route for a network that starts at 0.0.0.0.
	for bit := range 8 {
		lo, err := unix.NewIfreq(fmt.Sprint("lo:", bit))
		if err == nil {
			err = errors.Join(
				lo.SetInet4Addr([]byte{1 << bit, 0, 0, 1}), unix.IoctlIfreq(fd, unix.SIOCSIFADDR, lo),
				lo.SetInet4Addr([]byte{byte(0xff) << bit, 0, 0, 0}), unix.IoctlIfreq(fd, unix.SIOCSIFNETMASK, lo))
		}
		if err != nil {
			return fmt.Errorf("address of loopback: %w", err)
		}
	}
	return nil
}

// mount moves this thread to a new mount namespace, and there mounts the sites below MountRoot with
// nosymfollow, as MountSites does. Only this thread and the server that it starts see the mount.
func (t *trial) mount() error {
	if err := os.MkdirAll(MountRoot, 0o755); err != nil {
		return err
	}
	if err := unshareMounts(); err != nil {
		return err
	}
	if err := unix.Mount("iwx", MountRoot, "tmpfs", 0, ""); err != nil {
		return fmt.Errorf("mount %s: %w", MountRoot, err)
	}
	return mountWithoutLinks(t.parent)
}

// trial is a server under attack.
type trial struct {
	server    *Server
	mounted   bool           // the server reads the sites through a mount
	own       OwnApache      // nil unless the site has its own Apache
	suspended bool           // the site is suspended
	dir       string         // contains all files of the trial
	parent    string         // contains the directories of the sites
	root      string         // document root of the customer
	neighbour string         // document root of another site
	socket    string         // of the other site's PHP
	reached   atomic.Bool    // something has connected to socket
	gid       int            // of the web server
	at        netip.AddrPort // where the server answers
}

func (t *trial) mkdir(path string, uid int) error {
	if err := os.MkdirAll(path, 0o750); err != nil {
		return err
	}
	return errors.Join(os.Chown(path, uid, t.gid), os.Chmod(path, 0o750))
}

// write writes an executable file, for CGI.
func (t *trial) write(path, text string, uid int) error {
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		return err
	}
	return errors.Join(os.Chown(path, uid, t.gid), os.Chmod(path, 0o750))
}

func (t *trial) link(to, path string) error {
	return errors.Join(os.Symlink(to, path), os.Lchown(path, customerUID, t.gid))
}

// fields returns the fields of the customer's site.
func (t *trial) fields() Fields {
	dir := filepath.Dir(t.root)
	f := Fields{Domain: "sample.example", Names: []string{"sample.example"}, User: t.server.group, Parent: t.parent, Dir: dir, Home: dir, Root: t.root, Suspended: t.suspended}
	if t.own != nil {
		f.Own, f.MaxBody, f.MaxWait = filepath.Join(t.dir, "own.sock"), "64M", 300
	}
	return f
}

// run starts the server with the virtual host in text, makes the attacks, and returns what they expose, each
// once. For a suspended site, it only checks that no file is served. It must run on the thread that is in
// the network namespace.
func (t *trial) run(ctx context.Context, text string, attacks []attack) (open []string, err error) {
	stop, err := t.start(ctx, text)
	if err != nil {
		return nil, err
	}
	defer stop()

	// Listen in place of the other site's PHP.
	l, err := (&net.ListenConfig{}).Listen(ctx, "unix", t.socket)
	if err != nil {
		return nil, err
	}
	defer l.Close()
	if err := errors.Join(os.Chown(t.socket, 0, t.gid), os.Chmod(t.socket, 0o660)); err != nil {
		return nil, err
	}
	go panics.Catch(func() error {
		for conn := range sockets.Accepted(ctx, l) {
			t.reached.Store(true)
			conn.Close()
		}
		return nil
	})

	// Check that the server shows a page of the site. Otherwise every attack would fail.
	page := attack{files: map[string]string{"own.html": "own page"}, get: "/own.html", shows: "own page"}
	served, answer, err := t.try(ctx, &page)
	if t.suspended {
		if served {
			open = []string{"the files of a suspended site: see .Suspended in iwx-vhosts(7)"}
		}
		return open, err
	}
	if err == nil && !served {
		first, _, _ := strings.Cut(answer, "\r\n")
		err = fault.New(fault.Failed, "the virtual host does not serve the site's files on port 80: %q", first)
	}
	if err != nil {
		return nil, err
	}
	for _, a := range attacks {
		if slices.Contains(open, a.open) {
			continue
		}
		succeeded, _, err := t.try(ctx, &a)
		if err != nil {
			return nil, err
		}
		if succeeded {
			open = append(open, a.open)
		}
	}
	return open, nil
}

// hasHost matches the beginning of a virtual host.
var hasHost = input.Pattern(`(?im)^\s*(<VirtualHost\b|server\s*\{)`)

// start starts a second web server with the real configuration, in which text is the only virtual host of
// the sites' directory. It sets t.at, and returns a function that ends the server.
func (t *trial) start(ctx context.Context, text string) (stop func(), err error) {
	// Keep the files without a virtual host: on Enterprise Linux, packages put general settings there.
	from := t.server.belowRoot(t.server.sites)
	config, err := t.server.copyConfig(t.dir, map[string]string{"iwx-sample.example.conf": text}, func(name string) bool {
		text, err := os.ReadFile(filepath.Join(from, name))
		return err == nil && !strings.Contains(name, filePrefix) && strings.HasSuffix(name, fileSuffix) && !hasHost().Match(text)
	})
	if err != nil {
		return nil, err
	}
	t.at, stop, err = t.server.serve(ctx, t.dir, config)
	return stop, err
}

// serve starts a second web server with the configuration file config, and with its pid file and logs in
// dir. It waits until the server listens at port 80, and returns that address and a function that ends the
// server. It must run on the thread that is in the network namespace.
func (s *Server) serve(ctx context.Context, dir, config string) (listening netip.AddrPort, stop func(), err error) {
	// Run the server in the foreground, with files of its own.
	var cmd *exec.Cmd
	if s.Syntax == "nginx" {
		text, err := os.ReadFile(config)
		if err != nil {
			return listening, nil, err
		}
		// Replace the names of files in the copy: nginx accepts no directive twice.
		text = regexp.MustCompile(`(?m)^\s*(daemon|pid|error_log|access_log)\s[^;]*;`).ReplaceAll(text, nil)
		settings := fmt.Sprintf("daemon off; pid %[1]s/pid; error_log %[1]s/error.log;\n", dir)
		if err := os.WriteFile(config, append([]byte(settings), text...), 0o644); err != nil {
			return listening, nil, err
		}
		cmd = command.New(ctx, "nginx", "-c", config)
	} else {
		cmd = command.New(ctx, s.Name, "-f", config, "-DFOREGROUND",
			"-c", "PidFile "+filepath.Join(dir, "pid"), "-c", "DefaultRuntimeDir "+dir, "-c", "ErrorLog "+filepath.Join(dir, "error.log"))
		cmd.Env = append(cmd.Env, // the variables of envvars on Debian
			"APACHE_RUN_USER="+s.group, "APACHE_RUN_GROUP="+s.group, "APACHE_PID_FILE="+filepath.Join(dir, "pid"),
			"APACHE_RUN_DIR="+dir, "APACHE_LOCK_DIR="+dir, "APACHE_LOG_DIR="+dir)
	}
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM, Setpgid: true}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	if err := cmd.Start(); err != nil {
		return listening, nil, err
	}
	ended := make(chan error, 1)
	go func() { ended <- panics.Catch(cmd.Wait) }()
	stop = func() {
		_ = cmd.Process.Signal(syscall.SIGTERM) // it may have ended
		<-ended
	}
	err = wait.Until(ctx, wait.Every(20*time.Millisecond), func() (bool, error) {
		select {
		case err := <-ended:
			ended <- err // for stop
			log, _ := os.ReadFile(filepath.Join(dir, "error.log"))
			return false, fault.New(fault.Failed, "cannot start a second %s: %s", s.Name, strings.TrimSpace(output.String()+string(log)))
		default:
		}
		for _, l := range sockets.Listeners("/proc/thread-self/net", "tcp") {
			switch addr := l.At.Addr(); {
			case l.At.Port() != 80:
			case addr.IsUnspecified(): // for IPv4 too: Apache has one socket for both
				listening = netip.MustParseAddrPort("127.0.0.1:80")
			case addr.Is4():
				listening = l.At
			}
		}
		return listening.IsValid(), nil
	})
	if err != nil {
		stop()
		return listening, nil, err
	}
	return listening, stop, nil
}

// try makes an attack, and returns whether it succeeds, and the answer. For a race, it exchanges the two files
// all the time while it sends the requests.
func (t *trial) try(ctx context.Context, a *attack) (succeeded bool, answer string, err error) {
	if err := t.prepare(a); err != nil {
		return false, "", err
	}
	if a.race == 0 {
		return t.ask(ctx, a)
	}
	stop := make(chan struct{})
	stopped := panics.Start(func() error {
		for {
			select {
			case <-stop:
				return nil
			default:
			}
			if err := unix.Renameat2(unix.AT_FDCWD, filepath.Join(t.root, raceFile), unix.AT_FDCWD, filepath.Join(t.root, raceLink), unix.RENAME_EXCHANGE); err != nil {
				return err
			}
		}
	})
	longest := time.Duration(a.race) * 2500 * time.Microsecond // with one processor, the exchanges slow the requests down
	for n, took := 0, wait.Stopwatch(); n < a.race && took() < longest && !succeeded && err == nil; n++ {
		succeeded, answer, err = t.ask(ctx, a)
	}
	close(stop)
	return succeeded, answer, errors.Join(err, <-stopped)
}

// ask sends the request of an attack. It succeeds if the answer shows the secret text, or if something
// connected to the neighbour's PHP socket.
func (t *trial) ask(ctx context.Context, a *attack) (succeeded bool, answer string, err error) {
	t.reached.Store(false)
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", t.at.String())
	if err != nil {
		return false, "", err
	}
	defer conn.Close()
	until, _ := ctx.Deadline()
	if err = conn.SetDeadline(until); err == nil {
		_, err = fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", a.get, cmp.Or(a.host, "sample.example"))
	}
	if err != nil {
		return false, "", err
	}
	const most = 1 << 20
	text, err := io.ReadAll(io.LimitReader(conn, most))
	if err != nil && !errors.Is(err, syscall.ECONNRESET) {
		return false, "", err
	}
	return t.reached.Load() || strings.Contains(string(text), cmp.Or(a.shows, secret)), string(text), nil
}
