package takeover

import (
	"context"
	"fmt"

	"iwx/lib/local"
	"iwx/lib/ops/caches"
	"iwx/lib/sys/fault"
)

// This file moves the caches of package caches with the manager's role.

// forwardedCaches returns the caches in a server's settings. With --root, the units would be those of the machine.
func forwardedCaches(s *local.Server) []caches.Cache {
	if s.Sandboxed() {
		return nil
	}
	return caches.Parse(s.Config.Database.LocalhostCaches...)
}

// copyCaches replaces this server's data with what the stopped manager's caches have saved.
func (p *promotion) copyCaches() error {
	list := caches.Parse(p.backup.config.Database.LocalhostCaches...)
	if len(list) == 0 || p.Sandboxed() {
		return nil
	}
	defer p.AnnounceIfSlow("copy the data of the caches")()
	if err := p.receiveCaches(list); err != nil {
		return fault.Hint(fmt.Errorf("cannot copy the data of the caches: %w", err),
			"the manager keeps serving; to try again: iwx-standby promote")
	}
	return nil
}

func (p *promotion) receiveCaches(list []caches.Cache) error {
	if err := caches.Retire(p.Ctx, list); err != nil {
		return err
	}
	conn, err := p.open(caches.Share)
	if err != nil {
		return err
	}
	defer conn.Close()
	return caches.Receive(conn, list)
}

// emptyCaches sets aside the data that this server has, unless it is from this switchover.
func (p *promotion) emptyCaches() error {
	if p.known.switches() || p.known.Phase == Released {
		return nil
	}
	saved, err := p.Store.Profile().Load(p.Ctx) // It may be newer than the settings in the backup.
	if err != nil {
		return err
	}
	list := forwardedCaches(p.Server)
	for _, cache := range list {
		p.Notef("%s will start empty", cache.Title)
	}
	return caches.Retire(p.Ctx, append(list, caches.Of(saved.Desired.Items)...))
}

// startCaches starts the caches of the new manager. A failure must not keep it from serving everything else.
func (p *promotion) startCaches() {
	ctx, cancel := context.WithTimeout(p.Ctx, caches.UnitLimit)
	defer cancel()
	if err := caches.Start(ctx, forwardedCaches(p.Server)); err != nil {
		p.Warnf("a cache has not started: %s", fault.Message(err))
	}
}

// retireCaches frees the ports of a replaced manager's caches, which it forwards from now on.
func (r *rejoining) retireCaches() error {
	if !r.isStillManager() {
		return nil
	}
	return caches.Retire(r.Ctx, forwardedCaches(r.Server))
}
