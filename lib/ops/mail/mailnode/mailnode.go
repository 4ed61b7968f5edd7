// Package mailnode connects a node's mail servers to the manager, for the mail guard and for the node's status.
package mailnode

import (
	"context"
	"log/slog"

	"iwx/lib/cluster/api"
	"iwx/lib/cluster/pki"
	"iwx/lib/local"
	"iwx/lib/mail/guard"
	"iwx/lib/mail/mailserver"
)

// Guard is a node's mail guard, which relays its questions to the manager.
type Guard struct {
	Server *local.Server
	Log    *slog.Logger
	Creds  *pki.Credentials
}

// Run answers the mail servers until ctx ends.
func (g *Guard) Run(ctx context.Context) error {
	var client *api.Client
	disconnect := func() {
		if client != nil {
			client.Close()
			client = nil
		}
	}
	defer disconnect()
	return mailserver.RunGuard(ctx, g.Server.Root, &guard.Service{Now: g.Server.Now, Log: g.Log, Manager: func(ctx context.Context, q *guard.Question) (a *guard.Answer, err error) {
		if client == nil {
			if client, err = g.Server.ManagerClient(ctx, g.Creds, g.Server.Now); err != nil {
				return nil, err
			}
		}
		if a, err = client.MailGuard(ctx, q); err != nil {
			disconnect() // the manager may have moved
		}
		return a, err
	}})
}
