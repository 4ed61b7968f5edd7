package channel

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/wait"
)

// NewHub returns the manager's end of the channels, which admits the nodes that rules knows.
func NewHub(rules *cluster.Manager, log *slog.Logger) (*Hub, error) {
	config, err := pki.ManagerChannel(rules.Signer.Log)
	hub := &Hub{TLS: config, Epoch: rules.Epoch, Log: log}
	hub.Admit = func(ctx context.Context, node string, shown *x509.Certificate) error {
		if id, err := rules.Signer.CheckNode(shown); err != nil || id != node {
			return errors.Join(errors.New("the certificate does not belong to this node"), err)
		}
		return rules.Authenticate(ctx, node, shown)
	}
	return hub, err
}

// Link keeps a node's channel open.
type Link struct {
	node     Node
	open     func(context.Context) (io.ReadWriteCloser, error)
	epoch    atomic.Uint64
	answered wait.Signal            // the manager has answered a poll
	hangUp   atomic.Pointer[func()] // closes the current channel
}

// NewLink returns a link that connects to the manager with open. It sets the node's Epoch.
func NewLink(node Node, open func(context.Context) (io.ReadWriteCloser, error)) *Link {
	l := &Link{node: node, open: open, answered: wait.NewSignal()}
	l.node.Epoch = l.epoch.Load
	return l
}

// Heard notes an answer of the manager. After a takeover, the channel may still lead to the old one.
func (l *Link) Heard(epoch uint64) {
	if hangUp := l.hangUp.Load(); l.epoch.Swap(epoch) != epoch && hangUp != nil {
		(*hangUp)()
	}
	l.answered.Set()
}

// Pauses before a node tries again to open its channel.
const (
	channelPause        = 100 * time.Millisecond
	channelRefusedPause = 3 * time.Second
	channelLongestPause = 30 * time.Second // if the manager answers no poll meanwhile
)

// Run opens the channel and answers calls, until ctx ends. The fetcher reports a manager that cannot be reached.
func (l *Link) Run(ctx context.Context, services Services) error {
	l.node.Services = services
	select {
	case <-l.answered: // The epoch is known from now on.
	case <-ctx.Done():
	}
	isManagerUp := true
	for ctx.Err() == nil {
		conn, err := l.connect(ctx, isManagerUp)
		if err == nil {
			hangUp := func() { conn.Close() }
			l.hangUp.Store(&hangUp)
			err = l.node.Serve(ctx, conn)
		}
		pause := channelPause
		if cluster.ReasonOf(err) != "" {
			pause = channelRefusedPause
		}
		if wait.Sleep(ctx, pause) == nil && err != nil {
			l.node.Log.Debug("cannot open the channel to the manager", "error", err)
			isManagerUp, _ = wait.For(ctx, l.answered, channelLongestPause)
		}
	}
	return nil
}

// connect opens the channel. A failure only counts against this duty if the manager has just answered a poll.
func (l *Link) connect(ctx context.Context, isManagerUp bool) (io.ReadWriteCloser, error) {
	var conn io.ReadWriteCloser
	var openErr error
	err := daemon.QuietRound(ctx, l.node.Log, "cannot open the channel to the manager", func(ctx context.Context) error {
		conn, openErr = l.open(ctx)
		if isManagerUp {
			return openErr
		}
		return nil
	})
	return conn, cmp.Or(err, openErr)
}
