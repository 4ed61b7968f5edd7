package state

import (
	"context"

	"iwx/lib/mail"
)

// receivesMail is the SQL condition for a mail domain whose mail is delivered here at present.
const receivesMail = `(NOT send_only OR move IS 'waiting')`

// routeColumns selects what routeFields scans.
const routeColumns = `send_only, filter IS NOT NULL, coalesce(nullif(filter, '[]'), 'null')`

func routeFields(r *mail.Route) []any { return []any{&r.SendOnly, &r.Filtered, asJSON(&r.FilterFrom)} }

// filterValue returns the value of mail_domain.filter for a route.
func filterValue(r mail.Route) any {
	if !r.Filtered {
		return nil
	}
	return jsonText{append([]string{}, r.FilterFrom...)}
}

// mailRoutes returns the value of mail.Directory.Routes.
func (t *tx) mailRoutes() (map[string]mail.Route, error) {
	fields := func(d *mail.HostedDomain) []any { return append([]any{&d.Name}, routeFields(&d.Route)...) }
	domains, err := all(t, fields, `SELECT name, `+routeColumns+` FROM mail_domain WHERE send_only OR filter IS NOT NULL`)
	routes := map[string]mail.Route{}
	for _, d := range domains {
		routes[d.Name] = d.Route
	}
	return routes, err
}

// LeavingMailDomains returns the domains for which mail.Directory.IsLeaving is true, sorted.
func (s *Store) LeavingMailDomains(ctx context.Context) ([]string, error) {
	return getAll(ctx, s, column[string], `SELECT name FROM mail_domain WHERE move = 'waiting' ORDER BY name`)
}

// FinishMailMove stops delivering the mail of a leaving domain here. It does nothing to any other domain.
func (s *Store) FinishMailMove(ctx context.Context, domain string) error {
	return s.changeMail(ctx, func(t *tx) error {
		return t.exec(`UPDATE mail_domain SET move = 'done' WHERE name = ? AND move = 'waiting'`, domain)
	})
}
