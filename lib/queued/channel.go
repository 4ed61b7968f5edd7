package queued

import (
	"context"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/cluster/pki"
	"iwx/lib/converge/nfs"
	serverlogs "iwx/lib/nodestatus/logs"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// services returns what this server does for tools on the manager, outside the queue. The caller calls end.
func (d *daemonBase) services() (services channel.Services, end func()) {
	var mu sync.Mutex
	var streamer *attempt.Streamer // made at the first command
	program, _ := os.Executable()  // without it, commands find the tools in the usual directories only
	resolver := &resolver{root: d.Root, node: d.Identity.Name, program: program}
	executor := &adhoc.Executor{
		Now: d.ctx.Now, Log: d.log,
		Spec: func(id string, c *queue.Command) (attempt.Spec, error) {
			return resolver.resolve(c, 1, "IWX_EXEC_ID="+id)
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
		adhoc.Service:      executor.Serve,
		serverlogs.Service: serverlogs.Serve(d.Server),
		weblog.CostService: channel.Answering(func(ctx context.Context, r weblog.CostRequest) weblog.Costs {
			return weblog.ReadCosts(ctx, d.Root, r, d.ctx.Now())
		}),
		unit.RunningService: channel.Answering(func(_ context.Context, domain string) string {
			if _, err := site.ParseDomain(domain); err != nil || !unit.On(d.Root, nil).Runs(domain) {
				return ""
			}
			return d.Identity.Name
		}),
		unit.StartService: channel.Answering(unit.On(d.Root, nil).AwaitStart),
		unit.CacheService: channel.Answering(d.askCache),
		purgeService:      d.exchangePurges,
		nfs.WriteService: channel.Answering(func(ctx context.Context, r nfs.WriteRequest) string {
			if err := (nfs.Sharing{Command: command.Run, Dir: d.Run}).WriteOnNode(ctx, r); err != nil {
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

// newStreamer is newRunner for iwx-node exec. Its files are in the run directory, so that it works with a full disk.
func (d *daemonBase) newStreamer() (*attempt.Streamer, error) {
	libexec, err := host.LibexecDir()
	if err != nil {
		return nil, err
	}
	var units attempt.Units
	if host.SystemdRunning() && !d.Sandboxed() {
		units = systemd.NewTransient()
	}
	return attempt.NewStreamer(filepath.Join(d.Run, "exec"), filepath.Join(libexec, "iwx-attempt"), units)
}

// newHub returns the manager's end of the channels, and has the rules pass new ones to it.
func (m *managerDaemon) newHub() (*channel.Hub, error) {
	config, err := pki.ManagerChannel(m.rules.Signer.Log)
	hub := &channel.Hub{TLS: config, Epoch: m.rules.Epoch, Log: m.log}
	hub.Admit = func(ctx context.Context, node string, shown *x509.Certificate) error {
		if id, err := m.rules.Signer.CheckNode(shown); err != nil || id != node {
			return errors.Join(errors.New("the certificate does not belong to this node"), err)
		}
		return m.rules.Authenticate(ctx, node, shown)
	}
	m.rules.Channel = func(node string) (*os.File, error) {
		return m.converse("a node's channel", func(conn *os.File) error { return hub.Attach(m.ctx, node, conn) })
	}
	return hub, err
}

// serveChannels connects tools to the servers until ctx ends.
func (m *managerDaemon) serveChannels(ctx context.Context) error {
	services, end := m.services()
	defer end()
	m.hub.Services = services
	return m.hub.Serve(ctx, m.Run)
}

// nodeChannel keeps a node's channel open.
type nodeChannel struct {
	node     *nodeDaemon
	instance string
	serving  atomic.Bool
	epoch    atomic.Uint64
	answered wait.Signal            // the manager has answered a poll
	hangUp   atomic.Pointer[func()] // closes the present channel
}

// heard notes an answer of the manager. After a takeover, the channel may still lead to the old one.
func (c *nodeChannel) heard(epoch uint64) {
	if hangUp := c.hangUp.Load(); c.epoch.Swap(epoch) != epoch && hangUp != nil {
		(*hangUp)()
	}
	c.answered.Set()
}

// extend tells the manager whether to expect a channel.
func (c *nodeChannel) extend(s *cluster.Status) { s.Channel = c.serving.Load() }

// Pauses before a node tries again to open its channel.
const (
	channelPause        = 100 * time.Millisecond
	channelRefusedPause = 3 * time.Second  // A manager of an earlier version refuses every time.
	channelLongestPause = 30 * time.Second // if the manager answers no poll meanwhile
)

// run opens the channel and answers calls, until ctx ends. The fetcher reports a manager that cannot be reached.
func (c *nodeChannel) run(ctx context.Context) error {
	n := c.node
	services, end := n.services()
	defer end()
	server := &channel.Node{TLS: pki.NodeChannel(n.Identity.LogKey, n.creds), Services: services, Epoch: c.epoch.Load, Log: n.log}
	select {
	case <-c.answered: // The epoch is known from now on.
	case <-ctx.Done():
	}
	for ctx.Err() == nil {
		conn, err := n.client.Channel(ctx, c.instance)
		if err == nil {
			hangUp := func() { conn.Close() }
			c.hangUp.Store(&hangUp)
			err = server.Serve(ctx, conn)
		}
		pause := channelPause
		if cluster.ReasonOf(err) != "" {
			pause = channelRefusedPause
		}
		if wait.Sleep(ctx, pause) == nil && err != nil {
			n.log.Debug("cannot open the channel to the manager", "error", err)
			_, _ = wait.For(ctx, c.answered, channelLongestPause)
		}
	}
	return nil
}
