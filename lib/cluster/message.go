package cluster

import (
	"errors"
	"fmt"
	"time"

	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/join"
	"iwx/lib/cluster/prereq"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/lb/health"
	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
	"iwx/lib/shareduser"
	"iwx/lib/site"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// The messages below are the bodies of the API, in JSON. Times are integers in unix
// milliseconds; hashes and bodies are base64. Fields are added and never changed, so that
// a manager and a node of neighbouring protocols understand each other.

// TimeFromMillis returns a time of a message, the zero time for 0.
func TimeFromMillis(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

// Status is the state of a node, which it sends with every report.
type Status struct {
	State   string   `json:"word"`
	Epoch   uint64   `json:"epoch"`
	Done    uint64   `json:"done"` // it has replayed or skipped every entry up to this one
	Head    uint64   `json:"head"` // it has received every entry up to this one
	Paused  bool     `json:"paused,omitempty"`
	Blocked *Blocked `json:"blocked,omitempty"`
	Running uint64   `json:"running,omitempty"` // the entry under way
	WaitsAt uint64   `json:"held,omitempty"`    // the entry at which it waits for its turn, see Orders.WaitAt

	RunningSince int64 `json:"running_since,omitempty"` // when its attempt began

	// RetrySeen is the last request to retry that the node has followed. While Orders.Retry
	// is higher, Blocked is about to change.
	RetrySeen uint64 `json:"retry_seen,omitempty"`

	// Beyond is the last entry of its own log that a diverged node has replayed. The manager
	// sets it.
	Beyond uint64 `json:"beyond,omitempty"`

	// CaughtUp describes the last time that the node was back after a long silence of the
	// manager. It is kept until the node's daemon ends.
	CaughtUp *CaughtUp `json:"caught_up,omitempty"`

	Version string `json:"version,omitempty"`
	Mode    string `json:"mode,omitempty"` // how commands are contained, see package attempt

	Profile *converge.Status       `json:"profile,omitempty"`
	Mounts  []converge.MountHealth `json:"mounts,omitempty"`  // of the shared storage
	Leaving *LeaveProgress         `json:"leaving,omitempty"` // nil unless it is leaving
	Sites   *site.Report           `json:"sites,omitempty"`

	MountsEpoch uint64 `json:"mounts_epoch,omitempty"` // the manager's epoch when Mounts was checked

	Mirror *MirrorStatus `json:"mirror,omitempty"` // nil unless it is the standby

	Failover *failover.Report `json:"failover,omitempty"`
	Reboot   *RebootStatus    `json:"reboot,omitempty"`

	// Conditions has the node's board. Whatever only has to be shown or announced belongs there, not in a field of its own.
	Conditions condition.List `json:"conditions,omitempty"`

	Users int `json:"users,omitempty"` // how many follow the manager there

	Skips Skips `json:"skips,omitzero"`

	Cache site.CacheCounts `json:"cache,omitzero"` // since its page cache started

	Once bool `json:"once,omitempty"` // from iwx-queued --once: the node has no channel, and is silent until its next run
}

// DropEntriesFrom removes the entries from number first on from the status, since they belong to another log; 0 means
// none. It lowers Done, and keeps the highest former value in Beyond.
func (s *Status) DropEntriesFrom(first uint64) {
	if first == 0 {
		return
	}
	if s.Done >= first {
		s.Beyond, s.Done = max(s.Beyond, s.Done), first-1
	}
	if s.Blocked != nil && s.Blocked.Seq >= first {
		s.Blocked = nil
	}
}

// RebootStatus is what iwx-node reboot and iwx-node upgrade need to know about a node.
type RebootStatus struct {
	Boot      string `json:"boot"` // changes at every boot
	Needed    bool   `json:"needed,omitempty"`
	Promoting bool   `json:"promoting,omitempty"`
	Failed    string `json:"failed,omitempty"` // why this standby has not taken over, one line

	Replaced string `json:"replaced,omitempty"` // its services that run replaced code, one line
	Stopping bool   `json:"stopping,omitempty"` // it is shutting down
}

// MirrorStatus describes the standby's mirror of the shares.
type MirrorStatus struct {
	LastFullCopy int64  `json:"whole"`                // up to when it has every known change; 0 before the first copy
	Since        int64  `json:"since"`                // since when this node has made the mirror, or tried to
	Interval     int64  `json:"interval_ms"`          // from the beginning of a run to that of the next
	Error        string `json:"error,omitempty"`      // of the last run, one line
	Received     int64  `json:"received,omitempty"`   // bytes, while the first copy runs
	Missed       string `json:"missed,omitempty"`     // what only a scan has found, one line
	Continuous   bool   `json:"continuous,omitempty"` // it copies changes as they happen

	Replica *ReplicaStatus `json:"replica,omitempty"` // nil unless the databases of the sites are on the manager

	Lacks []Lack `json:"lacks,omitempty"`
}

// ReplicaStatus describes the standby's replica of the manager's MariaDB. The zero value is one whose first copy goes on.
type ReplicaStatus struct {
	Current int64  `json:"current"`         // when it last had everything; 0: never
	Error   string `json:"error,omitempty"` // why it cannot take over, one line
	Hint    string `json:"hint,omitempty"`
	Remark  string `json:"remark,omitempty"` // about a replica that can take over
	Urgent  bool   `json:"urgent,omitempty"` // the remark calls for an alert
}

// IsOld reports whether the last complete run of the mirror, or its start if there was none, is too long ago.
func (m *MirrorStatus) IsOld(now time.Time) bool {
	return MirrorIsOld(wait.Since(time.UnixMilli(max(m.LastFullCopy, m.Since)), now), time.Duration(m.Interval)*time.Millisecond)
}

// LeaveProgress is the progress of a node that the manager has ordered to leave.
type LeaveProgress struct {
	Waits  string `json:"waits"`            // what it waits for, in a sentence
	Failed bool   `json:"failed,omitempty"` // Waits is an error, and the node tries again
}

// CaughtUp describes how a node caught up after a silence of the manager.
type CaughtUp struct {
	Entries uint64 `json:"entries"`    // records of the log
	Silence int64  `json:"silence_ms"` // since the manager last answered
	At      int64  `json:"at"`         // when it was current again
}

// Quiet reports whether the queue goes on by itself.
func (s *Status) Quiet() bool { return s.State == StateCurrent || s.State == StateReplaying }

// Blocked is the entry at which a node halts.
type Blocked struct {
	Epoch        uint64 `json:"epoch"`
	Seq          uint64 `json:"seq"`
	Attempts     int    `json:"attempts"`
	Code         int    `json:"code"`
	Error        string `json:"error"` // why, in one line
	WillNotHeal  bool   `json:"will_not_heal,omitempty"`
	FirstFailure int64  `json:"first_failure"`
	RetryAt      int64  `json:"retry_at,omitempty"` // 0: no retry by itself
	Hung         *Hung  `json:"hung,omitempty"`     // the attempt is still running
}

// Hung describes an attempt with processes that should have ended and cannot be killed.
// Blocked.Error lists them.
type Hung struct {
	Since    int64 `json:"since"`               // when it timed out, or when it ended
	TimedOut bool  `json:"timed_out,omitempty"` // it timed out; else it ended and left the processes
}

// Reason returns why the node halts, and for a hung attempt also for how long:
// "over its time for 23s; pid 7 touch cannot be killed, state D".
func (b *Blocked) Reason(now time.Time) string {
	if b.Hung == nil {
		return b.Error
	}
	past := wait.Ago(TimeFromMillis(b.Hung.Since), now).Round(time.Second)
	if b.Hung.TimedOut {
		return fmt.Sprintf("past its time limit for %s; %s", past, b.Error)
	}
	return fmt.Sprintf("ended %s ago; %s", past, b.Error)
}

// Output is the output of a command.
type Output = attempt.Output

// The outcomes of an attempt, as they are stored and shown.
const (
	OutcomeDone    = "done"
	OutcomeFailed  = "failed"
	OutcomeTimeout = "timed out"
	OutcomeUnknown = "unknown"
	OutcomeStopped = "stopped" // by an operator, see Orders.StopSeq
)

// Attempt is one try of one entry on one node. Ended is zero while it runs.
type Attempt struct {
	Epoch    uint64 `json:"epoch"`
	Seq      uint64 `json:"seq"`
	Attempt  int    `json:"attempt"` // from 1; below 0: at an entry that was given up
	Started  int64  `json:"started"`
	Ended    int64  `json:"ended,omitempty"`
	Duration int64  `json:"duration_us,omitempty"` // microseconds, monotonic
	Limit    int64  `json:"limit_ms,omitempty"`    // with OutcomeTimeout: the time it had
	Outcome  string `json:"outcome,omitempty"`
	Code     int    `json:"code,omitempty"`
	Signal   string `json:"signal,omitempty"`
	Error    string `json:"error,omitempty"` // why it could not be run, or who stopped it, from the shim
	Note     string `json:"note,omitempty"`  // "ended 1 process that was left: pid 7 sleep"
	Stdout   Output `json:"stdout"`
	Stderr   Output `json:"stderr"`
}

// OutputSize returns the size of the stored output, in bytes.
func (a *Attempt) OutputSize() int {
	return len(a.Stdout.Head) + len(a.Stdout.Tail) + len(a.Stderr.Head) + len(a.Stderr.Tail)
}

// PollRequest asks for the records after Position. The manager answers when there are some,
// when the orders or the profile are not those in the request, or after Wait.
type PollRequest struct {
	Instance string   `json:"instance"` // random, one for each run of the daemon
	Version  string   `json:"version"`
	Protocol int      `json:"protocol,omitempty"` // see the constant Protocol
	Position Position `json:"position"`           // of the last received record
	Sig      []byte   `json:"sig,omitempty"`      // the manager's signature of Position
	Orders   Orders   `json:"orders"`             // as last received
	Profile  string   `json:"profile,omitempty"`  // the version last received, or converge.None
	Jobs     bool     `json:"jobs,omitempty"`     // the node can run the jobs of sites now
	Nonce    string   `json:"nonce,omitempty"`    // the manager signs its answer for this request, see Signed
	Wait     int64    `json:"wait_ms"`

	// These mean nothing, but the signature of the answer covers them, and nodes of 0.2.3587 set Rekeys.
	SiteChecks bool `json:"looks,omitempty"`
	PathTests  bool `json:"trials,omitempty"`
	Rekeys     bool `json:"rekeys,omitempty"`
}

// Position is queue.Position on the wire.
type Position struct {
	Epoch uint64 `json:"epoch"`
	Seq   uint64 `json:"seq"`
	Hash  []byte `json:"hash"`
}

// WirePosition returns p as in a message.
func WirePosition(p queue.Position) Position {
	return Position{Epoch: p.Epoch, Seq: p.Seq, Hash: p.Hash[:]}
}

// Queue returns the position as in the log. A hash of the wrong length becomes a hash
// that matches nothing.
func (p Position) Queue() queue.Position {
	q := queue.Position{Epoch: p.Epoch, Seq: p.Seq}
	if len(p.Hash) == len(q.Hash) {
		copy(q.Hash[:], p.Hash)
	}
	return q
}

// Orders are the manager's orders to one node. They stand until they change.
type Orders struct {
	Paused   bool   `json:"paused,omitempty"`
	Retry    uint64 `json:"retry,omitempty"` // counts requests to retry
	RetrySeq uint64 `json:"retry_seq,omitempty"`
	StopSeq  uint64 `json:"stop,omitempty"`    // end this entry if it runs, and do not try it again
	StopBy   string `json:"stop_by,omitempty"` // who ordered that
	Rekey    string `json:"rekey,omitempty"`   // replace this key (pki.PinOf), if the node still has it
	WaitAt   uint64 `json:"hold,omitempty"`    // do not begin this entry yet, nor those after it
	Tail     uint64 `json:"tail,omitempty"`    // send the records from this one on: the manager lacks them
	Drop     uint64 `json:"cut,omitempty"`     // drop the records from this one on: they were given up
	Trouble  string `json:"trouble,omitempty"` // one of the words below
	Detail   string `json:"detail,omitempty"`  // the trouble in a sentence
}

// The values of Orders.Trouble, each of which keeps a node from going on.
const (
	TroubleDiverged = "diverged"     // the node has entries that a restore gave up
	TroubleRewound  = "rewound"      // the manager is behind what the node acknowledged
	TroubleResync   = "needs resync" // the log no longer has the next record for the node
	TroubleLeaving  = StateLeaving   // the node has to leave the cluster
)

// Leave reports whether the orders are to leave the cluster.
func (o *Orders) Leave() bool { return o.Trouble == TroubleLeaving }

// PollAnswer answers a PollRequest.
type PollAnswer struct {
	Signed // if the request has a nonce: the whole answer

	Time   int64    `json:"time"`  // the manager's clock
	Epoch  uint64   `json:"epoch"` // the manager's present one
	Head   uint64   `json:"head"`  // of the manager's log
	Orders Orders   `json:"orders"`
	Page   []Record `json:"page,omitempty"`
	Sig    []byte   `json:"sig,omitempty"`
	More   bool     `json:"more,omitempty"`
	Again  bool     `json:"again,omitempty"` // poll again at once, to show that the node is alive

	Profile *converge.Revision `json:"profile,omitempty"` // nil: the node has it

	Jobs int64 `json:"jobs_ms,omitempty"` // how long the node may start jobs of sites, counted from when it sent the request
}

// Record is queue.Record in a message.
type Record struct {
	Epoch   uint64 `json:"epoch"`
	Seq     uint64 `json:"seq"`
	Kind    uint8  `json:"kind"`
	Targets []byte `json:"targets"`
	Digest  []byte `json:"digest"`
	Hash    []byte `json:"hash"`
	Body    []byte `json:"body,omitempty"`
	Erased  bool   `json:"erased,omitempty"`
	Done    bool   `json:"done,omitempty"`
}

// WirePage returns the records as in a message.
func WirePage(records []queue.Record) []Record {
	out := make([]Record, len(records))
	for i := range records {
		r := &records[i]
		out[i] = Record{
			Epoch: r.Epoch, Seq: r.Seq, Kind: uint8(r.Kind), Targets: r.Targets,
			Digest: r.Digest[:], Hash: r.Hash[:], Body: r.Body, Erased: r.Erased, Done: r.Done,
		}
	}
	return out
}

// QueuePage returns the page in the answer, which is not verified yet.
func (a *PollAnswer) QueuePage() *queue.Page {
	page := queuePage(a.Page, a.Sig)
	page.More = a.More
	return page
}

// queuePage returns the records of a message as a page of the log, which is not verified.
func queuePage(records []Record, sig []byte) *queue.Page {
	page := &queue.Page{Sig: sig, Records: make([]queue.Record, len(records))}
	for i, w := range records {
		r := &page.Records[i]
		r.Epoch, r.Seq, r.Kind = w.Epoch, w.Seq, queue.Kind(w.Kind)
		r.Targets, r.Body, r.Erased, r.Done = w.Targets, w.Body, w.Erased, w.Done
		copy(r.Digest[:], w.Digest)
		copy(r.Hash[:], w.Hash)
	}
	return page
}

// Report has a node's status and the results of attempts. Sending one twice is harmless.
type Report struct {
	Instance string    `json:"instance"`
	Status   Status    `json:"status"`
	Attempts []Attempt `json:"attempts,omitempty"`

	// Facts describes the server now, without its users. The node sends it in the
	// first report of a run of the daemon, after a silence of the manager, and when
	// it has changed.
	Facts *host.Facts `json:"facts,omitempty"`
}

// PulseRequest has the state of a node's listening sockets. Sending one twice is harmless.
type PulseRequest struct {
	Instance string       `json:"instance"`
	Pulse    health.Pulse `json:"pulse"`
}

// PulseAnswer answers a PulseRequest.
type PulseAnswer struct {
	// Out is what the node tells an external balancer; see lb.View.EndpointAnswers.
	Out map[string]string `json:"out,omitempty"`

	Grace *Grace `json:"grace,omitempty"` // only for a pulse with Leaving
}

// Grace is how long a node keeps serving after it has announced its shutdown.
type Grace struct {
	Notice time.Duration `json:"notice"` // until it gets no new connections
	Drain  time.Duration `json:"drain"`  // at most, for the open ones to end
}

// TrafficRequest has the requests for sites that a node has counted on some days. Sending one twice is
// harmless.
type TrafficRequest struct {
	Instance string           `json:"instance"`
	Counter  string           `json:"counter"` // weblog.Counts.ID
	Traffic  []weblog.Traffic `json:"traffic,omitempty"`
	More     bool             `json:"more,omitempty"` // other requests have the rest
}

// TailRequest is a page of a node's log, sent because Orders.Tail asks for it.
type TailRequest struct {
	Instance string   `json:"instance"`
	Page     []Record `json:"page"`
	Sig      []byte   `json:"sig"` // the manager's signature of the last record
}

// TailAnswer has the first record that the node has to send next, if it has that.
type TailAnswer struct {
	Next uint64 `json:"next"`
}

// CAAnswer has the certificate of the cluster's CA, which a server compares with the pin in its
// token. Anybody can ask for it.
type CAAnswer struct {
	ClusterID string `json:"cluster_id"`
	CA        string `json:"ca"` // PEM
	Time      int64  `json:"time"`
	Claim     *Claim `json:"claim,omitempty"`
}

// JoinRequest presents a token.
type JoinRequest struct {
	Signed // all but the token's id, see Sign

	TokenID  string     `json:"token_id"`
	Secret   []byte     `json:"-"`                 // Sign uses it, and it is never sent
	CSR      string     `json:"csr"`               // PEM; a server that asks again uses the same key
	NodeID   string     `json:"node_id,omitempty"` // its present id, when it joins again
	Facts    host.Facts `json:"facts"`
	Version  string     `json:"version"`
	Protocol int        `json:"protocol,omitempty"`
	Time     int64      `json:"time"`             // the node's clock
	Ignore   []string   `json:"ignore,omitempty"` // failed checks that the operator ignores

	// A server that sets ChecksShares is admitted only if it has checked the mount point of every share.
	ChecksShares  bool     `json:"checks_shares,omitempty"`
	CheckedShares []string `json:"checked_shares,omitempty"`

	// OnlyShares asks for the shares instead of joining. Such a request has no CSR.
	OnlyShares bool `json:"only_shares,omitempty"`

	Accounts []shareduser.Record `json:"accounts,omitempty"` // of a new server; see shareduser.OtherAccounts

	// A server that joins again with its state says where it is in the queue.
	Start  uint64         `json:"start,omitempty"`
	Former *FormerManager `json:"former,omitempty"`

	Begun time.Time `json:"-"` // on the manager: when the request began to arrive; zero: now

	key join.Hash // with Signed: of the secret
}

// JoinAnswer makes a server a node of the cluster.
type JoinAnswer struct {
	Signed // the whole answer

	NodeID      string         `json:"node_id"`
	Name        string         `json:"name"`
	ClusterID   string         `json:"cluster_id"`
	ClusterName string         `json:"cluster_name"`
	Certificate string         `json:"certificate"` // PEM
	LogKey      []byte         `json:"log_key"`
	Manager     string         `json:"manager"` // quorum IP and port
	Start       uint64         `json:"start"`
	Left        uint64         `json:"left"`             // entries of the log that it will not replay
	Missed      []uint64       `json:"missed,omitempty"` // the first of those that the node had whose place it takes
	Checks      []prereq.Check `json:"checks"`
	Again       bool           `json:"again"` // this key had joined already
	Uses        *prereq.Usage  `json:"uses,omitempty"`
	Shares      []string       `json:"shares,omitempty"`
}

// RenewRequest asks for a new certificate, for the key that signed the request.
type RenewRequest struct {
	CSR   string `json:"csr"`             // PEM
	Proof []byte `json:"proof,omitempty"` // signature by Prove
	Nonce string `json:"nonce,omitempty"` // the manager signs its answer for this request
}

// RenewAnswer has the new certificate.
type RenewAnswer struct {
	Signed // if the request has a nonce: the whole answer

	Certificate string `json:"certificate"` // PEM
}

// LeaveRequest says that the node leaves the cluster.
type LeaveRequest struct {
	Proof []byte `json:"proof,omitempty"` // signature by Prove
}

// MirrorRequest is how the standby gets the files of a share. The answer is a connection to rsync(1).
type MirrorRequest struct {
	Recipient string `json:"recipient"`       // the public half of the standby's key
	Share     string `json:"share,omitempty"` // "": it only sends the key
	Full      bool   `json:"full,omitempty"`  // the mirror of this share has files already
	Proof     []byte `json:"proof"`           // signature by Prove

	Switch  bool `json:"-"` // by its path: the standby takes over, see package standby
	Feed    bool `json:"-"` // by its path: it wants new mail, see package mailcopy
	Express bool `json:"-"` // by its URL: a second connection, beside a long transfer
}

// Path returns the path of the request.
func (r *MirrorRequest) Path() string {
	switch {
	case r.Switch:
		return PathSwitch
	case r.Feed:
		return PathFeed
	}
	return PathMirror
}

// Text returns what is proved.
func (r *MirrorRequest) Text() string { return fmt.Sprintf("%s\n%s\n%t", r.Recipient, r.Share, r.Full) }

// Hello answers a node that wants to know whether it is a member.
type Hello struct {
	Cluster string `json:"cluster"`
	Name    string `json:"name"` // the node's
	Head    uint64 `json:"head"`
	Orders  Orders `json:"orders"`
	Time    int64  `json:"time"`

	Challenge string `json:"challenge,omitempty"` // for the node's next proof

	Health *failover.Health `json:"health,omitempty"`
}

// Refusal is the body of every answer that is not 200. A client returns it as an error.
type Refusal struct {
	Reason  string         `json:"reason"` // one of the words below
	Message string         `json:"error"`  // a sentence for people
	Hint    string         `json:"hint,omitempty"`
	Checks  []prereq.Check `json:"checks,omitempty"`  // with RefusedChecks
	Shares  []string       `json:"shares,omitempty"`  // with RefusedChecks: the server has to check these mount points first
	Planned bool           `json:"planned,omitempty"` // with RefusedFailed: the manager is handing over to its standby
}

// Error returns the message.
func (r *Refusal) Error() string { return r.Message }

// ReasonOf returns the reason if err is a refusal, else "".
func ReasonOf(err error) string {
	if r := (*Refusal)(nil); errors.As(err, &r) {
		return r.Reason
	}
	return ""
}

// Refuse returns a refusal with a hint, which may be empty.
func Refuse(reason, hint, format string, args ...any) *Refusal {
	return &Refusal{Reason: reason, Hint: hint, Message: fmt.Sprintf(format, args...)}
}

// The reasons of a refusal. They never change: a node decides by them whether to try again.
const (
	RefusedToken     = "token"     // malformed, unknown, expired, used or revoked
	RefusedChecks    = "checks"    // a check has failed
	RefusedCert      = "cert"      // no certificate, or an invalid one
	RefusedReplaced  = "replaced"  // the certificate was replaced by a newer one
	RefusedDeleted   = "deleted"   // the node was deleted, or has left
	RefusedFenced    = "fenced"    // another manager has replaced this one
	RefusedClone     = "clone"     // another server is using this certificate
	RefusedVersion   = "version"   // the node's version of iwx is too old
	RefusedLimit     = "limit"     // too many attempts to join
	RefusedMalformed = "malformed" // the request cannot be read
	RefusedFailed    = "failed"    // the manager failed to do it
	Distrusted       = "distrust"  // the node refuses what the manager sent
)

// Skips is what a node has found out about the pushes that were skipped there.
type Skips struct {
	Checked uint64 `json:"checked,omitempty"` // the last one whose files it has looked for
	Lacked  uint64 `json:"lacked,omitempty"`  // one whose files it still lacks, or 0
}

// SiteCertificate is a certificate of a site with its key. PEM is empty if no site has it any
// more.
type SiteCertificate struct {
	PEM []byte `json:"pem,omitempty"`
}
