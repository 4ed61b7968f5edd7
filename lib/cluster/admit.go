package cluster

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"iwx/lib/cluster/join"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/prereq"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// Limits of attempts to join. Nobody guesses a token's secret of 128 bits: this is against
// noise.
const (
	joinTries  = 20
	joinWindow = time.Minute
	joinPeers  = 4096 // networks and tokens that are remembered
)

// limiter counts attempts, by token or by network.
type limiter struct {
	mu    sync.Mutex
	since time.Time
	tries map[string]int
}

// MayJoin counts an attempt to join, and refuses it above the limit. Call it before the request is read.
// invited reports whether the server has shown a signature by the secret of a token. Such attempts
// count for the token, so that strangers cannot use up its limit; others count for their network. Join checks
// whether the token is still valid.
func (m *Manager) MayJoin(ctx context.Context, remote netip.Addr, tokenID string, signature []byte) (invited bool, err error) {
	key := sockets.Source(remote).String()
	if tokenID != "" {
		token, err := m.Store.Token(ctx, tokenID)
		if err != nil {
			return false, err
		}
		invited = token.hasSigned(signature, aboutInvitation)
		if invited {
			key = "token " + tokenID
		}
	}
	joins, now := &m.joins, m.Now()
	joins.mu.Lock()
	if now.Sub(joins.since) > joinWindow || joins.tries == nil || len(joins.tries) > joinPeers {
		joins.since, joins.tries = now, map[string]int{}
	}
	joins.tries[key]++
	tries := joins.tries[key]
	joins.mu.Unlock()
	if tries > joinTries {
		return false, Refuse(RefusedLimit, "wait a minute, then try again",
			"%s has tried to join %d times within %s", remote, joinTries, joinWindow)
	}
	return invited, nil
}

// hintNewToken is the command that makes another token.
const hintNewToken = "create a new token on the manager: iwx-node add %s"

// answerAgain is the time in which a server that has joined can ask for the answer again.
const answerAgain = 10 * time.Minute

// maxMissed limits JoinAnswer.Missed.
const maxMissed = 1000

// Join admits a server with a token. If the answer was lost, the server can ask again soon, with
// the same key from the same address, and gets the same answer. Call MayJoin first.
func (m *Manager) Join(ctx context.Context, remote netip.Addr, req *JoinRequest) (*JoinAnswer, error) {
	token, err := m.Store.Token(ctx, req.TokenID)
	if err != nil {
		return nil, err
	}
	plain, err := token.open(req)
	if err != nil {
		return nil, err
	}
	if plain.OnlyShares {
		return m.listShares(token, remote, req)
	}
	answer, err := m.join(ctx, remote, plain)
	if err != nil {
		return nil, err
	}
	return token.sign(req, answer)
}

// listShares answers the dry run of a server whose token is still valid. It leaves the token unused.
func (m *Manager) listShares(token *Token, remote netip.Addr, req *JoinRequest) (*JoinAnswer, error) {
	a := &admission{manager: m, req: req, remote: remote, now: m.Now()}
	if _, err := a.checkToken(token); err != nil {
		return nil, err
	}
	answer := &JoinAnswer{}
	if m.Shares != nil {
		answer.Shares = m.Shares()
	}
	return token.sign(req, answer)
}

// join checks the token and the certificate request, compares the joining server with the manager, and saves
// it as a member. req is decoded: Join has verified its signature.
func (m *Manager) join(ctx context.Context, remote netip.Addr, req *JoinRequest) (*JoinAnswer, error) {
	block, _ := pem.Decode([]byte(req.CSR))
	if block == nil {
		return nil, Refuse(RefusedMalformed, "", "the certificate request is not in PEM format")
	}
	key, err := pki.ParseCSR(block.Bytes)
	if err != nil {
		return nil, Refuse(RefusedMalformed, "", "invalid certificate request: %v", err)
	}
	public, err := x509.MarshalPKIXPublicKey(key)
	if err != nil {
		return nil, Refuse(RefusedMalformed, "", "invalid certificate request: %v", err)
	}
	a := &admission{manager: m, req: req, remote: remote, csr: block.Bytes, keyHash: sha256.Sum256(public), now: m.Now()}
	begun := req.Begun
	if begun.IsZero() {
		begun = a.now
	}
	a.skew = time.UnixMilli(req.Time).Sub(begun)
	// Check the token first, so that strangers cause no work.
	token, err := m.Store.Token(ctx, req.TokenID)
	if err != nil {
		return nil, err
	}
	if _, err := a.checkToken(token); err != nil {
		return nil, err
	}
	if a.facts, err = m.Facts(); err != nil {
		return nil, err
	}
	// Accounts of a directory service are in no file. Looking them up may take a
	// while, so do it before locking the state.
	if m.Known != nil {
		known, err := m.Known(ctx, a.facts.Users, req.Facts.Users)
		a.facts.Users, a.unanswered = append(a.facts.Users, known...), err
	}
	if m.CheckUsers != nil {
		if a.users, err = m.CheckUsers(ctx, req); err != nil {
			return nil, err
		}
	}
	if m.Uses != nil {
		a.uses = new(m.Uses(ctx))
	}
	if m.Shares != nil {
		a.shares = m.Shares()
	}
	if err := a.readPast(ctx, token); err != nil {
		return nil, err
	}
	a.now = m.Now()
	err = m.Store.Admit(ctx, req.TokenID, func(token *Token, nodes []Node, head uint64) (*Admitted, error) {
		return a.decide(ctx, token, nodes, head)
	})
	if fault.CodeOf(err) == fault.Busy { // members may have changes that this manager lost
		return nil, Refuse(RefusedChecks, "on the manager, "+fault.HintOf(err), "the manager %v", err)
	}
	if err != nil {
		return nil, err
	}
	if a.answer.Again {
		m.Log.Info("resent the response to a node that has already joined", "node", a.answer.Name, "id", a.answer.NodeID, "remote", remote)
		return &a.answer, nil
	}
	m.Log.Info("a node has joined", "node", a.node.Name, "id", a.node.ID, "remote", remote, "serial", a.node.Certificate.Serial, "expires", a.node.Certificate.Expires)
	return &a.answer, m.Refresh(ctx)
}

// admission decides about a server's request to join.
type admission struct {
	manager    *Manager
	facts      host.Facts // the manager's
	unanswered error      // why the manager could not look up all users of the node
	uses       *prereq.Usage
	users      *prereq.Check // see Manager.CheckUsers
	shares     []string
	req        *JoinRequest
	remote     netip.Addr
	csr        []byte
	keyHash    [sha256.Size]byte
	now        time.Time
	skew       time.Duration // the server's clock minus the manager's, when the request began

	missed []uint64 // entries for the server that it does not replay, if it has lost its state or was the manager
	resume Resume   // of a former manager

	node   Node
	answer JoinAnswer
}

// decide admits or refuses the joining server. It returns the node to store, and completes
// token and a.answer. A server that has joined already gets its saved answer again, and no node changes. head
// is the number of the log's last record.
func (a *admission) decide(ctx context.Context, token *Token, nodes []Node, head uint64) (*Admitted, error) {
	again, err := a.checkToken(token)
	if err != nil {
		return nil, err
	}
	if again {
		for _, n := range nodes {
			if n.ID == token.NodeID && n.Membership.InCluster() {
				err := json.Unmarshal(token.Answer, &a.answer)
				a.answer.Again = true
				return nil, err
			}
		}
		return nil, Refuse(RefusedToken, fmt.Sprintf(hintNewToken, token.Name), "token %s has already been used, and the node that joined with it no longer exists", token.ID)
	}
	others := lists.Filter(nodes, func(n Node) bool { return n.Membership.InCluster() && n.ID != token.Rejoin })
	if a.answer.Checks, err = a.compare(token, others); err != nil {
		return nil, err
	}
	if err := a.checkUnique(token, others); err != nil {
		return nil, err
	}
	// The shares will be exported to a.remote, which comes from the untrusted iwx-api. So the signed request
	// has to list that address, unless an operator has bound the token to it.
	if _, has := a.req.Facts.Find(a.remote); !has && !token.Address.IsValid() {
		return nil, Refuse(RefusedChecks, fmt.Sprintf(hintNewToken+" --address %s", token.Name, a.remote),
			"the server is connecting from %s, which is not one of its own addresses", a.remote)
	}
	if err := a.checkShares(); err != nil {
		return nil, err
	}
	return a.place(ctx, token, nodes, head)
}

// checkShares refuses a server that has not checked all of its mount points. The refusal is how it learns the shares.
func (a *admission) checkShares() error {
	unchecked := lists.Filter(a.shares, func(share string) bool { return !slices.Contains(a.req.CheckedShares, share) })
	if !a.req.ChecksShares || len(unchecked) == 0 {
		return nil
	}
	refusal := Refuse(RefusedChecks, "run this command again", "the shares have changed while this server was joining")
	refusal.Shares = unchecked
	return refusal
}

// compare compares the server with the manager and the other members. It fails if a check does, unless the operator
// ignores that check.
func (a *admission) compare(token *Token, others []Node) ([]prereq.Check, error) {
	members := lists.Map(others, func(n Node) join.Member { return join.Member{Name: n.Name, MachineID: n.MachineID} })
	manager := join.ManagerInfo{
		Facts: a.facts, QuorumIP: a.manager.CurrentIdentity().Manager.Addr(),
		Version: a.manager.Version, Protocol: Protocol, OldestProtocol: ProtocolOldest,
	}
	candidate := join.Candidate{Name: token.Name, Facts: a.req.Facts, Version: a.req.Version, Source: a.remote, Skew: a.skew, Protocol: a.req.Protocol}
	checks := join.Compare(manager, candidate, members)
	for i := range checks {
		if a.users != nil && checks[i].Name == a.users.Name {
			checks[i] = mergeChecks(checks[i], *a.users)
		}
		if c := &checks[i]; c.Name == prereq.NameUIDs && c.Status == prereq.OK && a.unanswered != nil {
			c.Status, c.Detail, c.Remedy = prereq.Warn, "not all accounts could be compared: "+a.unanswered.Error(), fault.HintOf(a.unanswered)
		}
	}
	checks = prereq.Ignore(checks, a.req.Ignore)
	if prereq.Verdict(checks) == prereq.Fail {
		refusal := Refuse(RefusedChecks, "", "the manager refused to admit this server as %s", token.Name)
		refusal.Checks = checks
		return nil, refusal
	}
	return checks, nil
}

// mergeChecks combines the comparison of two servers with the check of the shared users.
func mergeChecks(compared, users prereq.Check) prereq.Check {
	if compared.Status != prereq.Fail && users.Status == prereq.Fail {
		return users
	}
	if compared.Status == prereq.Fail && users.Status != prereq.Fail {
		compared.Remedy = users.Remedy
	}
	return compared
}

// checkUnique refuses a second member with the same name or on the same machine. The checks report
// that too, but an operator can ignore them.
func (a *admission) checkUnique(token *Token, others []Node) error {
	for _, n := range others {
		rejoin := fmt.Sprintf(hintNewToken+" --rejoin", n.Name)
		sameMachine := n.MachineID == a.req.Facts.MachineID
		if !sameMachine && n.Name != token.Name {
			continue
		}
		switch {
		case n.Membership == Leaving:
			return Refuse(RefusedChecks, fmt.Sprintf("delete the old node on the manager: iwx-node delete %s", n.Name),
				"this server is node %s or has the same name, and that node has not left the cluster yet", n.Name)
		case sameMachine && n.Name != token.Name:
			return Refuse(RefusedChecks, join.CloneRemedy, "this server has already joined as %s", n.Name)
		case sameMachine:
			return Refuse(RefusedChecks, rejoin, "this server has already joined as %s", n.Name)
		}
		return Refuse(RefusedChecks, rejoin, "another server has already joined as %s", n.Name)
	}
	return nil
}

func unknownToken(id string) error {
	return Refuse(RefusedToken, fmt.Sprintf(hintNewToken, "NAME"), "the manager does not know token %.16q", id)
}

// checkToken refuses a token that is unknown (nil), used, revoked, expired, or bound to another address. again reports that
// this same server has just joined with it, and asks for the answer again.
func (a *admission) checkToken(token *Token) (again bool, err error) {
	if token == nil {
		return false, unknownToken(a.req.TokenID)
	}
	hint := fmt.Sprintf(hintNewToken, token.Name)
	switch {
	// The same key from the same address, soon after the join: the first answer was lost.
	case !token.UsedAt.IsZero() && string(token.KeyHash) == string(a.keyHash[:]) && token.UsedBy == a.remote.String() &&
		wait.Since(token.UsedAt, a.now) < answerAgain && token.Answer != nil:
		return true, nil
	case !token.UsedAt.IsZero():
		anew := fmt.Sprintf(hintNewToken+"\nif this server is %[2]s after a reinstall: iwx-node add %[2]s --rejoin", "NAME", token.Name)
		return false, Refuse(RefusedToken, anew, "token %s was used at %s by %s", token.ID, stamp(token.UsedAt), token.UsedBy)
	case !token.RevokedAt.IsZero():
		return false, Refuse(RefusedToken, hint, "token %s was revoked at %s", token.ID, stamp(token.RevokedAt))
	case token.State(a.now) == TokenExpired:
		return false, Refuse(RefusedToken, hint, "token %s expired at %s", token.ID, stamp(token.ExpiresAt))
	case token.Address.IsValid() && token.Address != a.remote:
		return false, Refuse(RefusedToken, fmt.Sprintf("create a token for this address on the manager: iwx-node add %s --address %s", token.Name, a.remote),
			"token %s is restricted to %s, but this server is connecting from %s", token.ID, token.Address, a.remote)
	}
	return false, nil
}

// admit signs a certificate for node n, marks the token as used, and makes the answer. It returns n, updated
// from the request. head is the number of the log's last record.
func (a *admission) admit(ctx context.Context, token *Token, n Admitted, head uint64) (*Admitted, error) {
	cert, err := a.manager.Signer.SignNode(a.csr, n.ID)
	if err != nil {
		return nil, err
	}
	notReplayed, err := a.manager.Store.CountBetween(ctx, 0, min(n.Start-1, head))
	if err != nil {
		return nil, err
	}
	n.Address, n.MachineID, n.Facts = a.remote, a.req.Facts.MachineID, a.req.Facts
	n.Protocol = a.req.Protocol
	n.Certificate, n.Rekey = identify(cert), ""
	n.SilentSince, n.ReachableSince, n.FactsAt = time.Time{}, time.Time{}, time.Time{}
	n.SourceAddr, n.FormerAddr = netip.Addr{}, netip.Addr{}
	token.UsedAt, token.UsedBy, token.KeyHash, token.NodeID = a.now, a.remote.String(), a.keyHash[:], n.ID
	id := a.manager.CurrentIdentity()
	a.node = n.Node
	a.answer = JoinAnswer{
		NodeID: n.ID, Name: n.Name, ClusterID: id.ClusterID, ClusterName: id.ClusterName,
		Certificate: certificatePEM(cert),
		LogKey:      id.LogKey, Manager: id.Manager.String(),
		Start: n.Start, Left: notReplayed, Missed: a.answer.Missed, Checks: a.answer.Checks, Uses: a.uses, Shares: a.shares,
	}
	token.Answer, err = json.Marshal(a.answer)
	return &n, err
}
