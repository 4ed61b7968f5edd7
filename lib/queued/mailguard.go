package queued

import (
	"context"
	"slices"
	"time"

	"iwx/lib/cluster/api"
	"iwx/lib/mail"
	"iwx/lib/mail/guard"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/wait"
)

// relayMailGuard runs a node's mail guard, which relays its questions to the manager.
func (d *daemonBase) relayMailGuard(ctx context.Context) error {
	var client *api.Client
	disconnect := func() {
		if client != nil {
			client.Close()
			client = nil
		}
	}
	defer disconnect()
	return mailserver.RunGuard(ctx, d.Root, &guard.Service{Now: d.ctx.Now, Log: d.log, Manager: func(ctx context.Context, q *guard.Question) (a *guard.Answer, err error) {
		if client == nil {
			if client, err = d.ManagerClient(ctx, d.creds, d.ctx.Now); err != nil {
				return nil, err
			}
		}
		if a, err = client.MailGuard(ctx, q); err != nil {
			disconnect() // the manager may have moved
		}
		return a, err
	}})
}

// watchMailLimits keeps the node's report of nearly reached mail limits and late mail up to date, until ctx ends.
func (n *nodeDaemon) watchMailLimits(ctx context.Context) error {
	var reported []mail.Load
	n.lateMail.Store(&mail.Late{})
	for round := 0; wait.Sleep(ctx, 10*time.Second) == nil; round++ {
		if before := *n.lateMail.Load(); round%12 == 0 { // Listing the queue costs more than the rest.
			if late := mailserver.ReadLate(ctx, n.Root, before, n.ctx.Now()); late != before {
				n.lateMail.Store(&late)
				n.replayer.WakeReporter()
			}
		}
		if loads := mailserver.NearLimits(ctx, n.Root, false); !slices.Equal(loads, reported) {
			reported = loads
			n.mailLimits.Store(&loads)
			n.replayer.WakeReporter()
		}
	}
	return nil
}
