package desired

import (
	"iwx/lib/cluster"
)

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
