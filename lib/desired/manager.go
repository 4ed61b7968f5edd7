package desired

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/sys/lists"
)

// KindManager is the kind of the item with the addresses of the manager.
const KindManager = "manager"

// managerSpec lists the addresses of the manager's API, the quorum IP first. There are several
// while that moves.
type managerSpec struct {
	Addresses []netip.AddrPort `json:"addresses"`
}

// NodesWithOldProfile returns the names of the nodes that have not applied their present profile. They may not
// know the manager's new address yet.
func (c *Cluster) NodesWithOldProfile(nodes []cluster.Node) ([]string, error) {
	documents, err := c.Documents()
	if err != nil {
		return nil, err
	}
	var names []string
	for i := range nodes {
		n := &nodes[i]
		p := n.Status.Profile
		if p == nil || !p.Current() || p.Desired != documents[n.ID].Version() {
			names = append(names, n.Name)
		}
	}
	return names, nil
}

// managerApplier is the applier of KindManager.
type managerApplier struct {
	server *local.Server
	now    func() time.Time
}

// spec returns the addresses in an item.
func (a *managerApplier) spec(item converge.Item) (list []netip.AddrPort, err error) {
	var spec managerSpec
	if err := json.Unmarshal(item.Spec, &spec); err != nil {
		return nil, err
	}
	if len(spec.Addresses) == 0 {
		return nil, fmt.Errorf("%s contains no address", item)
	}
	return spec.Addresses, nil
}

// Check implements converge.Applier.
func (a *managerApplier) Check(ctx context.Context, item converge.Item) (change string, err error) {
	list, err := a.spec(item)
	if err != nil {
		return "", err
	}
	identity, err := a.server.Store.Identity(ctx)
	if err != nil || slices.Equal(identity.ManagerAddresses(), list) {
		return "", err
	}
	return "look for the manager at " + lists.Join(list, ", then at ", netip.AddrPort.String), nil
}

// Apply implements converge.Applier. It saves a new address only if the manager answers there: with
// a wrong one, the node would not receive a correction.
func (a *managerApplier) Apply(ctx context.Context, item converge.Item) error {
	list, err := a.spec(item)
	if err != nil {
		return err
	}
	identity, err := a.server.Store.Identity(ctx)
	if err != nil {
		return err
	}
	if list[0] != identity.Manager {
		if err := CheckManager(ctx, a.server, list[0], a.now); err != nil {
			return err
		}
	}
	if err := a.server.Store.SetManager(ctx, list[0], list[1:]...); err != nil {
		return err
	}
	a.server.Poke()
	return nil
}

// Remove implements converge.Applier. It keeps the addresses: a node that leaves has to notify the
// manager.
func (a *managerApplier) Remove(context.Context, converge.Item) error { return nil }

// CheckManager connects to the manager at one address, and fails unless that accepts this node.
func CheckManager(ctx context.Context, s *local.Server, addr netip.AddrPort, now func() time.Time) error {
	client, err := s.ManagerClient(ctx, nil, now)
	if err != nil {
		return err
	}
	defer client.Close()
	client.SetManagers([]netip.AddrPort{addr})
	_, err = client.Hello(ctx)
	return err
}

// FetchCertificate fetches a site's certificate and its key from the manager; nil if no site has it
// any more.
func FetchCertificate(ctx context.Context, s *local.Server, now func() time.Time, digest string) ([]byte, error) {
	client, err := s.ManagerClient(ctx, nil, now)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return client.Certificate(ctx, digest)
}
