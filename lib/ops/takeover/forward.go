package takeover

import (
	"context"
	"io"
	"log/slog"

	"iwx/lib/cluster/channel"
	"iwx/lib/cluster/pki"
	"iwx/lib/ops/sites/walmode"
	"iwx/lib/sys/panics"
)

// forwardRequests passes on the requests for the sites that run only on the manager, in place of this node's daemon. The
// balancer keeps sending visitors here from when that has stopped until the manager holds them.
func (p *promotion) forwardRequests() (stop func(), err error) {
	certificate, err := pki.Store{Dir: p.PKI}.Certificate()
	if err != nil {
		return nil, err
	}
	instance := pki.NewID()
	open := func(ctx context.Context) (io.ReadWriteCloser, error) { return p.client.Tunnel(ctx, instance) }
	tunnel := channel.NewTunnel(pki.NodeChannel(p.Identity.LogKey, pki.NewCredentials(certificate)), open)
	forwarder := &walmode.Forwarder{Paths: p.Paths, Log: slog.New(slog.DiscardHandler), Tunnel: tunnel}
	ctx, stop := context.WithCancel(p.Ctx)
	go panics.Catch(func() error { return forwarder.Run(ctx) })
	return stop, nil
}
