// Package apitool is iwx-api(8), which serves the manager's API without privileges, and forwards
// the requests to iwx-queued.
package apitool

import (
	"log/slog"
	"runtime"
	"runtime/debug"

	"iwx/lib/cli"
	"iwx/lib/cluster/api"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/host"
)

// Tool returns iwx-api.
func Tool() cli.Tool {
	return cli.Tool{
		Name:    "iwx-api",
		Summary: "serve the manager's API",
		Grammar: func() any { return &grammar{} },
	}
}

type grammar struct{}

// Daemon implements cli.Daemon.
func (*grammar) Daemon() {}

// softMemory is the limit in bytes near which garbage is collected more often, see
// runtime/debug.SetMemoryLimit. The unit has the hard limit.
const softMemory = 192 << 20

// Run serves until a signal stops it, or iwx-queued ends. It writes no files, so its panics are
// logged, but not counted.
func (*grammar) Run(c *cli.Context) error {
	debug.SetMemoryLimit(softMemory)
	// Each message takes little work. With more threads, waking them would take longer than that.
	runtime.GOMAXPROCS(1)
	level := &slog.LevelVar{}
	log := daemon.NewLogger(c.Tool, c.LogStream(), level, c.Getenv)
	front := &api.Front{Dir: host.At(c.Root).API, Now: c.Now, Log: log, Level: level, Ready: daemon.Ready}
	return daemon.Run(c, log, daemon.Member{Name: "api", Run: front.Run})
}
