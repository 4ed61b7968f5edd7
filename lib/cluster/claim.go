package cluster

import (
	"context"
	"crypto/ed25519"
	"fmt"

	"iwx/lib/cluster/pki"
)

// Claim is a manager's statement of its epoch, signed with the log key. A certificate only shows that a server was the
// manager at some time; claims decide which of two such servers is the manager now. A claim needs no nonce, because an
// epoch that has begun never stops superseding the earlier ones.
type Claim struct {
	Epoch     uint64 `json:"epoch"`
	Began     int64  `json:"began"` // Unix milliseconds; 0 for the first epoch
	Signature []byte `json:"signature"`
}

func (c *Claim) statement(clusterID string) pki.Statement {
	return pki.Statement{ClusterID: clusterID, Asked: asked(PathCA, ""), Text: fmt.Appendf(nil, "%d %d", c.Epoch, c.Began)}
}

// Verify fails unless the cluster's log key has signed the claim.
func (c *Claim) Verify(logKey ed25519.PublicKey, clusterID string) error {
	return pki.VerifyAnswer(logKey, c.statement(clusterID), c.Signature)
}

// Supersedes reports whether the manager with claim c replaces the other one. It is never true in both directions.
// Two restores of one backup have the same epoch, and the later one wins.
func (c *Claim) Supersedes(other *Claim) bool {
	return c.Epoch > other.Epoch || c.Epoch == other.Epoch && c.Began > other.Began
}

// ReadClaim returns the unsigned claim of the manager with this state.
func ReadClaim(ctx context.Context, store Store) (*Claim, error) {
	epochs, err := store.Epochs(ctx)
	if err != nil {
		return nil, err
	}
	began, err := store.EpochBegan(ctx)
	return &Claim{Epoch: epochs[len(epochs)-1].Number, Began: max(0, began.UnixMilli())}, err
}

// Claim returns this manager's signed claim.
func (m *Manager) Claim(ctx context.Context) (*Claim, error) {
	if c := m.claim.Load(); c != nil && c.Epoch == m.view.Load().epoch {
		return c, nil
	}
	c, err := ReadClaim(ctx, m.Store)
	if err != nil {
		return nil, err
	}
	s := c.statement(m.Identity.ClusterID)
	c.Signature = m.Signer.SignAnswer(s.NodeID, s.Asked, s.Text)
	m.claim.Store(c)
	return c, nil
}

// Rival is another server that responds with a manager's certificate of this cluster.
type Rival struct {
	Claim  *Claim // nil: its version makes none
	Later  bool   // it cannot be a predecessor, which counts only if there is no claim
	Reason string // where it was found, as a sentence
}

// Meet records the rival as this manager's successor, if that is what it is.
func (m *Manager) Meet(ctx context.Context, r Rival) error {
	m.fencing.Lock() // Fence may begin a new epoch
	defer m.fencing.Unlock()
	own, err := m.Claim(ctx)
	if err != nil {
		return err
	}
	replaced, epoch := r.Later, own.Epoch+1
	if r.Claim != nil {
		replaced = r.Claim.Verify(m.Identity.LogKey, m.Identity.ClusterID) == nil && r.Claim.Supersedes(own)
		epoch = max(epoch, r.Claim.Epoch)
	}
	if !replaced {
		return nil
	}
	if err := m.Store.SaveSuccessor(ctx, Successor{OwnEpoch: own.Epoch, Epoch: epoch, Reason: r.Reason, At: m.Now()}); err != nil {
		return err
	}
	return m.Refresh(ctx)
}
