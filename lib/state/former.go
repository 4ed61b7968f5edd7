package state

import (
	"context"
	"database/sql"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"iwx/lib/queue"
	"iwx/lib/site"
)

// FormerSite is a deleted site, with the settings that it had. Its home and its snapshots still belong to it.
type FormerSite struct {
	site.Site
	Pair        []byte    // its certificate and key, as PEM; empty for none
	Purged      bool      // its files were deleted, but its user had other sites
	WithAccount bool      // its whole account was deleted
	Seq         uint64    // the entry that deleted it
	Since       time.Time // from when on the user's files are this domain's: earlier than CreatedAt if it inherited them
}

// FormerSite returns the site with this domain that was deleted last, or nil.
func (s *Store) FormerSite(ctx context.Context, domain string) (*FormerSite, error) {
	return s.FormerSiteAt(ctx, domain, "")
}

// FormerSiteAt is FormerSite for the site of one user. If that user had none with this domain, it is FormerSite.
func (s *Store) FormerSiteAt(ctx context.Context, domain, user string) (*FormerSite, error) {
	return s.formerSite(ctx, `domain = ? ORDER BY user <> ?, seq DESC LIMIT 1`, domain, user)
}

// FormerSiteOfUser returns the deleted site that last had this user, or nil. If a site has taken the user
// over since, Domain is that site's.
func (s *Store) FormerSiteOfUser(ctx context.Context, user string) (*FormerSite, error) {
	return s.formerSite(ctx, `user = ? ORDER BY seq DESC LIMIT 1`, user)
}

// FormerDomains returns the domains of the deleted and renamed sites, by user.
func (s *Store) FormerDomains(ctx context.Context) (map[string][]string, error) {
	return get(ctx, s, func(t *tx) (map[string][]string, error) {
		return groups(t, `SELECT user, domain FROM former_site ORDER BY domain`)
	})
}

func (s *Store) formerSite(ctx context.Context, where string, args ...any) (*FormerSite, error) {
	columns := func(f *FormerSite) []any {
		return []any{asJSON(&f.Site), &f.Domain, asJSON(&f.Since), &f.Pair, &f.Purged, &f.Seq, &f.WithAccount}
	}
	return first(getAll(ctx, s, columns, `SELECT site, domain, json_quote(since), certificate, coalesce(json_extract(site, '$.purged'), 0), seq,
		EXISTS (SELECT 1 FROM former_site o WHERE o.user = f.user AND o.seq >= f.seq AND json_extract(o.site, '$.account_gone'))
		FROM former_site f WHERE `+where, args...))
}

// endSite removes a site that no server has any more, and records it as a former site.
func (t *tx) endSite(domain string) error {
	const ownZones = `zone WHERE name IN (SELECT name FROM site_name WHERE domain = ?1) AND coalesce(json_extract(zone, '$.alone'), 0) = 0`
	return t.execAll([]string{
		`INSERT OR IGNORE INTO former_uid SELECT uid FROM site WHERE domain = ?`,
		`INSERT OR REPLACE INTO former_site SELECT user, domain,
			coalesce((SELECT since FROM former_site f WHERE f.user = site.user AND f.domain = site.domain), json_extract(spec, '$.created_at'), '0001-01-01T00:00:00Z'),
			seq, json_set(json_remove(spec, '$.vhost', '$.pool', '$.gone'), '$.purged', purge AND (SELECT count(*) FROM site other WHERE other.uid = site.uid) > 1),
			coalesce((SELECT pem FROM certificate WHERE digest = json_extract(spec, '$.certificate')), x''),
			(SELECT json_group_object(name, zone) FROM ` + ownZones + `) FROM site WHERE domain = ?1`,
		`DELETE FROM ` + ownZones,
		`DELETE FROM site WHERE domain = ?`,
		`DELETE FROM site_here WHERE domain = ?`,
	}, domain)
}

// succeedFormerSite hands the user of a former site to s, unless s exists already. A revived site also gets
// its DNS records back.
func (t *tx) succeedFormerSite(s *site.Site, revived bool) error {
	if err := t.separateTraffic(s); err != nil {
		return err
	}
	if !revived {
		if err := t.recordReusedUser(s.User, s.Domain); err != nil {
			return err
		}
	}
	// From now on, the site decides whether the account's mail is suspended.
	if err := t.exec(touchMail+` WHERE ? IN (`+suspendedWithoutSites+`)`, s.User); err != nil {
		return err
	}
	if revived {
		if err := t.exec(`INSERT OR IGNORE INTO zone SELECT z.key, z.value FROM former_site, json_each(zones) z WHERE user = ? AND domain = ?`, s.User, s.Domain); err != nil {
			return err
		}
	}
	return t.exec(`UPDATE OR REPLACE former_site SET domain = ?2 WHERE user = ?1 AND NOT EXISTS (SELECT 1 FROM site WHERE user = ?1)
		AND NOT EXISTS (SELECT 1 FROM former_site WHERE user = ?1 AND domain = ?2)`, s.User, s.Domain)
}

// recordFormerSites is part of the migration that creates former_site: it finds the sites that were deleted
// before then in the baseline, which has every change of a site.
func (t *tx) recordFormerSites() error {
	type deletion struct {
		seq  uint64
		site site.Site
	}
	var found []deletion
	err := t.eachOrdered(`"gone":true`, func(seq uint64, _ time.Time, spec site.Spec) {
		if spec.Deleted {
			found = append(found, deletion{seq, spec.Site})
		}
	})
	for _, d := range found {
		if err == nil {
			err = t.exec(`INSERT OR REPLACE INTO former_site SELECT ?1, ?2,
				coalesce((SELECT since FROM former_site WHERE user = ?1 AND domain = ?2), json_extract(?4, '$.created_at')), ?3, ?4, x'', '{}'`,
				d.site.User, d.site.Domain, d.seq, jsonText{d.site})
		}
	}
	return err
}

// SitesAt returns the sites that a user had at an earlier time, according to the baseline.
func (s *Store) SitesAt(ctx context.Context, user string, at time.Time) (list []*site.Site, err error) {
	err = s.view(ctx, func(t *tx) error {
		return t.eachOrdered(`"user":"`+user+`"`, func(_ uint64, queued time.Time, spec site.Spec) {
			if spec.User != user || queued.After(at) {
				return
			}
			if list = slices.DeleteFunc(list, func(s *site.Site) bool { return s.Domain == spec.Domain }); !spec.Deleted {
				list = append(list, &spec.Site)
			}
		})
	})
	return list, err
}

// SitesLost returns the sites that a user had before a time, and that are not among present, according to the baseline.
// They were split off or deleted, and their files may still be in the user's directory; purged ones are left out.
func (s *Store) SitesLost(ctx context.Context, user string, present []*site.Site, at time.Time) (list []*site.Site, err error) {
	last := map[int64]site.Spec{} // by the time of creation, which a rename keeps
	err = s.view(ctx, func(t *tx) error {
		return t.eachOrdered(`"user":"`+user+`"`, func(_ uint64, queued time.Time, spec site.Spec) {
			id := spec.CreatedAt.UnixNano()
			isOldName := spec.Deleted && last[id].Domain != spec.Domain
			if spec.User == user && !queued.After(at) && !isOldName {
				last[id] = spec
			}
		})
	})
	if err != nil {
		return nil, err
	}
	uids := map[uint32]bool{} // Another UID is that of an earlier account with this name.
	for _, other := range present {
		id := other.CreatedAt.UnixNano()
		uids[last[id].UID] = true
		delete(last, id)
	}
	if len(last) == 0 {
		return nil, nil
	}
	purged, err := getAll(ctx, s, func(created *time.Time) []any { return []any{asJSON(created)} },
		`SELECT json_quote(json_extract(site, '$.created_at')) FROM former_site WHERE user = ? AND json_extract(site, '$.purged')`, user)
	if err != nil {
		return nil, err
	}
	for _, id := range slices.Sorted(maps.Keys(last)) {
		spec := last[id]
		if !uids[spec.UID] || spec.Deleted && slices.ContainsFunc(purged, spec.CreatedAt.Equal) {
			continue
		}
		if spec.Deleted { // Its database was dropped, so one with that name is a new one.
			spec.Database = ""
		}
		list = append(list, &spec.Site)
	}
	return list, nil
}

// A SiteEvent says whose a site was after one change of it.
type SiteEvent struct {
	At        time.Time
	Domain    string
	User      string
	UID       uint32
	Dir       string
	Created   time.Time
	Databases []string
	Deleted   bool
}

// SiteHistory returns every change of a site in the baseline, the oldest first.
func (s *Store) SiteHistory(ctx context.Context) (list []SiteEvent, err error) {
	err = s.view(ctx, func(t *tx) error {
		return t.eachOrdered(`"user":"`, func(_ uint64, queued time.Time, spec site.Spec) {
			list = append(list, SiteEvent{
				At: queued, Domain: spec.Domain, User: spec.User, UID: spec.UID, Dir: spec.Dir,
				Created: spec.CreatedAt, Databases: spec.DatabaseNames(), Deleted: spec.Deleted,
			})
		})
	})
	return list, err
}

// TakenOver returns when a domain last passed from the site of one account to that of another, according to the
// baseline, or the zero time if it never has. Earlier log lines belong to the previous owner.
func (s *Store) TakenOver(ctx context.Context, domain string) (at time.Time, err error) {
	var owner site.Account
	err = s.view(ctx, func(t *tx) error {
		return t.eachOrdered(`"domain":"`+domain+`"`, func(_ uint64, queued time.Time, spec site.Spec) {
			if spec.Domain != domain {
				return
			}
			if owner.User != "" && (spec.User != owner.User || spec.UID != owner.UID) {
				at = queued
			}
			owner = spec.Account
		})
	})
	return at, err
}

// SharedWildcard reports whether a site has ever been below a wildcard while its owner had that alias, according to the
// baseline. Either may have been renamed since.
func (s *Store) SharedWildcard(ctx context.Context, wildcard string, owner, guest *site.Site) (shared bool, err error) {
	var above, below bool
	err = s.view(ctx, func(t *tx) error {
		return t.eachOrdered(`"user":"`, func(_ uint64, _ time.Time, spec site.Spec) {
			is := func(s *site.Site) bool { return spec.User == s.User && spec.CreatedAt.Equal(s.CreatedAt) }
			if is(owner) {
				above = !spec.Deleted && slices.Contains(spec.Aliases, wildcard)
			} else if is(guest) {
				below = !spec.Deleted && site.Covers(wildcard, spec.Domain)
			}
			shared = shared || above && below
		})
	})
	return shared, err
}

// eachOrdered calls use for each site in those orders of a manager's baseline that contain a text, the oldest first.
func (t *tx) eachOrdered(text string, use func(seq uint64, queued time.Time, spec site.Spec)) error {
	return t.each(`SELECT seq, body FROM log WHERE kind = ? AND erased = 0 AND `+forBaseline+` AND instr(body, CAST(? AS BLOB))
		AND (SELECT role FROM identity) = 'manager' ORDER BY seq`, []any{queue.KindCommand, text}, func(r *sql.Rows) error {
		var seq uint64
		var body []byte
		if err := r.Scan(&seq, &body); err != nil {
			return err
		}
		var order site.Order
		command, err := queue.DecodeCommand(body)
		if err != nil || !slices.Equal(command.Argv, []string{"iwx-site", "apply"}) || json.Unmarshal(command.Stdin, &order) != nil {
			return nil // an administrator's own command
		}
		for _, spec := range order.Specs {
			use(seq, command.QueuedAt, spec)
		}
		return nil
	})
}
