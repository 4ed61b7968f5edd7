package cluster

import "net/netip"

// KindManager is the kind of the profile item that tells a node about its manager.
const KindManager = "manager"

// ManagerSpec is the content of that item. Nodes ignore fields that they do not know.
type ManagerSpec struct {
	Addresses []netip.AddrPort `json:"addresses"`      // of the API, the quorum IP first; several while that moves
	Name      string           `json:"name,omitempty"` // of the server that is the manager now
}
