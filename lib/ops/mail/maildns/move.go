package maildns

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"iwx/lib/desired"
	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
)

// Moves is the manager's duty that follows the domains whose mail is moving away; see mail.Directory.IsLeaving.
type Moves struct {
	Server    *local.Server
	Log       *slog.Logger
	Cluster   func() *desired.Cluster // nil while unknown
	Switching func() bool
}

// Finish stops the delivery here for each leaving domain whose public MX record no longer leads to the cluster.
func (m *Moves) Finish(ctx context.Context) error {
	cluster, store := m.Cluster(), m.Server.Store
	if cluster == nil {
		return nil
	}
	domains, err := store.LeavingMailDomains(ctx)
	if err != nil {
		return err
	}
	var failed error
	for _, domain := range domains {
		here, err := MXLeadsHere(ctx, m.Server, domain, cluster.ZoneValues(""))
		if err != nil {
			failed = errors.Join(failed, fault.Wrap(err, "%s", domain))
			continue
		}
		if here || m.Switching() || store.MayAppend(ctx) != nil {
			continue
		}
		if err := store.FinishMailMove(ctx, domain); err != nil {
			return err
		}
		m.Log.Info("the MX record leads elsewhere now, so mail is no longer delivered here", "domain", domain)
		m.Server.Poke()
	}
	return failed
}

// MXLeadsHere reports whether other servers would bring a domain's mail to the cluster first. It fails if the name
// servers give no clear answer.
func MXLeadsHere(ctx context.Context, server *local.Server, domain string, cluster *dns.Defaults) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	r := NewResolver(server)
	hosts, err := PreferredMX(ctx, r, domain)
	if err != nil {
		return false, err
	}
	return AnyIsCluster(ctx, r, hosts, cluster)
}

// LookUpHost reports whether a mail server's name has an address, and whether that is the cluster's. It fails if a name
// server does, or is slow.
func LookUpHost(ctx context.Context, server *local.Server, host string, cluster *dns.Defaults) (exists, own bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	addrs, err := Addresses(ctx, NewResolver(server), host)
	return len(addrs) > 0, HasOwnAddress(addrs, cluster), err
}
