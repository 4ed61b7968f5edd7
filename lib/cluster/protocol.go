package cluster

// A node says in each poll, and when it joins, which protocol its version of iwx speaks. The manager stores that number
// in Registration.Protocol, and goes by nothing else to decide what a node understands.
const (
	ProtocolOldest = 4 // of 0.2.3387, which sends no number
	ProtocolRelay  = 5 // a relay gives services their clients' addresses; see package relay

	Protocol = ProtocolRelay // of this version
)

// protocolOf returns the protocol of a node that has sent this number, or none.
func protocolOf(sent int) int { return max(sent, ProtocolOldest) }

// HasRelay reports whether the node's version of iwx has the relay for client addresses.
func (n *Registration) HasRelay() bool { return n.Protocol >= ProtocolRelay }

// IsBehindProtocol reports whether the node speaks the protocol before this version's. Such a node can neither pin the
// certificate of a proxy target nor hide processes.
func (n *Registration) IsBehindProtocol() bool { return n.Protocol < Protocol }

// The rest of this file is for ProtocolOldest. Such a manager goes by flags instead of the number, and takes a node
// without them for one of version 0.1: it would remove mail from its profile, for example. A node can be upgraded before
// its manager, so it keeps sending them.

// PollFlags are the flags in a poll.
type PollFlags struct {
	// The signature of the answer covers these three. This version leaves the first two unset, since it follows neither order.
	SiteChecks bool `json:"looks,omitempty"`
	PathTests  bool `json:"trials,omitempty"`
	Rekeys     bool `json:"rekeys,omitempty"`

	OwnKey     bool `json:"own_key,omitempty"`
	Mail       bool `json:"mail,omitempty"`
	MailRelay  bool `json:"relay,omitempty"`
	SelfTests  bool `json:"self_tests,omitempty"`
	FetchesKey bool `json:"ceph_key,omitempty"`
	Stops      bool `json:"stops,omitempty"`
}

// OwnPollFlags returns the flags that this version sends in a poll.
func OwnPollFlags() PollFlags {
	return PollFlags{Rekeys: true, OwnKey: true, Mail: true, MailRelay: true, SelfTests: true, FetchesKey: true, Stops: true}
}

// StatusFlags are the flags in a node's status.
type StatusFlags struct {
	SiteFormat int  `json:"site_format,omitempty"`
	Stops      bool `json:"stops,omitempty"`
	Undoes     bool `json:"undoes,omitempty"`
	Channel    bool `json:"channel,omitempty"`
	Checks     bool `json:"checks,omitempty"`
}

// OwnStatusFlags returns the flags that this version sends in its status.
func OwnStatusFlags() StatusFlags {
	return StatusFlags{SiteFormat: 10, Stops: true, Undoes: true, Channel: true, Checks: true}
}
