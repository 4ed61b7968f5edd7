package desired

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/local"
)

// Profiles builds the profiles of all servers in the manager's daemon, and remembers the data they were built from.
type Profiles struct {
	Lifetime context.Context // of the daemon
	Server   *local.Server
	Rules    *cluster.Manager
	Keeper   *converge.Keeper // applies the manager's own profile

	last     atomic.Pointer[Cluster]
	withheld atomic.Pointer[func(converge.Item) bool]
}

// load reads everything that the profiles are made from, with the present settings.
func (p *Profiles) load(id *cluster.Identity, members []cluster.Registration) (*Cluster, error) {
	server := p.Server.Latest()
	server.Identity = id
	return LoadFor(p.Lifetime, server, members)
}

// OfNodes returns the profiles of the nodes. It implements cluster.Manager's Profiles.
func (p *Profiles) OfNodes(id *cluster.Identity, members []cluster.Registration) (map[string]converge.Document, error) {
	c, err := p.load(id, members)
	if err != nil {
		p.last.Store(nil)
		return nil, err
	}
	p.last.Store(c)
	return c.Documents()
}

// Last returns the data behind the latest profiles, or nil if it could not be read.
func (p *Profiles) Last() *Cluster { return p.last.Load() }

// LastOrLoad is like Last, but tries again after a failure.
func (p *Profiles) LastOrLoad() (*Cluster, error) {
	if c := p.last.Load(); c != nil {
		return c, nil
	}
	return p.load(p.Rules.CurrentIdentity(), p.Rules.Members())
}

// Withhold selects the items that UpdateOwn leaves out from now on, for a switchover. nil selects none.
func (p *Profiles) Withhold(which func(converge.Item) bool) { p.withheld.Store(&which) }

// UpdateOwn builds the manager's own profile, and passes it to the keeper.
func (p *Profiles) UpdateOwn(context.Context) error {
	c, err := p.LastOrLoad()
	if err != nil {
		return err
	}
	doc, err := c.Manager()
	if err != nil {
		return err
	}
	if withheld := p.withheld.Load(); withheld != nil && *withheld != nil {
		doc.Items = slices.DeleteFunc(doc.Items, *withheld)
	}
	rev := doc.Revision()
	p.Keeper.Receive(&rev)
	return nil
}

// FinishMove ends a move of the quorum IP once every node's profile has the address in id.
func (p *Profiles) FinishMove(ctx context.Context, id *cluster.Identity, log *slog.Logger) error {
	nodes, err := p.Server.Store.StatusesWithLeaving(ctx)
	if err != nil {
		return err
	}
	c, err := p.LastOrLoad()
	if err != nil {
		return err
	}
	missing, err := c.NodesWithOldProfile(nodes)
	if err != nil || len(missing) > 0 {
		return err
	}
	log.Info("all nodes have received the new quorum IP", "address", id.Manager)
	return p.Server.Store.EndMove(ctx, id.Manager)
}
