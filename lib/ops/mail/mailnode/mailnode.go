// Package mailnode connects a node's mail servers to the manager, for the mail guard and for the node's status.
package mailnode

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/pki"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/mail/guard"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/wait"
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

// LoadWatcher reports late and held mail, and the limits that the mail servers have nearly reached.
type LoadWatcher struct {
	Server  *local.Server
	Changed func() // wakes the node's reporter

	late, held, limits atomic.Value // mail.Late, mail.Held and []mail.Load
}

// Extend adds the findings to the node's status.
func (w *LoadWatcher) Extend(s *cluster.Status) {
	s.LateMail, _ = w.late.Load().(mail.Late)
	s.HeldMail, _ = w.held.Load().(mail.Held)
	s.MailLimits, _ = w.limits.Load().([]mail.Load)
}

// Run keeps the findings up to date until ctx ends.
func (w *LoadWatcher) Run(ctx context.Context) error {
	for round := 0; wait.Sleep(ctx, wait.Beat(10*time.Second)) == nil; round++ {
		if before, _ := w.late.Load().(mail.Late); round%12 == 0 { // Listing the queue costs more than the rest.
			if late := mailserver.ReadLate(ctx, w.Server.Root, before, w.Server.Now()); late != before {
				w.late.Store(late)
				w.Changed()
			}
		}
		wasHeld, _ := w.held.Load().(mail.Held)
		held := mailserver.ReadHeld(ctx, w.Server.Root, wasHeld)
		if held != wasHeld {
			w.held.Store(held)
			w.Changed()
		}
		reported, _ := w.limits.Load().([]mail.Load)
		if loads := mailserver.NearLimits(ctx, w.Server.Root, false); !slices.Equal(loads, reported) {
			w.limits.Store(loads)
			w.Changed()
		}
	}
	return nil
}
