package cluster

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/prereq"
	"iwx/lib/converge"
	"iwx/lib/lb/health"
	"iwx/lib/mail"
	"iwx/lib/mail/guard"
	"iwx/lib/queue"
	"iwx/lib/sys/host"
)

// Store is the part of the state that the manager's rules use.
type Store interface {
	View(ctx context.Context, fn func(context.Context) error) error // fn reads in one transaction
	Identity(ctx context.Context) (*Identity, error)
	Successor(ctx context.Context) (*Successor, error) // nil: there is none
	SaveSuccessor(ctx context.Context, s Successor) error
	Head(ctx context.Context) (queue.Position, error)
	Recovering(ctx context.Context) (bool, error) // nodes may have changes that this manager lost
	Epochs(ctx context.Context) ([]Epoch, error)
	EpochBegan(ctx context.Context) (time.Time, error) // the last one
	BeginEpoch(ctx context.Context, floor uint64, reason string, at int64) (epoch uint64, err error)
	Withdrawn(ctx context.Context) ([]queue.Position, error)
	Records(ctx context.Context, after uint64, limit, sizeBytes int) ([]queue.Record, error)
	Targets(ctx context.Context, entry queue.OpID) (targets []byte, err error) // nil: there is no such record
	PositionAt(ctx context.Context, seq uint64) (queue.Position, error)
	CountBetween(ctx context.Context, after, last uint64) (uint64, error) // without changes of the state
	NotInherited(ctx context.Context, id string, start uint64, each func(*queue.Record) error) error
	Past(ctx context.Context, n *Registration) (*Past, error)
	Registrations(ctx context.Context) ([]Registration, error)
	Statuses(ctx context.Context) ([]Node, error)
	Rolls(ctx context.Context) ([]Roll, error)
	Drained(ctx context.Context) (servers map[string]bool, err error) // by id, those that get no new connections
	SaveRoll(ctx context.Context, seq uint64, turns []Turn, over bool) error
	SaveContact(ctx context.Context, id string, seen time.Time, from netip.Addr) error
	SaveFetched(ctx context.Context, fetched map[string]uint64) error
	SaveFacts(ctx context.Context, id string, at time.Time, facts host.Facts) error
	Members(ctx context.Context) ([]Node, error)
	ForgetFormer(ctx context.Context, id string, former netip.Addr) error
	SaveSyncState(ctx context.Context, id string, state SyncState) (changed bool, err error)
	SaveReport(ctx context.Context, id string, seen time.Time, status Status, attempts []Attempt) error
	SaveTraffic(ctx context.Context, id string, at time.Time, req *TrafficRequest) error
	SaveTail(ctx context.Context, id string, tail Tail, records []queue.Record) error
	SaveSilence(ctx context.Context, since map[string]time.Time) error
	SaveRefused(ctx context.Context, id, text string) error
	SaveCertificate(ctx context.Context, id string, issued Certificate, formerSerial string) (saved bool, err error)
	UseCertificate(ctx context.Context, id string, used Certificate) error
	EndMembership(ctx context.Context, id string, how Membership, by string, at time.Time) error
	Token(ctx context.Context, id string) (*Token, error) // nil: there is none
	Admit(ctx context.Context, tokenID string, decide Decide) error
}

// Decide returns the node to store for a token, or nil to change nothing. It sets the token's Used fields. The token is
// nil if there is none of that id.
type Decide func(token *Token, servers []Node, head uint64) (*Admitted, error)

// Admitted is a server that has joined.
type Admitted struct {
	Node
	Protocol    int
	Resume      Resume
	Reinstalled bool // the cluster knows it, but it starts with the baseline like a new node
}

// Times of the manager.
const (
	longestPoll  = 2 * time.Minute
	contactEvery = 5 * time.Second  // how often an unchanged contact is saved
	silentAfter  = 10 * time.Second // without a poll, a node is unreachable
	stalledAfter = 30 * time.Second // the same during a large body, which package api then cuts off
	cloneWait    = 2 * time.Second  // for the incumbent to show that it is alive
)

// Manager answers the nodes. It is safe for concurrent use.
type Manager struct {
	Store    Store
	Signer   *Keys
	Identity *Identity                  // as it was at the start; the API's address may change
	Facts    func() (host.Facts, error) // of the manager at present, to compare joining nodes with

	// Known looks up, in the manager's name service, the users of a joining node
	// that are not in the manager's facts. May be nil.
	Known func(ctx context.Context, here, there []host.User) ([]host.User, error)

	// CheckUsers returns a failed check if a joining node could not have the shared users. May be nil.
	CheckUsers func(ctx context.Context, req *JoinRequest) (*prereq.Check, error)

	// Uses returns what the cluster uses, for the checks of a joining node. May be nil.
	Uses func(ctx context.Context) prereq.Usage

	// Shares returns the paths of the shares, for the checks of a joining node. May be nil.
	Shares func() []string

	Version string
	Now     func() time.Time
	Log     *slog.Logger

	// OpenBackup opens one of the manager's backups; the error is
	// fs.ErrNotExist where there is none of that name. nil: there are none.
	OpenBackup func(name string) (*os.File, int64, error)

	// SiteCertificate returns a certificate of a site with its key, as PEM; nil
	// if no site has that one. nil: there are none.
	SiteCertificate func(ctx context.Context, digest string) ([]byte, error)

	// ReadSecrets returns the secrets of an entry for a node, from one of its items on. nil: there are none.
	ReadSecrets func(ctx context.Context, node *Registration, seq uint64, from int) (*Secrets, error)

	// ReadContents returns the pushed files that have some digests. A node only knows those of its own entries.
	ReadContents func(ctx context.Context, digests [][]byte) (*Secrets, error)

	MailDirectory func(ctx context.Context) (*mail.Directory, error) // nil: there is no mail
	Guard         *guard.Service                                     // answers the mail servers of the nodes; nil: there is none

	// Profiles returns the profile of each member, by node id. Every Refresh calls it.
	// nil: there are none.
	Profiles func(id *Identity, members []Registration) (map[string]converge.Document, error)

	// Mirror saves the key of the standby, and connects it to the files of a share; nil with a request for
	// none, or to the manager's side of a switch. It refuses other nodes. nil: there is no standby.
	Mirror func(ctx context.Context, id string, req *MirrorRequest) (*os.File, error)

	// Health is the daemon's last diagnosis of this server.
	Health atomic.Pointer[failover.Health]

	// Channel returns a connection that becomes the node's channel, or its tunnel. nil: there are none.
	Channel func(id string, tunnel bool) (*os.File, error)

	// Pulse passes on the state of a member's listening sockets. It does not block for
	// long, and may lose a pulse: load balancing then asks again. nil: there is none.
	Pulse func(ctx context.Context, id string, pulse health.Pulse) PulseAnswer

	// Balancer drains the nodes for a rolling entry; nil: there is no load balancing.
	Balancer Balancer

	// Jobs decides which server runs the jobs of sites; nil: none does.
	Jobs *Jobs

	view      atomic.Pointer[view]
	refresh   sync.Mutex
	reads     atomic.Uint64 // number of views begun; changed while refresh is held
	wrong     string        // the error of the profiles, as last logged; guarded by refresh
	mu        sync.Mutex
	presences map[string]*presence
	polled    atomic.Bool
	claim     atomic.Pointer[Claim] // as last signed
	joins     limiter
	reloads   reloads
	fencing   sync.Mutex // held while Fence runs

	// Sweep holds a Lock while it saves how much nodes have received, and a poll an RLock
	// while it saves that a node has received less.
	savingFetched sync.RWMutex

	unsaved map[string]time.Time // since when nodes are silent, by ID; see UnsavedSilences
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// MemberAt reports whether the address is a member's: the registered one, or one from which
// it has connected.
func (m *Manager) MemberAt(addr netip.Addr) bool {
	for _, n := range m.view.Load().nodes {
		if addr.IsValid() && (n.Address == addr || n.SourceAddr == addr || n.FormerAddr == addr) && n.Membership.InCluster() {
			return true
		}
	}
	return false
}

// Hello answers a node that wants to know whether it is a member, and changes nothing.
func (m *Manager) Hello(_ context.Context, id string) (*Hello, error) {
	v := m.view.Load()
	n, err := v.member(id)
	if err != nil {
		return nil, err
	}
	return &Hello{
		Cluster: m.Identity.ClusterName, Name: n.Name, Head: v.head.Seq, Orders: n.Orders, Time: m.Now().UnixMilli(),
		Challenge: m.presence(id).nextChallenge(), Health: m.Health.Load(),
	}, nil
}

// Report saves a node's status and its attempts. It refuses an invalid report, and ignores
// attempts at entries that the node does not have.
func (m *Manager) Report(ctx context.Context, id string, remote netip.Addr, r *Report) error {
	p, err := m.checkRequest(ctx, id, r.Instance, remote, r.check)
	if err != nil {
		return err
	}
	now, v := m.Now(), m.view.Load()
	n := v.nodes[id]
	// Save the attempts at entries that the node has: entries of this log that are for it, and
	// entries of a diverged log that it has sent. Do not refuse the report for the others: a
	// diverged node sends them again when it has sent all of its log.
	var attempts []Attempt
	for _, a := range r.Attempts {
		encoded, err := m.targets(ctx, v, queue.OpID{Epoch: a.Epoch, Seq: a.Seq})
		if err != nil {
			return err
		}
		targets, err := queue.DecodeTargets(encoded)
		isForNode := encoded != nil && err == nil && targets.Include(n.ID, n.Start, a.Seq)
		isInTail := n.Tail.First != 0 && n.Tail.First <= a.Seq && a.Seq <= n.Tail.Last.Seq
		if isForNode || isInTail {
			a.Ended = min(a.Ended, now.UnixMilli()) // history is pruned by this time, also if the node's clock is wrong
			attempts = append(attempts, a)
		} else if n.MaybeLostFrom == 0 {
			m.Refused(id, fmt.Errorf("attempt %d refers to entry %d of epoch %d, which is not in the log or not queued for this node", a.Attempt, a.Seq, a.Epoch))
		}
	}
	if err := m.Store.SaveReport(ctx, id, now, v.aboutThisLog(id, r.Status), attempts); err != nil {
		return err
	}
	p.noteSaved(now)
	p.noteFetched(r.Status.Head)
	if r.Facts != nil {
		text, err := json.Marshal(r.Facts)
		if err == nil && len(text) > maxFacts {
			m.Log.Warn("ignored a node's system information because it is too large", "node", n.Name, "bytes", len(text), "limit", maxFacts)
		} else if err == nil {
			err = m.Store.SaveFacts(ctx, id, m.Now(), *r.Facts)
		}
		if err != nil {
			return err
		}
	}
	if m.Rolling() {
		return m.Refresh(ctx) // it may be the next node's turn
	}
	return nil
}

// targets returns the encoded targets of a record, nil if there is no such record. It reads the state only
// for records that the view does not have in memory.
func (m *Manager) targets(ctx context.Context, v *view, entry queue.OpID) ([]byte, error) {
	if len(v.tail) > 0 && entry.Seq >= v.tail[0].Seq && entry.Seq <= v.head.Seq {
		if r := &v.tail[entry.Seq-v.tail[0].Seq]; r.OpID == entry {
			return r.Targets, nil
		}
		return nil, nil
	}
	return m.Store.Targets(ctx, entry)
}

// refusedEvery is the least time between two log messages about refusals of one node.
const refusedEvery = time.Minute

// Refused logs that a request of the node was refused, at most once a minute for each node.
func (m *Manager) Refused(id string, why error) {
	p, now := m.presence(id), m.Now()
	p.mu.Lock()
	due := p.complained.IsZero() || now.Sub(p.complained) >= refusedEvery
	if due {
		p.complained = now
	}
	p.mu.Unlock()
	if due {
		m.Log.Warn("refused a node's request", "node", m.view.Load().nodes[id].Name, "error", why)
	}
}

// ReceivePulse passes on the state of a member's listening sockets at once, and saves nothing.
func (m *Manager) ReceivePulse(ctx context.Context, id string, remote netip.Addr, req *PulseRequest) (answer PulseAnswer, err error) {
	if _, err = m.checkRequest(ctx, id, req.Instance, remote, req.check); err == nil && m.Pulse != nil {
		answer = m.Pulse(ctx, id, req.Pulse)
	}
	return answer, err
}

// ReceiveTraffic saves the requests for sites that a member has counted.
func (m *Manager) ReceiveTraffic(ctx context.Context, id string, remote netip.Addr, req *TrafficRequest) error {
	if _, err := m.checkRequest(ctx, id, req.Instance, remote, req.check); err != nil {
		return err
	}
	return m.Store.SaveTraffic(ctx, id, m.Now(), req)
}

// Leave ends the membership of a node that leaves by itself, or because it was ordered to. The node has to
// sign the request with the key of shown, its certificate.
func (m *Manager) Leave(ctx context.Context, id string, shown *x509.Certificate, req *LeaveRequest) error {
	n, err := m.view.Load().member(id)
	if err == nil {
		err = m.checkProof(ctx, &n, shown, PathLeave, "", req.Proof)
	}
	if err != nil {
		return err
	}
	how, by := Left, "its own reset"
	if n.Membership == Leaving {
		how, by = Deleted, n.EndedBy
	}
	if err := m.Store.EndMembership(ctx, id, how, by, m.Now()); err != nil {
		return err
	}
	m.Log.Info("a node has left", "node", n.Name)
	return m.Refresh(ctx)
}

// Backup opens a backup for a member that keeps a copy of it. It is encrypted to a key that
// no server has. The caller reads size bytes, and closes the file.
func (m *Manager) Backup(_ context.Context, id, name string) (f *os.File, size int64, err error) {
	if _, err := m.view.Load().member(id); err != nil {
		return nil, 0, err
	}
	err = fs.ErrNotExist
	if m.OpenBackup != nil {
		f, size, err = m.OpenBackup(name)
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = Refuse(RefusedMalformed, "create a new one on the manager: iwx-cluster-setup backup", "the manager has no backup named %.120q", name)
	}
	return f, size, err
}

// OpenMirror returns the result of m.Mirror for a request of the standby. The standby gets all files of the
// sites, and its key opens the backups, so it has to sign each request with the key of shown, its
// certificate.
func (m *Manager) OpenMirror(ctx context.Context, id string, shown *x509.Certificate, req *MirrorRequest) (*os.File, error) {
	n, err := m.view.Load().member(id)
	if err == nil && (m.Mirror == nil || req.Proof == nil) {
		err = Refuse(RefusedMalformed, "", "node %s has not proven that it is the standby", n.Name)
	}
	if err == nil {
		err = m.checkProof(ctx, &n, shown, req.Path(), req.Text(), req.Proof)
	}
	if err != nil {
		return nil, err
	}
	return m.Mirror(ctx, id, req)
}

// Certificate returns a site's certificate to a member, which serves the site too.
func (m *Manager) Certificate(ctx context.Context, id, digest string) (answer *SiteCertificate, err error) {
	if _, err := m.view.Load().member(id); err != nil {
		return nil, err
	}
	answer = &SiteCertificate{}
	if m.SiteCertificate != nil {
		answer.PEM, err = m.SiteCertificate(ctx, digest)
	}
	return answer, err
}

// Mail answers a node that asks for the cluster's mail addresses.
func (m *Manager) Mail(ctx context.Context, id string) (*mail.Directory, error) {
	if _, err := m.view.Load().member(id); err != nil {
		return nil, err
	}
	if m.MailDirectory == nil {
		return &mail.Directory{}, nil
	}
	d, err := m.MailDirectory(ctx)
	if err != nil {
		return nil, err
	}
	for i := range d.Addresses { // Only the manager filters, and the lists could exceed the size of an answer.
		d.Addresses[i].Lists = mail.Lists{}
	}
	return d, nil
}

// MailGuard answers a question of a node's mail servers about a login or a mailbox.
func (m *Manager) MailGuard(ctx context.Context, id string, q *guard.Question) (*guard.Answer, error) {
	if _, err := m.view.Load().member(id); err != nil {
		return nil, err
	}
	if m.Guard == nil || q.Kind != guard.Allow && q.Kind != guard.Report && q.Kind != guard.Quota {
		return nil, Refuse(RefusedMalformed, "", "unsupported mail query %.40q", q.Kind)
	}
	q.FromNode = true
	return m.Guard.Answer(ctx, q), nil
}

// CurrentIdentity returns the manager's present identity, with the addresses of its API.
func (m *Manager) CurrentIdentity() *Identity { return m.view.Load().id }

// Changed returns a channel that is closed when the nodes or the log have changed.
func (m *Manager) Changed() <-chan struct{} { return m.view.Load().changed }

// Head returns the last position that is served to the nodes.
func (m *Manager) Head() queue.Position { return m.view.Load().head }

// Members returns the nodes that belong to the cluster, by name, including those that are
// leaving.
func (m *Manager) Members() []Registration { return m.view.Load().members() }
