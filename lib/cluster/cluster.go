// Package cluster has the rules by which a manager admits its nodes, answers them and
// refuses them, and the messages between them.
//
// Manager answers the nodes. It has a file for each of its jobs:
//
//	admit.go, certificate.go  who may join, and with which certificate
//	readmit.go                where in the queue a joining server starts
//	poll.go, view.go          what a node gets: records of the log, orders, its profile
//	place.go                  what a former manager runs when it is a node again
//	diverged.go, successor.go nodes and managers whose logs differ after a restore
//	roll.go                   rolling entries: some nodes at a time
//	reload.go, jobs.go        which server may reload its web server, or run the jobs of sites
//	sweep.go                  unreachable nodes, and those that get another address
//	message.go, signed.go     the messages, and the signatures of those that a node acts on
//	bounds.go                 limits of what nodes send
//
// Package api transports the messages, and package state stores what the manager knows:
// Manager uses it through the interface Store.
//
// iwx-api reads the messages of strangers, so neither side trusts it. The manager signs the answers
// that a node acts on (Signed), and the node verifies them (Verified). A node signs the requests
// that get a certificate or end its membership (Prove). api/captured_test.go plays an iwx-api that
// an attacker controls; a new field or answer that a node acts on needs a case there.
//
// A node sends its host.Facts with a report when they change. The manager keeps the address that a
// node connects from beside the registered one, and package nodestatus reports nodes for which the
// two differ. After iwx-node edit has changed the address, the shares are exported to both until
// Node.Moved.
package cluster

import (
	"net/netip"
	"strings"
	"time"

	"iwx/lib/converge"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// Role is the role of a server in its cluster.
type Role string

// The roles.
const (
	RoleManager Role = "manager"
	RoleNode    Role = "node"
)

// Identity describes this server's place in its cluster. Setup writes it.
type Identity struct {
	Role        Role
	ClusterID   string // 16 hexadecimal digits, never changes
	ClusterName string
	NodeID      string           // this server's ID, which it keeps in every role
	Name        string           // this server's name in the cluster
	MachineID   string           // as it was at setup
	Manager     netip.AddrPort   // of the API: quorum IP and port
	Others      []netip.AddrPort // further addresses of the API while the quorum IP moves
	Address     netip.Addr       // this server's own address, not the quorum IP
	LogKey      []byte           // Ed25519 public key that signs the log's head
	Start       uint64           // the first entry queued for it
	Recovery    string           // with RoleManager: age recipient of backups
	SetupAt     time.Time
}

// ManagerAddresses returns every address of the API, the quorum IP first.
func (id *Identity) ManagerAddresses() []netip.AddrPort {
	return append([]netip.AddrPort{id.Manager}, id.Others...)
}

// Moving reports whether the cluster is moving to another quorum IP.
func (id *Identity) Moving() bool { return len(id.Others) > 0 }

// Paths of the manager's API. The part after /v1/ is the verb.
const (
	PathCA      = "/v1/ca"
	PathJoin    = "/v1/join"
	PathHello   = "/v1/hello"
	PathPoll    = "/v1/poll"
	PathReport  = "/v1/report"
	PathRenew   = "/v1/renew"
	PathTail    = "/v1/tail"
	PathLeave   = "/v1/leave"
	PathFence   = "/v1/fence"
	PathPulse   = "/v1/pulse"
	PathTraffic = "/v1/traffic"
	PathReload  = "/v1/reload"
	PathBackup  = "/v1/backup/"      // and the name of the file
	PathSite    = "/v1/certificate/" // and the digest of a site's certificate
	PathSecrets = "/v1/secrets/"     // and a result of SecretsName or ContentsName
	PathMail    = "/v1/mail"
	PathGuard   = "/v1/mail/guard"
	PathMirror  = "/v1/mirror"
	PathFeed    = "/v1/feed"
	PathSwitch  = "/v1/switch"
	PathChannel = "/v1/channel"
)

// CheckName fails unless the name is a host name in lower case, as nodes and clusters have.
func CheckName(name string) error {
	if !host.IsName(name) || strings.ToLower(name) != name {
		return fault.New(fault.Usage, "name %.80q is not a valid host name: use lower-case letters, digits and hyphens, up to 63 characters per label (RFC 1123)", name)
	}
	return nil
}

// Membership says whether a node is still in the cluster.
type Membership string

// The memberships.
const (
	Member  Membership = "member"
	Leaving Membership = "leaving" // the manager has ordered it to leave, and it has not left yet
	Left    Membership = "left"    // its own reset removed it
	Deleted Membership = "deleted" // the manager removed it

	// Managing is the manager's, and that of a manager that was replaced and has not rejoined yet.
	Managing Membership = "manager"
)

// InCluster reports whether the manager still serves the node: it is a member, or leaving.
func (m Membership) InCluster() bool { return m == Member || m == Leaving }

// Node holds the manager's data about a node.
type Node struct {
	ID          string
	Name        string
	Membership  Membership
	Address     netip.Addr
	MachineID   string
	Facts       host.Facts
	Certificate Certificate // the last one signed
	Rekey       string      // the key that it has to replace (pki.PinOf), "" for none
	Start       uint64      // the first entry queued for it; before that it replays the baseline
	Rejoined    uint64      // the end of the log when it last joined again, or 0
	JoinedAt    time.Time
	EndedAt     time.Time // when it left or was deleted; with Leaving, when it was ordered to
	EndedBy     string

	LastSeen       time.Time  // the last request; zero: never
	SilentSince    time.Time  // not zero: unreachable since then
	ReachableSince time.Time  // reachable since then; zero: not connected yet
	SourceAddr     netip.Addr // the source address of its last poll; not valid: unknown
	FormerAddr     netip.Addr // the address before the last change: the shares stay exported to it for a while
	Fetched        uint64     // the last record that it received, by its polls; its status may be older, or newer
	FactsAt        time.Time  // when it sent Facts; zero: when it joined
	Refused        string     // why another server using its certificate was refused, and when; "" for none
	Status         Status     // its last report
	Protocol       int        // as in Registration

	Tail            Tail      // records that it has and this manager does not
	MaybeLostFrom   uint64    // not 0: it may have records from this one on that this manager lost
	WentBack        *WentBack // not nil: it was restored to an older state
	Baseline        *Progress // not nil: it is new, and replays the baseline
	Fetch           *Fetch    // not nil: it has not received all queued entries
	BetweenRuns     bool      // it is silent because it runs iwx-queued --once, and its next run is not overdue
	AddressMismatch bool      // it connects from another address than Address, and needs attention

	Paused   bool // this and the following are its Orders
	Retry    uint64
	RetrySeq uint64
	StopSeq  uint64
	StopBy   string
}

// Fetch describes the part of the log that a node has not received.
type Fetch struct {
	Seq   uint64        // the first entry
	Since time.Time     // when the entry was queued, or when the node was first able to fetch it
	For   time.Duration // the time since Since
}

// After fetchSoon, a node that has not fetched an entry is in the state "fetching". After
// fetchLate it needs attention: 8 MiB over 1 Mbit/s take a minute and a half.
const (
	fetchSoon = 5 * time.Second
	fetchLate = 2 * time.Minute
)

// Late reports whether the fetch takes so long that the node needs attention.
func (f *Fetch) Late() bool { return f != nil && f.For >= fetchLate }

// Diverged reports whether the node has records beyond this manager's log.
func (n *Node) Diverged() bool {
	return n.Status.State == TroubleDiverged || n.Status.State == TroubleRewound
}

// NotConnected reports whether the node has not connected since the manager was
// restored: its state is that of the backup.
func (n *Node) NotConnected() bool { return n.MaybeLostFrom > 0 && !n.Diverged() }

// OwesRecords reports whether the node may have records that this manager lost and has not received. It also waits for
// the node's report at that position, which says which of those entries the node has done.
func (n *Node) OwesRecords() bool {
	if n.Tail.Accepted || n.MaybeLostFrom == 0 && n.Tail.Head == 0 {
		return false
	}
	return !n.Tail.Complete() || n.Status.Head < n.Tail.Head
}

// HasUnrecovered reports whether the node is known to have records that this manager waits for: those from
// MaybeLostFrom to Tail.Head.
func (n *Node) HasUnrecovered() bool {
	return n.MaybeLostFrom > 0 && n.Tail.Head >= n.MaybeLostFrom && !n.Tail.Accepted
}

// MayHoldLostRecords reports whether the node has sent records that this manager lost, or is unreachable and may
// have some. iwx-queue accept gives those records up.
func (n *Node) MayHoldLostRecords() bool {
	if n.Diverged() && n.Tail.First > 0 && !n.Tail.Accepted {
		return true
	}
	return n.NotConnected() || n.HasUnrecovered() || n.MaybeLostFrom > 0 && n.QueueState() == StateUnreachable
}

// WentBack reports that a node had replayed the log up to entry From, and later only up to
// To. Its server, or its state, was restored to an older one, and it runs the entries after
// To again.
type WentBack struct {
	From uint64 `json:"from"`
	To   uint64 `json:"to"`
	At   int64  `json:"at"` // when this was found, unix milliseconds
}

// wentBackFor is how long a node is still reported after it has caught up.
const wentBackFor = 24 * time.Hour

// ReportBack returns WentBack if it still has to be reported: until the node
// has caught up, and for a day.
func (n *Node) ReportBack(now time.Time) *WentBack {
	if n.WentBack == nil || n.Status.Done >= n.WentBack.From && wait.Since(TimeFromMillis(n.WentBack.At), now) > wentBackFor {
		return nil
	}
	return n.WentBack
}

// Progress counts entries.
type Progress struct{ Done, Total int }

// The states of a node's queue. The troubles of Orders are states too.
const (
	StateUnreachable  = "unreachable" // it does not poll
	StateCurrent      = "current"
	StateReplaying    = "replaying"
	StateHalted       = "halted"
	StateUnknown      = "unknown outcome"
	StatePaused       = "paused"
	StateNeedsUpgrade = "needs upgrade" // it cannot read the next record
	StateLeaving      = "leaving"       // the manager has deleted it, and it is leaving
	StateFetching     = "fetching"      // it has been receiving an entry for a while
	StateWaiting      = "waiting"       // it waits for its turn at a rolling entry
)

// reportedStates lists the states that nodes report. The manager finds out the others.
var reportedStates = []string{
	"", StateCurrent, StateReplaying, StateHalted, StateUnknown, StatePaused, StateNeedsUpgrade, StateLeaving,
	TroubleDiverged, TroubleRewound, TroubleResync,
}

// QueueState returns the state of the node's queue.
func (n *Node) QueueState() string {
	switch {
	case !n.Membership.InCluster():
		return string(n.Membership)
	case n.LastSeen.IsZero(), !n.SilentSince.IsZero():
		return StateUnreachable
	case n.Membership == Leaving:
		return StateLeaving
	case n.Status.State == "":
		return StateUnreachable
	case n.Fetch != nil && n.Status.Quiet() && n.Fetch.For >= fetchSoon:
		return StateFetching
	case n.Status.State == StateReplaying && n.Status.WaitsAt != 0:
		return StateWaiting
	}
	return n.Status.State
}

// Settled reports whether the node has replayed the entry, or passed over it.
func (n *Node) Settled(seq uint64) bool { return n.Status.Done >= seq }

// Halted reports whether the node halts at an entry that can be tried again. A node that
// cannot use its journal has made no attempt.
func (n *Node) Halted() bool { return n.Status.Blocked != nil && n.Status.Blocked.Attempts > 0 }

// Profile returns the status of the node's profile, as it last reported it.
func (n *Node) Profile() converge.Status {
	if n.Status.Profile == nil {
		return converge.Status{}
	}
	return *n.Status.Profile
}

// Token is an invitation to join, as the manager stores it.
type Token struct {
	ID        string
	Name      string // of the new node
	Hash      []byte // of the secret, which is not stored
	Address   netip.Addr
	From      From
	Rejoin    string // the id of the member that joins again
	Standby   bool   // the node becomes the standby
	CreatedAt time.Time
	ExpiresAt time.Time
	RevokedAt time.Time
	UsedAt    time.Time
	UsedBy    string // the address that used it
	KeyHash   []byte // SHA-256 of the public key that used it
	NodeID    string // the node that joined with it
	Answer    []byte // the JoinAnswer, in case the node has lost it and asks again
}

// From is the place in the log where a new node starts.
type From string

// Where a node can start.
const (
	FromNow       From = "now"       // the baseline, then the entries queued from now on
	FromBeginning From = "beginning" // all entries that are still in the log
	FromMember    From = "member"    // all that are for the member whose place it takes, see Token.Rejoin
)

// The states of a token.
const (
	TokenOpen    = "open"
	TokenUsed    = "used"
	TokenRevoked = "revoked"
	TokenExpired = "expired"
)

// State returns the token's state.
func (t *Token) State(now time.Time) string {
	switch {
	case !t.UsedAt.IsZero():
		return TokenUsed
	case !t.RevokedAt.IsZero():
		return TokenRevoked
	case wait.Since(t.CreatedAt, now) > t.ExpiresAt.Sub(t.CreatedAt): // also if the clock was ahead when it was made
		return TokenExpired
	}
	return TokenOpen
}

// Registration is the part of a Node that the manager's daemon keeps in memory.
type Registration struct {
	ID            string
	Name          string
	Membership    Membership
	Address       netip.Addr
	SourceAddr    netip.Addr // the source address of a recent poll; not valid: unknown
	FormerAddr    netip.Addr // the shares are also exported to this address; not valid: none
	Start         uint64
	Rejoined      uint64
	EndedAt       time.Time
	EndedBy       string
	LastSeen      time.Time
	Tail          Tail
	MaybeLostFrom uint64
	WentBack      *WentBack
	Orders        Orders // without those that follow from the log

	Certificate  Certificate // the last one signed
	FormerSerial string      // of the one before, "" once the node uses the last one
	LastExpiry   time.Time   // the latest of all that were signed for the node

	Protocol int           // see the constant Protocol
	Network  *host.Network // from its facts; nil in those that an earlier version has stored
}
