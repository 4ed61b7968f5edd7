package queued

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"sync"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/cluster/replay"
	"iwx/lib/converge/storage"
	"iwx/lib/nodestatus/logs"
	"iwx/lib/ops/balancer/pathtest"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/ops/node/usage"
	"iwx/lib/ops/queue/receive"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/ops/sites/purge"
	"iwx/lib/ops/sites/upkeep"
	"iwx/lib/ops/users"
	"iwx/lib/ops/users/crontabs"
	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
)

// services returns what this server does for tools on the manager, outside the queue. The caller calls end.
func (d *daemonBase) services() (services channel.Services, end func()) {
	var mu sync.Mutex
	var streamer *attempt.Streamer // made at the first command
	resolver := d.resolver()
	executor := &adhoc.Executor{
		Now: d.ctx.Now, Log: d.log,
		Spec: func(id string, c *queue.Command) (attempt.Spec, error) {
			return resolver.Resolve(c, 1, "IWX_EXEC_ID="+id)
		},
		Streamer: func() (_ *attempt.Streamer, err error) {
			mu.Lock()
			defer mu.Unlock()
			if streamer == nil {
				streamer, err = d.newStreamer()
			}
			return streamer, err
		},
	}
	services = channel.Services{
		adhoc.Service: executor.Serve,
		logs.Service:  logs.Serve(d.Server),
		weblog.CostService: channel.Answering(func(ctx context.Context, r weblog.CostRequest) weblog.Costs {
			return weblog.ReadCosts(ctx, d.Root, r, d.ctx.Now())
		}),
		unit.RunningService: channel.Answering(func(_ context.Context, domain string) string {
			if _, err := site.ParseDomain(domain); err != nil || !unit.On(d.Root, nil).Runs(domain) {
				return ""
			}
			return d.Identity.Name
		}),
		unit.StartService:   channel.Answering(unit.On(d.Root, nil).AwaitStart),
		unit.WorkersService: channel.Answering(unit.On(d.Root, nil).TryWorkers),
		unit.ProgramsService: channel.Answering(func(_ context.Context, domain string) []unit.ProgramState {
			return unit.On(d.Root, nil).ProgramStates(domain)
		}),
		site.ReviewService: channel.Answering(func(ctx context.Context, arrivals []netip.AddrPort) []site.BlockFault {
			review, _ := upkeep.ReviewBlocks(ctx, d.Server, arrivals) // The status names what a change has hidden.
			return review.Faults
		}),
		unit.CacheService: channel.Answering(d.purges.AskCache),
		purge.Service:     d.purges.Serve,
		storage.WriteService: channel.Answering(func(ctx context.Context, r storage.WriteRequest) string {
			if err := (storage.Sharing{Command: command.Run, Dir: d.Run}).WriteOnNode(ctx, r); err != nil {
				return fault.Message(err)
			}
			return ""
		}),
		cluster.OutputService: channel.Answering(func(_ context.Context, op queue.OpID) attempt.SoFar {
			return attempt.OutputSoFar(d.Attempts, op.Epoch, op.Seq)
		}),
	}
	return services, func() {
		mu.Lock()
		defer mu.Unlock()
		if streamer != nil {
			streamer.Close()
		}
	}
}

func (d *daemonBase) resolver() *replay.Resolver {
	program, _ := os.Executable() // without it, commands find the tools in the usual directories only
	return &replay.Resolver{Root: d.Root, Node: d.Identity.Name, Program: program, AccountTools: d.AccountTools}
}

// newStreamer is replay.NewRunner for iwx-node exec. Its files are in the run directory, so that it works with a full disk.
func (d *daemonBase) newStreamer() (*attempt.Streamer, error) {
	libexec, err := host.LibexecDir()
	if err != nil {
		return nil, err
	}
	var units attempt.Units
	if d.HasSystemd() {
		units = systemd.NewTransient()
	}
	return attempt.NewStreamer(filepath.Join(d.Run, "exec"), filepath.Join(libexec, "iwx-attempt"), units)
}

// serveChannels connects tools to the servers until ctx ends.
func (m *managerDaemon) serveChannels(ctx context.Context) error {
	services, end := m.services()
	defer end()
	m.hub.Services = services
	return m.hub.Serve(ctx, m.Run)
}

// serveChannel answers the manager's calls until ctx ends.
func (n *nodeDaemon) serveChannel(ctx context.Context) error {
	services, end := n.services()
	defer end()
	services[cluster.SiteCheckService] = channel.Answering(n.sites.Request)
	services[pathtest.Service] = channel.Answering(pathtest.Participant{Sandboxed: n.Sandboxed(), Log: n.log}.Test)
	services[tracked.Service] = tracked.Serve(n.Paths)
	services[receive.PreviewService] = receive.ServePreview(n.Server, n.replayer.Status)
	services[usage.Service] = usage.Serve(n.Root)
	services[users.Service] = users.Serve(n.Root)
	services[crontabs.Service] = crontabs.Serve(n.Server)
	return n.link.Run(ctx, services)
}
