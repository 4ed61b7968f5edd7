package state

import (
	"context"
	"database/sql"
	"errors"
	"slices"

	"iwx/lib/lb"
)

// Balancing returns the configuration of load balancing, the zero Setup if there is none.
func (s *Store) Balancing(ctx context.Context) (lb.Setup, error) { return get(ctx, s, (*tx).balancing) }

// balancing returns the setup of load balancing as it applies with this server as the manager.
func (t *tx) balancing() (lb.Setup, error) {
	stored, err := t.storedBalancing()
	if err != nil {
		return stored, err
	}
	manager, err := t.managerID()
	return stored.ForManager(manager), err
}

// storedBalancing returns the setup of load balancing, with virtual IPs and policies sorted by address and port.
func (t *tx) storedBalancing() (setup lb.Setup, err error) {
	err = t.row(`SELECT engine, external, stopped FROM balancing`, nil, []any{&setup.Engine, &setup.External, &setup.Stopped})
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return setup, err
	}
	setup.VIPs, err = all(t, func(v *lb.VIP) []any {
		addr := into[string](func(text string) error { return v.Addr.UnmarshalText([]byte(text)) }) // asAddr ignores errors
		return []any{addr, asTime(&v.AddedAt), &v.Publish}
	}, `SELECT addr, added_at, publish FROM vip`)
	if err != nil {
		return setup, err
	}
	slices.SortFunc(setup.VIPs, func(a, b lb.VIP) int { return a.Addr.Compare(b.Addr) })
	err = t.readPools(&setup)
	return setup, err
}

// readPools fills in the policies and drains of a setup. Migration 39 calls it and savePools, so neither may use a
// later column.
func (t *tx) readPools(setup *lb.Setup) (err error) {
	setup.Policies, err = all(t, object[lb.Policy], `SELECT policy FROM policy`)
	if err != nil {
		return err
	}
	slices.SortFunc(setup.Policies, func(a, b lb.Policy) int { return a.Key().Compare(b.Key()) })
	setup.Drains, err = t.drains()
	return err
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
	servers := map[string]bool{}
	err := s.view(ctx, func(t *tx) error {
		drains, err := t.drains()
		if err != nil || len(drains) == 0 {
			return err
		}
		manager, err := t.managerID()
		for _, d := range (lb.Setup{Drains: drains}).ForManager(manager).Drains {
			if d.Service == "" {
				servers[d.Server] = true
			}
		}
		return err
	})
	return servers, err
}

// ChangeBalancing passes the setup of load balancing to fn, and saves the result, in one transaction. If fn
// fails, nothing changes.
func (s *Store) ChangeBalancing(ctx context.Context, fn func(lb.Setup) (lb.Setup, error)) error {
	return s.update(ctx, func(t *tx) error {
		stored, err := t.storedBalancing()
		if err != nil {
			return err
		}
		current, err := t.balancing() // fn may change it in place
		if err != nil {
			return err
		}
		changed, err := fn(current)
		if err != nil {
			return err
		}
		manager, err := t.managerID()
		if err != nil {
			return err
		}
		return t.saveBalancing(changed.ForStorage(manager, stored))
	})
}

// saveBalancing replaces all rows of the setup: there are only a few.
func (t *tx) saveBalancing(setup lb.Setup) error {
	err := t.execAll([]string{
		`DELETE FROM policy`, // before the virtual IPs that they refer to
		`DELETE FROM vip`,
	})
	if err != nil {
		return err
	}
	err = t.exec(`INSERT INTO balancing (id, engine, external, stopped) VALUES (1, ?, ?, ?)
		ON CONFLICT DO UPDATE SET engine = excluded.engine, external = excluded.external, stopped = excluded.stopped`,
		setup.Engine, setup.External, setup.Stopped)
	if err != nil {
		return err
	}
	for _, vip := range setup.VIPs {
		err := t.exec(`INSERT INTO vip (addr, added_at, publish) VALUES (?, ?, ?)`,
			vip.Addr.String(), millis(vip.AddedAt), string(vip.Publish))
		if err != nil {
			return err
		}
	}
	return t.savePools(setup)
}

// savePools replaces the policies and drains.
func (t *tx) savePools(setup lb.Setup) error {
	err := t.execAll([]string{`DELETE FROM policy`, `DELETE FROM drain`, `UPDATE turn SET drained = 0 WHERE drained = 1`})
	if err != nil {
		return err
	}
	for i := range setup.Policies {
		policy := &setup.Policies[i]
		err := t.exec(`INSERT INTO policy (vip, port, policy) VALUES (?, ?, ?)`, policy.VIP.String(), policy.Port, jsonText{policy})
		if err != nil {
			return err
		}
	}
	for _, drain := range setup.Drains {
		if err := t.saveDrain(drain); err != nil {
			return err
		}
	}
	return nil
}

// endOneServerByDefault lets the policies that use one server only by default use all of them. The mailboxes of iwx-mail
// are safe that way, because the nodes proxy every connection to the manager.
func (t *tx) endOneServerByDefault() error {
	return t.exec(`UPDATE policy SET policy = json_remove(policy, '$.one_server', '$.one_server_by_default')
		WHERE json_extract(policy, '$.one_server_by_default')`)
}

// saveDrain stores a drain. Those of rolling entries are in the table of turns.
func (t *tx) saveDrain(d lb.Drain) error {
	if d.Entry != 0 {
		return t.exec(`UPDATE turn SET drained = 1 WHERE seq = ? AND node = ?`, d.Entry, d.Server)
	}
	return t.exec(`INSERT INTO drain (server, service, since, who) VALUES (?, ?, ?, ?)`, d.Server, d.Service, millis(d.Since), d.Who)
}
