package state

import (
	"context"
	"time"

	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/lists"
)

// SiteHere is a site as it was last applied on this server.
type SiteHere struct {
	site.Spec
	WebServer string // as in site.Order
}

// Specs returns the specs of a server's sites.
func Specs(here []SiteHere) []site.Spec {
	return lists.Map(here, func(s SiteHere) site.Spec { return s.Spec })
}

// SitesHere returns the sites that this server has, by domain.
func (s *Store) SitesHere(ctx context.Context) ([]SiteHere, error) { return s.sitesHere(ctx, `TRUE`) }

// SitesWithJobs returns those of SitesHere that have a crontab.
func (s *Store) SitesWithJobs(ctx context.Context) ([]SiteHere, error) {
	return s.sitesHere(ctx, hasCrontab)
}

// SitesWithKeys returns those of SitesHere that have or had SSH keys.
func (s *Store) SitesWithKeys(ctx context.Context) ([]SiteHere, error) {
	return s.sitesHere(ctx, hasKeys)
}

// The conditions of the indexes site_here_crontab and site_here_keys.
const (
	hasCrontab = `json_extract(spec, '$.crontab') IS NOT NULL`
	hasKeys    = `json_extract(spec, '$.keys') IS NOT NULL`
)

// SiteOutlines is SitesHere with only Domain, Aliases, UID, Certificate and Suspended, which an index has.
func (s *Store) SiteOutlines(ctx context.Context) ([]site.Spec, error) {
	return getAll(ctx, s, func(o *site.Spec) []any {
		return []any{&o.Domain, asJSON(&o.Aliases), &o.UID, &o.Certificate, &o.Suspended}
	}, siteOutlines)
}

const siteOutlines = `SELECT domain, json_extract(spec, '$.aliases'), json_extract(spec, '$.uid'), coalesce(json_extract(spec, '$.certificate'), ''), coalesce(json_extract(spec, '$.suspended'), 0)
	FROM site_here ORDER BY domain`

func (s *Store) sitesHere(ctx context.Context, where string) ([]SiteHere, error) {
	return getAll(ctx, s, func(here *SiteHere) []any { return []any{&here.WebServer, asSpec(&here.Spec)} }, `SELECT server, spec FROM site_here WHERE `+where+` ORDER BY domain`)
}

// SetSitesHere records the sites that a former manager has, in its new state as a node. Repeating it is safe.
func (s *Store) SetSitesHere(ctx context.Context, sites []SiteHere) error {
	return s.update(ctx, func(t *tx) error {
		for _, here := range sites {
			if err := t.putHere([]site.Spec{here.Spec}, here.WebServer); err != nil {
				return err
			}
		}
		return nil
	})
}

// putHere records the specs that this server has applied. It removes sites that are Deleted.
func (t *tx) putHere(specs []site.Spec, webServer string) error {
	for i := range specs {
		spec := &specs[i]
		if spec.Deleted {
			if err := t.exec(`DELETE FROM site_here WHERE domain = ?`, spec.Domain); err != nil {
				return err
			}
			continue
		}
		// An empty shared crontab puts a site that only has its own into the index site_here_crontab.
		if err := t.exec(`INSERT INTO site_here (domain, server, spec) VALUES (?1, ?2, iif(?4, json_insert(?3, '$.crontab', ''), ?3))
			ON CONFLICT DO UPDATE SET server = ?2, spec = excluded.spec`, spec.Domain, webServer, jsonText{spec}, spec.OwnCrontab != ""); err != nil {
			return err
		}
	}
	return nil
}

// OpDone reports whether one of our own tools has done the work with this
// digest (of its arguments and standard input) under the op id.
func (s *Store) OpDone(ctx context.Context, op queue.OpID, digest queue.Hash) (bool, error) {
	return getOne[bool](ctx, s, `SELECT EXISTS (SELECT 1 FROM op WHERE op = ? AND digest = ?)`, op.String(), digest[:])
}

// RecordOp notes that the work is done. Noting it twice changes nothing.
func (s *Store) RecordOp(ctx context.Context, op queue.OpID, digest queue.Hash, at time.Time) error {
	return s.set(ctx, `INSERT OR IGNORE INTO op (op, digest, at) VALUES (?, ?, ?)`, op.String(), digest[:], millis(at))
}

// SiteOp is an order that this server has carried out.
type SiteOp struct {
	Op        queue.OpID
	Digest    queue.Hash  // of the order
	WebServer string      // as in the order
	Specs     []site.Spec // what it has now; those that are Deleted, no more
	At        time.Time
}

// SitesApplied records an order that has been carried out. Repeating it is safe.
func (s *Store) SitesApplied(ctx context.Context, o *SiteOp) error {
	return s.update(ctx, func(t *tx) error {
		if err := t.putHere(o.Specs, o.WebServer); err != nil {
			return err
		}
		return t.exec(`INSERT OR IGNORE INTO op (op, digest, at) VALUES (?, ?, ?)`, o.Op.String(), o.Digest[:], millis(o.At))
	})
}
