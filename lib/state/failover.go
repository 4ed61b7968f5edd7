package state

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"iwx/lib/cluster"
)

// Failover has the administrator's choices for automatic failover.
type Failover struct {
	Witness     string // node id; "": not armed
	Secret      string
	PausedUntil time.Time
	Test        uint64 // counts the requests to test the fence
	Broken      bool   // also replace a manager that answers, but is broken
}

// Failover returns them.
func (s *Store) Failover(ctx context.Context) (Failover, error) {
	f, err := first(getAll(ctx, s, func(f *Failover) []any {
		return []any{&f.Witness, &f.Secret, asTime(&f.PausedUntil), &f.Test, &f.Broken}
	},
		`SELECT witness, secret, paused_until, test, broken FROM failover`))
	if f == nil {
		return Failover{}, err
	}
	return *f, err
}

// SetFailover replaces them.
func (s *Store) SetFailover(ctx context.Context, f Failover) error {
	return s.set(ctx, `INSERT INTO failover VALUES (1, ?1, ?2, ?3, ?4, ?5) ON CONFLICT (id) DO UPDATE SET witness = ?1, secret = ?2, paused_until = ?3, test = ?4, broken = ?5`,
		f.Witness, f.Secret, millis(f.PausedUntil), f.Test, f.Broken)
}

// FormerManager is a server that the standby has replaced.
type FormerManager struct {
	Name    string
	Address netip.Addr
	Fence   string // standby.fence while it was the manager
	Listed  bool   // the zones name it as a name server, even if it is not a member
}

// FormerManagers returns them by name.
func (s *Store) FormerManagers(ctx context.Context) ([]FormerManager, error) {
	return getAll(ctx, s, func(f *FormerManager) []any { return []any{&f.Name, asAddr(&f.Address), &f.Fence, &f.Listed} },
		`SELECT name, address, fence, listed FROM former_manager ORDER BY name`)
}

// SetFormerManager records one, even while the manager waits for nodes after a takeover.
func (s *Store) SetFormerManager(ctx context.Context, f FormerManager) error {
	return s.note(ctx, `INSERT INTO former_manager VALUES (?1, ?2, ?3, ?4) ON CONFLICT (name) DO UPDATE SET address = ?2, fence = ?3, listed = ?4`,
		f.Name, addr(f.Address), f.Fence, f.Listed)
}

// ForgetProblems drops the alerts and the snapshot failure that a backup remembers. They may have ended long ago.
func (s *Store) ForgetProblems(ctx context.Context) error {
	return errors.Join(s.note(ctx, `UPDATE snapshot SET failed_at = 0, error = ''`), s.note(ctx, `DELETE FROM alert`))
}

// AddRejoinToken stores the token with which a replaced manager joins as the standby, unless it is there.
func (s *Store) AddRejoinToken(ctx context.Context, k *cluster.Token) error {
	return s.note(ctx, `INSERT INTO token (id, name, hash, address, start_from, rejoin, standby, created_at, expires_at) VALUES (?, ?, ?, ?, ?, '', 1, ?, ?) ON CONFLICT DO NOTHING`,
		k.ID, k.Name, k.Hash, addr(k.Address), string(cluster.FromNow), millis(k.CreatedAt), millis(k.ExpiresAt))
}
