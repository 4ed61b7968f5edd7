package balancer

import (
	"context"
	"fmt"

	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/sys/atomicfile"
)

// Stopped keeps HAProxy in step with the manager's relay while balancing is stopped. HAProxy still passes all visitors to
// the manager then, but no iwx-lb daemon tells it when a relay appears or goes, as after a change of lb.client_address.
type Stopped struct {
	Server    *local.Server
	Cluster   func() *desired.Cluster
	Switching func() bool

	followed string // describes the relay for which HAProxy was last updated
}

// Follow updates HAProxy if the relay has changed since the last call.
func (s *Stopped) Follow(ctx context.Context) error {
	c := s.Cluster()
	if c == nil || !c.Balancing.Stopped || c.Balancing.Engine != "haproxy" || s.Switching() {
		s.followed = ""
		return nil
	}
	present := fmt.Sprint(c.Relayed(lb.ManagerID))
	if present == s.followed || s.Server.Balancer().Runs() || !atomicfile.Exists(s.Server.HAProxyRun) {
		return nil
	}
	b := &client.Balancing{Server: s.Server.Latest()}
	if err := b.Refresh(ctx); err != nil || !b.Setup.Stopped {
		return err
	}
	if _, err := Converge(ctx, b, true); err != nil {
		return err
	}
	s.followed = present
	return nil
}
