package state

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/sys/fault"
)

// Ban blocks the web and mail visitors from a network.
type Ban struct {
	Network      netip.Prefix
	Since, Until time.Time // Until is zero if it does not expire
	Who, Reason  string
}

// MaxBans limits the number of bans, since every server's profile has all of them.
const MaxBans = 20000

// Bans returns the bans, sorted by network. The manager's daemon deletes those that have expired.
func (s *Store) Bans(ctx context.Context) ([]Ban, error) {
	list, err := getAll(ctx, s, func(b *Ban) []any {
		return []any{asAddr(&b.Network), asTime(&b.Since), asTime(&b.Until), &b.Who, &b.Reason}
	}, `SELECT network, since, until, who, reason FROM ban`)
	slices.SortFunc(list, func(a, b Ban) int { return a.Network.Compare(b.Network) })
	return list, err
}

// AddBans stores bans, all or none. An existing one is never shortened, so that a script cannot undo an
// administrator's; longer lists those that last longer than was asked.
func (s *Store) AddBans(ctx context.Context, bans []Ban) (longer []netip.Prefix, err error) {
	err = s.update(ctx, func(t *tx) error {
		for _, b := range bans {
			changed, err := t.changes(`INSERT INTO ban VALUES (?1, ?2, ?3, ?4, ?5) ON CONFLICT DO UPDATE
				SET until = ?3, who = ?4, reason = coalesce(nullif(?5, ''), reason) WHERE ?3 = 0 OR until BETWEEN 1 AND ?3`,
				b.Network.String(), millis(b.Since), millis(b.Until), b.Who, b.Reason)
			if err != nil {
				return err
			}
			if !changed {
				longer = append(longer, b.Network)
			}
		}
		var n int
		if err := t.row(`SELECT count(*) FROM ban`, nil, []any{&n}); err != nil || n <= MaxBans {
			return err
		}
		return fault.Hint(fault.New(fault.Failed, "that would make %d bans; the limit is %d", n, MaxBans), "ban whole networks, or let bans expire with --for")
	})
	return longer, err
}

// DeleteBans lifts the bans of exactly these networks.
func (s *Store) DeleteBans(ctx context.Context, networks []netip.Prefix) error {
	return s.set(ctx, `DELETE FROM ban WHERE network IN (SELECT value FROM json_each(?))`, jsonText{networks})
}

// ExpireBans lifts the bans whose time has passed.
func (s *Store) ExpireBans(ctx context.Context, now time.Time) error {
	return s.set(ctx, `DELETE FROM ban WHERE until BETWEEN 1 AND ?`, millis(now))
}

// LimitsLogins reports whether a site has a limit on logins.
func (s *Store) LimitsLogins(ctx context.Context) (bool, error) {
	return getOne[bool](ctx, s, `SELECT EXISTS (SELECT 1 FROM site WHERE json_extract(spec, '$.login_limit') IS NOT NULL)`)
}
