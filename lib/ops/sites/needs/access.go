package needs

import (
	"fmt"

	"iwx/lib/cluster"
	"iwx/lib/site"
	"iwx/lib/sys/human"
)

// withoutAccess returns a warning if some nodes are too old to forward localhost.
func (need *needs) withoutAccess(nodes []cluster.Node) (warnings []string) {
	var old []string
	for i := range nodes {
		if status := &nodes[i].Status; status.Version != "" && status.SiteFormat < site.FormatUnits {
			old = append(old, nodes[i].Name)
		}
	}
	if need.localhost != "" && old != nil {
		warnings = append(warnings, fmt.Sprintf("%s cannot use localhost as its database host on %s: upgrade iwx there, then run iwx-site sync NODE", need.localhost, human.JoinAtMost(old, 5)))
	}
	return warnings
}
