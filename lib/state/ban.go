package state

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Ban blocks the web and mail visitors from a network, or the web visitors with a user agent.
type Ban struct {
	Network      netip.Prefix
	Agent        string    // instead of Network: part of the User-Agent header, in lower case
	Since, Until time.Time // Until is zero if it does not expire
	Who, Reason  string
}

// key is what the column network has.
func (b Ban) key() string {
	if b.Agent != "" {
		return "agent:" + b.Agent
	}
	return b.Network.String()
}

// String says who is banned.
func (b Ban) String() string {
	if b.Network.IsSingleIP() {
		return b.Network.Addr().String()
	}
	return b.key()
}

// MaxAgents limits the bans of user agents, since web servers compare each with every request.
const MaxAgents = 200

// MaxBans limits the number of bans, since every server's profile has all of them.
const MaxBans = 20000

// Bans returns the bans, sorted by network. The manager's daemon deletes those that have expired.
func (s *Store) Bans(ctx context.Context) ([]Ban, error) {
	list, err := getAll(ctx, s, func(b *Ban) []any {
		return []any{asAddr(&b.Network), &b.Agent, asTime(&b.Since), asTime(&b.Until), &b.Who, &b.Reason}
	}, `SELECT network, iif(network LIKE 'agent:%', substr(network, 7), ''), since, until, who, reason FROM ban`)
	slices.SortFunc(list, func(a, b Ban) int { return cmp.Or(cmp.Compare(a.Agent, b.Agent), a.Network.Compare(b.Network)) })
	return list, err
}

// AddBans stores bans, all or none. An existing one is never shortened, so that a script cannot undo an
// administrator's; longer lists those that last longer than was asked.
func (s *Store) AddBans(ctx context.Context, bans []Ban) (longer []Ban, err error) {
	err = s.update(ctx, func(t *tx) error {
		for _, b := range bans {
			changed, err := t.changes(`INSERT INTO ban VALUES (?1, ?2, ?3, ?4, ?5) ON CONFLICT DO UPDATE
				SET until = ?3, who = ?4, reason = coalesce(nullif(?5, ''), reason) WHERE ?3 = 0 OR until BETWEEN 1 AND ?3`,
				b.key(), millis(b.Since), millis(b.Until), b.Who, b.Reason)
			if err != nil {
				return err
			}
			if !changed {
				longer = append(longer, b)
			}
		}
		var n, agents int
		err := t.row(`SELECT count(*), count(*) FILTER (WHERE network LIKE 'agent:%') FROM ban`, nil, []any{&n, &agents})
		if agents > MaxAgents {
			return fault.Hint(fault.New(fault.Failed, "that would ban %d user agents; the limit is %d", agents, MaxAgents), "iwx-lb unban --agent TEXT")
		}
		if n > MaxBans {
			return fault.Hint(fault.New(fault.Failed, "that would make %d bans; the limit is %d", n, MaxBans), "ban whole networks, or let bans expire with --for")
		}
		return err
	})
	return longer, err
}

// DeleteBans lifts exactly these bans.
func (s *Store) DeleteBans(ctx context.Context, bans []Ban) error {
	return s.set(ctx, `DELETE FROM ban WHERE network IN (SELECT value FROM json_each(?))`, jsonText{lists.Map(bans, Ban.key)})
}

// ExpireBans lifts the bans whose time has passed.
func (s *Store) ExpireBans(ctx context.Context, now time.Time) error {
	return s.set(ctx, `DELETE FROM ban WHERE until BETWEEN 1 AND ?`, millis(now))
}

// LimitsLogins reports whether a site has a limit on logins or a shield.
func (s *Store) LimitsLogins(ctx context.Context) (bool, error) {
	return getOne[bool](ctx, s, `SELECT EXISTS (`+guardedSites+`)`)
}

const guardedSites = `SELECT domain FROM site
	WHERE coalesce(json_extract(spec, '$.login_limit'), json_extract(spec, '$.shield')) IS NOT NULL`
