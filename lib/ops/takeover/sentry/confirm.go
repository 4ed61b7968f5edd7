package sentry

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"

	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/standby"
	"iwx/lib/local"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/host"
)

// Confirmer tells a manager that has booted that this standby has not replaced it.
type Confirmer struct {
	Server *local.Server
	Creds  *pki.Credentials
}

// Serve answers until ctx ends. It fails if it cannot listen.
func (c Confirmer) Serve(ctx context.Context) error {
	id := c.Server.Identity
	own := cmp.Or(id.Address, host.StableSourceTo(id.Manager.Addr())) // A node only stores its address with --root.
	if !own.IsValid() {
		return fmt.Errorf("there is no route to %s", id.Manager.Addr())
	}
	l, err := net.Listen("tcp", netip.AddrPortFrom(own, id.Manager.Port()).String())
	if err != nil {
		return err
	}
	standby.ServeConfirmations(ctx, l, c.Creds, c.isTakingOver)
	return nil
}

// isTakingOver reports whether a promotion may be running. That holds the lock of setup.Host from its start, long before
// it stops this daemon.
func (c Confirmer) isTakingOver() bool {
	isLocked, err := flock.IsLocked(c.Server.Lib)
	return isLocked || err != nil
}
