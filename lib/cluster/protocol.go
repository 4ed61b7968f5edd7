package cluster

import "iwx/lib/sys/suite"

// A node says in each poll, and when it joins, which protocol its version of iwx speaks. The manager stores that number
// in Registration.Protocol, and goes by nothing else to decide what a node understands. Compare it with the protocol that
// has introduced a feature. A comparison with Protocol would take the feature from nodes as soon as that is raised.
const (
	ProtocolRelay     = 5 // of 0.2.3587: the relay, shared users, tracked secrets and the nodes' boards
	ProtocolRevisions = 6 // pushes without content, as queue.Revision
	ProtocolFirewalls = 6 // a relay that probes from another server's address, and follows ufw
	ProtocolWALMode   = 6 // nodes pass the requests for a site with site.Account.ManagerOnly to the manager

	ProtocolOldest = ProtocolRelay     // the manager refuses nodes with an earlier one
	Protocol       = ProtocolRevisions // of this version
)

// IsTooOld reports whether the node had a version that this manager refuses when it was last heard from. The states of the
// first releases have no protocols, so only the version shows it there.
func (n *Node) IsTooOld() bool {
	return n.Protocol > 0 && n.Protocol < ProtocolOldest || suite.IsTooOld(n.Status.Version)
}

// checkProtocol refuses the poll of a node that is too old. It would misread its profile and its entries.
func (r *PollRequest) checkProtocol() error {
	if r.Protocol >= ProtocolOldest {
		return nil
	}
	return Refuse(RefusedVersion, "upgrade iwx on this node; see iwx-upgrade(7)",
		"this node runs iwx %s, but the manager works only with %s and later", r.Version, suite.Oldest)
}
