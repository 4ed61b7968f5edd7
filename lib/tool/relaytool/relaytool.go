// Package relaytool is iwx-relay(8), which connects a balancer's clients to the local services, from their own addresses.
package relaytool

import (
	"log/slog"
	"runtime"

	"iwx/lib/cli"
	"iwx/lib/lb/relay"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/host"
)

// Tool returns iwx-relay.
func Tool() cli.Tool {
	return cli.Tool{
		Name:    "iwx-relay",
		Summary: "connect a balancer's clients to the local services",
		Grammar: func() any { return &grammar{} },
	}
}

type grammar struct{}

// Daemon implements cli.Daemon.
func (*grammar) Daemon() {}

// Run relays until a signal stops it.
func (*grammar) Run(c *cli.Context) error {
	// One goroutine does nearly all the work. Without a spare processor, Go would take its own away during system calls.
	runtime.GOMAXPROCS(2)
	paths := host.At(c.Root)
	log := daemon.NewLogger(c.Tool, c.LogStream(), slog.LevelInfo, c.Getenv)
	server := &relay.Relay{Dir: paths.Relay, Log: log, Now: c.Now, Unsupervised: c.Getenv("NOTIFY_SOCKET") == ""}
	return server.Run(c, daemon.Ready)
}
