// Package sitedtool is iwx-sited(8), which starts the PHP-FPM and the Apache of each site on demand.
package sitedtool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"iwx/lib/cli"
	"iwx/lib/site"
	"iwx/lib/site/locks"
	"iwx/lib/site/pagecache"
	"iwx/lib/site/running"
	"iwx/lib/site/sandbox"
	"iwx/lib/site/supervisor"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// Tool returns iwx-sited.
func Tool() cli.Tool {
	return cli.Tool{
		Name:    running.Daemon,
		Summary: "start the programs of sites on demand",
		Grammar: func() any { return &grammar{} },
	}
}

type grammar struct {
	TLS    bool          `name:"tls" hidden:"" help:"Use TLS for the connections to the web server (internal)."`
	Server []string      `name:"relay" sep:"none" hidden:"" help:"Command line of the web server to relay to, one argument at a time (internal)."`
	Port   int           `hidden:"" help:"Port of the web application to relay to (internal)."`
	Drain  time.Duration `hidden:"" help:"Time for the web application's last requests (internal)."`

	Variables string `hidden:"" help:"Print the shell commands that set the variables in this file (internal)."`
	Admission int    `hidden:"" help:"File descriptor that admits visitors to the web application (internal)."`

	Localhost bool `hidden:"" help:"Forward the sites' database connections (internal)."`
	Cache     bool `hidden:"" help:"Run the page cache (internal)."`
	Locks     bool `hidden:"" help:"Take the sites' file locks on the manager (internal)."`
	Login     bool `hidden:"" help:"Check an SFTP password for PAM (internal)."`

	Filter   string   `hidden:"" help:"Run the command of this unit behind the filter for file locks (internal)."`
	Unfilter bool     `hidden:"" help:"Restart PHP-FPM and Apache without that filter (internal)."`
	Command  cli.Argv `arg:"" optional:"" passthrough:"partial" complete:"command"`
}

// Daemon implements cli.Daemon.
func (*grammar) Daemon() {}

// Run serves until a signal stops it. On SIGHUP it executes itself again, which loads a new version and new
// settings. With a web server's command, it is the relay of a site's own Apache instead.
func (g *grammar) Run(c *cli.Context) error {
	if g.Filter != "" || g.Command != nil {
		return g.execFiltered(c)
	}
	if g.Unfilter {
		return unfilter(c)
	}
	if g.Server != nil {
		return g.relay(c)
	}
	if g.Variables != "" {
		return printVariables(c, g.Variables)
	}
	if g.Locks {
		return locks.Serve(c, locks.Socket, c.Getenv, daemon.Ready)
	}
	if g.Login {
		return login(c)
	}
	if g.Localhost {
		return forward(c)
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	s := &supervisor.Supervisor{Units: unit.On(c.Root, nil), Relay: self, Now: c.Now, NotifySocket: c.Getenv("NOTIFY_SOCKET")}
	s.Log = daemon.NewLogger(c.Tool, c.LogStream(), slog.LevelInfo, c.Getenv)
	config, err := conf.Load(c, s.Config)
	if err != nil { // a typo must not take the sites down
		s.Log.Warn("using the default settings", "error", err)
		config = conf.Default()
	}
	if g.Cache {
		return runCache(c, config)
	}
	kib, _ := unit.Field("/proc/meminfo", "MemTotal:")
	s.Budget, s.IdleStop = kib<<10/100*int64(config.Site.MemoryPercent), config.Site.IdleStop

	if err := os.MkdirAll(s.SiteRun, 0o755); err != nil {
		return err
	}
	lock, err := daemon.Lock(filepath.Join(s.SiteRun, "lock"), running.Daemon)
	if err != nil {
		return err
	}
	defer lock.Close()
	restarter := daemon.Reloader(s.Log, func(context.Context) error {
		return s.Restart(self, []string{"--root", filepath.Join("/", c.Root)}, os.Environ())
	})
	if err := s.Open(); err != nil {
		return err
	}
	watchdog := daemon.NewWatchdog(s.Log, c.Now)
	serving := watchdog.Worker("serve", time.Minute)
	defer s.Close()
	return daemon.RunWithin(c, s.Log, 2*time.Second, watchdog.Member(), restarter,
		daemon.Member{Name: "serve", Run: s.Serve},
		daemon.Member{Name: "control", Run: func(ctx context.Context) error { return s.Control(ctx, daemon.Ready) }},
		daemon.Member{Name: "backlogs", Run: func(ctx context.Context) error { return s.WatchBacklogs(ctx, serving.Alive) }},
		daemon.Member{Name: "reclaim", Run: s.Reclaim},
		daemon.Member{Name: "requests", Run: s.WatchRequests},
		daemon.Member{Name: "caches", Run: s.PruneCaches},
		daemon.Member{Name: "page cache", Run: s.WatchPageCache},
		daemon.Member{Name: "releases", Run: s.WatchReleases},
		daemon.Member{Name: "output", Run: s.CopyOutput},
		daemon.Member{Name: "slices", Run: s.WatchSlices},
		daemon.Member{Name: "jobs", Run: s.AdoptJobs})
}

// printVariables is run by the script that starts a site's program, as the site's user. Its error lacks the name of this
// tool, because the daemon skips such lines when it looks for the reason of an exit.
func printVariables(c *cli.Context, file string) error {
	script, err := sandbox.Exports(file)
	if err != nil {
		fmt.Fprintln(c.LogStream(), err)
		return cli.Exit(fault.Failed)
	}
	_, unescaped, _ := c.Streams()
	_, err = fmt.Fprint(unescaped, script)
	return err
}

// runCache is iwx-cache.service.
func runCache(c *cli.Context, config conf.Config) error {
	units := unit.On(c.Root, nil)
	for _, web := range vhost.Find(c.Root) {
		if units.WebUser == 0 || web.Name == config.Site.WebServer {
			units = unit.On(c.Root, web)
		}
	}
	const nobody = 65534
	units.WebUser = cmp.Or(units.WebUser, nobody) // until there is a web server
	if err := atomicfile.MkdirAll(units.PageCache, 0o711); err != nil {
		return err
	}
	lock, err := daemon.Lock(filepath.Join(units.PageCache, "lock"), "iwx-cache")
	if err != nil {
		return err
	}
	defer lock.Close()
	memory, _ := input.Size(config.Site.CacheMemory) // It was checked when it was loaded.
	return (&pagecache.Cache{Units: units, Memory: memory, Output: c.LogStream()}).Run(c, daemon.Ready)
}

// relay runs a site's Apache or web application. The daemon has started this process as the site's user, with the socket as file
// descriptor 3.
func (g *grammar) relay(c *cli.Context) error {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM) // a second one must not cut requests short
	socket := os.NewFile(3, "socket")
	listener, err := net.FileListener(socket)
	if err = errors.Join(err, socket.Close()); err != nil {
		return err
	}
	if g.TLS {
		pem, err := vhost.SelfSigned([]string{"relay.iwx.invalid"}, c.Now().Add(-time.Hour), c.Now().AddDate(10, 0, 0))
		if err == nil {
			err = os.WriteFile(filepath.Join(host.At(c.Root).SiteScratch, unit.ApacheCertificate), pem, 0o600)
		}
		if err != nil {
			return err
		}
	}
	relay := &sandbox.Relay{Listener: listener, Argv: g.Server, Output: os.NewFile(2, "output"), Most: site.ApacheThreads, TLS: g.TLS, Port: g.Port, Drain: g.Drain}
	if g.Admission != 0 {
		syscall.CloseOnExec(g.Admission)
		relay.Admission = os.NewFile(uintptr(g.Admission), "admission")
	}
	err = relay.Run(c)
	if exit, is := errors.AsType[*exec.ExitError](err); is && g.Port != 0 && exit.Exited() {
		return cli.Exit(fault.Code(exit.ExitCode()))
	}
	return err
}
