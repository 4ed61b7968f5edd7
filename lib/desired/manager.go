package desired

import (
	"net/netip"

	"iwx/lib/cluster"
)

// KindManager is the kind of the item with the addresses of the manager.
const KindManager = "manager"

// ManagerSpec lists the addresses of the manager's API, the quorum IP first. There are several
// while that moves.
type ManagerSpec struct {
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
