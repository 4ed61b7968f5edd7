package lbtool

import (
	"log/slog"
	"time"

	"iwx/lib/cli"
	"iwx/lib/lb/endpoint"
	"iwx/lib/lb/health"
	"iwx/lib/local"
	"iwx/lib/ops/balancer"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/host"
)

type daemonVerb struct{}

// Daemon implements cli.Daemon.
func (*daemonVerb) Daemon() {}

// Run runs the daemon until a signal ends it; balancing goes on. On a manager that
// was replaced by another, the daemon itself reports that: its exit code prevents a
// restart.
func (*daemonVerb) Run(c *cli.Context) error {
	if err := local.MakeRun(host.At(c.Root)); err != nil {
		return err
	}
	s, err := local.Open(c)
	if err != nil {
		return daemon.StartError(err)
	}
	defer s.Close()
	if err := s.CheckManager("load balancing is managed on the manager"); err != nil {
		return err
	}
	level := &slog.LevelVar{}
	return balancer.Run(c, s, daemon.NewLogger(c.Tool, c.LogStream(), level, c.Getenv), level)
}

// endpointStuck is the longest time between two reads of the endpoint's files,
// which normally is ten seconds at most.
const endpointStuck = 30 * time.Second

type endpointVerb struct{}

// Daemon implements cli.Daemon.
func (*endpointVerb) Daemon() {}

// Run answers until a signal stops it. It reads neither the state nor the
// settings, which only root can read, and writes no files: its panics are logged, and
// not counted.
func (*endpointVerb) Run(c *cli.Context) error {
	log := daemon.NewLogger(c.Tool, c.LogStream(), slog.LevelInfo, c.Getenv)
	dog := daemon.NewWatchdog(log, c.Now)
	prober := &health.Prober{Now: c.Now}
	server := &endpoint.Server{
		Files: endpoint.Files(host.At(c.Root).Health), Probe: prober.Probe,
		Now: c.Now, Log: log, Ready: daemon.Ready, Alive: dog.Worker("endpoint", endpointStuck).Alive,
	}
	return daemon.Run(c, log, dog.Member(), daemon.Member{Name: "endpoint", Run: server.Run})
}
