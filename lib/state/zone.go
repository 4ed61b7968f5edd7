package state

import (
	"context"
	"net/netip"
	"slices"

	"iwx/lib/dns"
	"iwx/lib/mail"
	"iwx/lib/sys/lists"
)

// Zones returns the zones that the administrator has changed or made, by name.
func (s *Store) Zones(ctx context.Context) ([]dns.Zone, error) {
	return getAll(ctx, s, object[dns.Zone], `SELECT zone FROM zone ORDER BY name`)
}

// ZonesWhere returns those of Zones whose names want accepts. It decodes no others.
func (s *Store) ZonesWhere(ctx context.Context, want func(name string) bool) ([]dns.Zone, error) {
	return get(ctx, s, func(t *tx) ([]dns.Zone, error) {
		names, err := t.names(`zone`)
		if err != nil {
			return nil, err
		}
		names = slices.DeleteFunc(names, func(name string) bool { return !want(name) })
		return all(t, object[dns.Zone], `SELECT zone FROM zone WHERE name IN (SELECT value FROM json_each(?)) ORDER BY name`, jsonText{names})
	})
}

// Zone returns the one of Zones with a name; nil if there is none.
func (s *Store) Zone(ctx context.Context, name string) (*dns.Zone, error) {
	return first(getAll(ctx, s, object[dns.Zone], `SELECT zone FROM zone WHERE name = ?`, name))
}

// PutZone saves a zone, in place of the one with that name. Repeating it changes nothing.
func (s *Store) PutZone(ctx context.Context, z *dns.Zone) error {
	return s.set(ctx, putZone, z.Name, jsonText{z})
}

const putZone = `INSERT INTO zone (name, zone) VALUES (?1, ?2) ON CONFLICT DO UPDATE SET zone = ?2`

// keepZone lets the zone ?1 outlive its site.
const keepZone = `INSERT INTO zone VALUES (?1, json_object('name', ?1, 'alone', json('true'), 'kept', json('true')))
	ON CONFLICT DO UPDATE SET zone = json_patch(zone, excluded.zone)`

// rejoinZones undoes keepZone for names that a site has again, unless the zone is another account's.
func (t *tx) rejoinZones(user string, names []string) error {
	const kept = ` WHERE name IN (SELECT value FROM json_each(?2)) AND zone ->> 'kept'
		AND NOT EXISTS (SELECT 1 FROM domain_owner o WHERE o.name = zone.name AND user <> ?1)`
	return t.execAll([]string{
		`DELETE FROM zone` + kept + ` AND zone ->> 'sets' IS NULL AND zone ->> 'shift' IS NULL`,
		`UPDATE zone SET zone = json_remove(zone, '$.alone', '$.kept')` + kept,
	}, user, jsonText{names})
}

// zoneDependents selects the mail domains and zones that lie in the zone ?1, or have a mail or name server there.
const zoneDependents = `SELECT name FROM (SELECT name FROM mail_domain UNION SELECT name FROM zone) WHERE name GLOB '*.' || ?1
	UNION SELECT name ` + serverRecords + ` AND instr(zone, ?1) AND ' ' || d.value GLOB '*[ .]' || ?1 || '.'`

// serverRecords has a row for each MX and NS record, with its data in d.value.
const serverRecords = `FROM zone, json_each(zone, '$.sets') s, json_each(s.value, '$.data') d
	WHERE (instr(zone, '"MX"') OR instr(zone, '"NS"')) AND s.value ->> 'type' IN ('MX', 'NS')`

// ServerNames returns the hosts that the administrator's MX and NS records name outside their own zones.
func (s *Store) ServerNames(ctx context.Context) ([]string, error) {
	data, err := getAll(ctx, s, column[string], `SELECT DISTINCT d.value `+serverRecords+` AND ' ' || d.value NOT GLOB '*[ .]' || name || '.'`)
	return lists.Map(data, dns.Target), err
}

// ZonesMentioning returns the stored zones whose records have a domain, or a name below it, in their data. It may
// return others too.
func (s *Store) ZonesMentioning(ctx context.Context, domain string) ([]string, error) {
	return getAll(ctx, s, column[string], `SELECT name FROM zone WHERE instr(lower(zone), ?)`, domain+`."`)
}

// ClusterAddresses returns the addresses that RememberAddresses has been given.
func (s *Store) ClusterAddresses(ctx context.Context) ([]netip.Addr, error) {
	texts, err := getAll(ctx, s, column[string], `SELECT address FROM cluster_address ORDER BY address`)
	if err != nil {
		return nil, err
	}
	addresses := make([]netip.Addr, len(texts))
	for i, text := range texts {
		if addresses[i], err = netip.ParseAddr(text); err != nil {
			return nil, err
		}
	}
	return addresses, nil
}

// RememberAddresses records that the cluster has some addresses, so that records with them can be found when it has
// given them up. Repeating it changes nothing.
func (s *Store) RememberAddresses(ctx context.Context, addresses []netip.Addr) error {
	return s.set(ctx, rememberAddresses, jsonText{addresses})
}

const rememberAddresses = `INSERT OR IGNORE INTO cluster_address SELECT value FROM json_each(?)`

// ZonesNeedUpgrade reports whether the zones are still as an earlier version has left them; see dns.Zone.Upgrade.
func (s *Store) ZonesNeedUpgrade(ctx context.Context) (due bool, err error) {
	err = s.getRow(ctx, `SELECT EXISTS (SELECT 1 FROM zone_upgrade)`, &due)
	return due, err
}

// UpgradeZones saves the converted zones and the cluster's present addresses, unless another process has been faster.
func (s *Store) UpgradeZones(ctx context.Context, zones []dns.Zone, addresses []netip.Addr) error {
	return s.update(ctx, func(t *tx) error {
		wasDue, err := t.changes(`DELETE FROM zone_upgrade`)
		if err != nil || !wasDue {
			return err
		}
		for i := range zones {
			if err := t.exec(putZone, zones[i].Name, jsonText{&zones[i]}); err != nil {
				return err
			}
		}
		return t.exec(rememberAddresses, jsonText{addresses})
	})
}

// CustomDomains returns the domains whose records may disagree with the cluster, since not all of them are generated.
func (s *Store) CustomDomains(ctx context.Context) ([]string, error) {
	return getAll(ctx, s, column[string], `SELECT name FROM zone UNION SELECT name FROM mail_domain WHERE send_only OR derived IS NOT 1`)
}

// ZoneMail is a mail domain without its lists. See dns.MailDomain for Copied and Moved.
type ZoneMail struct {
	mail.HostedDomain
	Copied, Moved bool
}

// ZoneMailWhere returns the mail domains whose names want accepts, sorted.
func (s *Store) ZoneMailWhere(ctx context.Context, want func(name string) bool) ([]ZoneMail, error) {
	return get(ctx, s, func(t *tx) ([]ZoneMail, error) {
		names, err := t.names(`mail_domain`)
		if names = lists.Filter(names, want); len(names) == 0 {
			return nil, err
		}
		fields := func(d *ZoneMail) []any {
			return append([]any{&d.Name, &d.Key, &d.Copied, &d.Moved}, routeFields(&d.Route)...)
		}
		return all(t, fields, `SELECT name, dkim, derived IS NOT 1, send_only AND move IS NOT NULL, `+routeColumns+`
			FROM mail_domain WHERE name IN (SELECT value FROM json_each(?)) ORDER BY name`, jsonText{names})
	})
}

// SetMailCopied sets ZoneMail.Copied for some mail domains. Repeating it changes nothing.
func (s *Store) SetMailCopied(ctx context.Context, domains []string, copied bool) error {
	return s.set(ctx, `UPDATE mail_domain SET derived = ? WHERE name IN (SELECT value FROM json_each(?))`, !copied, jsonText{domains})
}

// DeleteZone deletes a zone that the administrator has changed or made. Repeating it changes
// nothing.
func (s *Store) DeleteZone(ctx context.Context, name string) error {
	return s.update(ctx, func(t *tx) error {
		if err := t.exec(`DELETE FROM zone WHERE name = ?`, name); err != nil {
			return err
		}
		return t.pruneOwners()
	})
}

// ZonesRevision returns a number that is raised in each transaction that changes which
// zones there are or what is in them, as far as that is in the state: Zones,
// AdoptedZones and SiteNames. some reports whether there is a zone to serve.
func (s *Store) ZonesRevision(ctx context.Context) (revision uint64, some bool, err error) {
	err = s.getRow(ctx, `SELECT revision, EXISTS (SELECT 1 FROM adopted_zone)
		OR EXISTS (SELECT 1 FROM site_name JOIN site USING (domain) WHERE `+notGone+`)
		OR EXISTS (SELECT 1 FROM zone WHERE json_extract(zone, '$.alone')) FROM zones_revision`, &revision, &some)
	return revision, some, err
}

// ZoneKey is the DNSSEC key of a zone. It stays when the zone is no longer signed.
type ZoneKey struct {
	Zone   string
	Key    *dns.SigningKey
	Active bool // the zone is signed with it
	Parent dns.Delegation
}

// ZoneKeys returns the keys of all zones that were ever signed, by name.
func (s *Store) ZoneKeys(ctx context.Context) (map[string]ZoneKey, error) {
	list, err := getAll(ctx, s, func(k *ZoneKey) []any { return []any{&k.Zone, asJSON(&k.Key), &k.Active, asJSON(&k.Parent)} },
		`SELECT zone, key, active, parent FROM zone_key`)
	keys := lists.ByKey(list, func(k ZoneKey) string { return k.Zone })
	return keys, err
}

// SetZoneKey turns the signing of a zone on or off. It never replaces a key that the zone has.
func (s *Store) SetZoneKey(ctx context.Context, k ZoneKey) error {
	return s.set(ctx, `INSERT INTO zone_key (zone, key, active) VALUES (?1, ?2, ?3) ON CONFLICT DO UPDATE SET active = ?3`, k.Zone, jsonText{k.Key}, k.Active)
}

// SetDelegation records what the parent of a zone with a key publishes.
func (s *Store) SetDelegation(ctx context.Context, zone string, parent dns.Delegation) error {
	return s.note(ctx, `UPDATE zone_key SET parent = ?2 WHERE zone = ?1`, zone, jsonText{&parent})
}
