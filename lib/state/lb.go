package state

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/lb"
)

// Balancing returns the configuration of load balancing, the zero Setup if there is none.
func (s *Store) Balancing(ctx context.Context) (lb.Setup, error) { return get(ctx, s, (*tx).balancing) }

// balancing returns the setup of load balancing, with virtual IPs and policies sorted by address and port.
func (t *tx) balancing() (setup lb.Setup, err error) {
	err = t.row(`SELECT engine, external, stopped FROM balancing`, nil, []any{&setup.Engine, &setup.External, &setup.Stopped})
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return setup, err
	}
	setup.VIPs, err = all(t, func(v *lb.VIP) []any {
		addr := into[string](func(text string) error { return v.Addr.UnmarshalText([]byte(text)) }) // asAddr ignores errors
		return []any{addr, asTime(&v.AddedAt)}
	}, `SELECT addr, added_at FROM vip`)
	if err != nil {
		return setup, err
	}
	slices.SortFunc(setup.VIPs, func(a, b lb.VIP) int { return a.Addr.Compare(b.Addr) })
	if setup.Policies, err = all(t, object[lb.Policy], `SELECT policy FROM policy`); err != nil {
		return setup, err
	}
	slices.SortFunc(setup.Policies, func(a, b lb.Policy) int { return a.Key().Compare(b.Key()) })
	setup.Drains, err = t.drains()
	return setup, err
}

func (t *tx) drains() ([]lb.Drain, error) {
	return all(t, func(d *lb.Drain) []any { return []any{&d.Server, &d.Service, asTime(&d.Since), &d.Who, &d.Entry} }, `SELECT server, service, since, who, 0 AS entry FROM drain
		UNION ALL SELECT node, '', since, 'entry ' || seq, seq FROM turn WHERE drained = 1
		ORDER BY server, service, entry`)
}

// RoutedSites returns the sites for the scheduler lb.BySite, or nil if the setup does not use it.
func (s *Store) RoutedSites(ctx context.Context, setup *lb.Setup) (*lb.Sites, error) {
	if !setup.RoutesBySite() {
		return nil, nil
	}
	domains, err := s.SiteDomains(ctx)
	if err != nil {
		return nil, err
	}
	spread, err := get(ctx, s, func(t *tx) ([]string, error) {
		return t.names(`(SELECT domain AS name FROM site WHERE json_extract(spec, '$.spread'))`)
	})
	return &lb.Sites{Domains: domains, Spread: spread}, err
}

// Drained returns the ids of the servers that get no new connections for any service.
func (s *Store) Drained(ctx context.Context) (map[string]bool, error) {
	list, err := get(ctx, s, (*tx).drains)
	servers := map[string]bool{}
	for _, d := range list {
		if d.Service == "" {
			servers[d.Server] = true
		}
	}
	return servers, err
}

// ChangeBalancing passes the setup of load balancing to fn, and saves the result, in one transaction. If fn
// fails, nothing changes.
func (s *Store) ChangeBalancing(ctx context.Context, fn func(lb.Setup) (lb.Setup, error)) error {
	return s.update(ctx, func(t *tx) error {
		old, err := t.balancing()
		if err != nil {
			return err
		}
		setup, err := fn(old)
		if err != nil {
			return err
		}
		// Replace all rows: there are only a few.
		err = t.execAll([]string{`DELETE FROM policy`, `DELETE FROM vip`, `DELETE FROM drain`}) // policies refer to virtual IPs
		if err != nil {
			return err
		}
		err = t.exec(`INSERT INTO balancing (id, engine, external, stopped) VALUES (1, ?, ?, ?)
			ON CONFLICT DO UPDATE SET engine = excluded.engine, external = excluded.external, stopped = excluded.stopped`,
			setup.Engine, setup.External, setup.Stopped)
		for _, v := range setup.VIPs {
			if err == nil {
				err = t.exec(`INSERT INTO vip (addr, added_at) VALUES (?, ?)`, v.Addr.String(), millis(v.AddedAt))
			}
		}
		for i := range setup.Policies {
			if p := &setup.Policies[i]; err == nil {
				err = t.exec(`INSERT INTO policy (vip, port, policy) VALUES (?, ?, ?)`, p.VIP.String(), p.Port, jsonText{p})
			}
		}
		if err == nil {
			err = t.exec(`UPDATE turn SET drained = 0 WHERE drained = 1`)
		}
		for _, d := range setup.Drains {
			switch {
			case err != nil:
				return err
			case d.Entry != 0: // the drains of rolling entries are in the table of turns
				err = t.exec(`UPDATE turn SET drained = 1 WHERE seq = ? AND node = ?`, d.Entry, d.Server)
			default:
				err = t.exec(`INSERT INTO drain (server, service, since, who) VALUES (?, ?, ?, ?)`, d.Server, d.Service, millis(d.Since), d.Who)
			}
		}
		return err
	})
}

// formerSuffix follows a replaced manager's name, which serves as its ID in policies until it rejoins.
const formerSuffix = "(replaced)"

// EndPromoted is EndMembership for the node that has replaced the manager named former. If sites are routed to
// servers, the node keeps its share, and does not inherit that manager's drains. Call it only after Recover.
// Repeating it changes nothing.
func (s *Store) EndPromoted(ctx context.Context, id, former, by string, at time.Time) error {
	return s.endMembership(ctx, id, cluster.Deleted, by, at, func(t *tx) error {
		if n, err := first(t.nodes(`WHERE id = ? AND `+belongs, id)); n == nil {
			return err
		}
		if setup, err := t.balancing(); err != nil || !setup.RoutesBySite() {
			return err
		}
		return errors.Join(t.moveShare(lb.ManagerID, former+formerSuffix), t.moveShare(id, lb.ManagerID),
			t.exec(`DELETE FROM drain WHERE server = ?`, lb.ManagerID))
	})
}

// moveShare changes a server's ID in the weights and members of the policies that route by site. A policy for the
// manager alone stays with that role, since it would have no server left.
func (t *tx) moveShare(from, to string) error {
	setup, err := t.balancing()
	for _, p := range setup.Policies {
		if p.Scheduler != lb.BySite || slices.Equal(p.Only, []string{lb.ManagerID}) {
			continue
		}
		if weight, given := p.Weights[from]; given {
			delete(p.Weights, from)
			p.Weights[to] = weight
		}
		if i := slices.Index(p.Only, from); i >= 0 {
			p.Only[i] = to
		}
		err = errors.Join(err, t.exec(`UPDATE policy SET policy = ? WHERE vip = ? AND port = ?`, jsonText{p.WithDefaults()}, p.VIP.String(), p.Port))
	}
	return err
}
