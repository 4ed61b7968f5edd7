package state

import (
	"context"
	"reflect"

	"iwx/lib/mail"
)

// receivesMail is the SQL condition for a mail domain whose mail is delivered here at present.
const receivesMail = `(NOT send_only AND move IS NOT 'arriving' OR move IS 'waiting')`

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

// formerFilters returns the value of mail.Directory.FormerFilters.
func (t *tx) formerFilters() (map[string][]string, error) {
	return groups(t, `SELECT name, value FROM mail_domain, json_each(former_filter) WHERE move = 'waiting'`)
}

// selectRouting selects what routingFields scans.
const selectRouting = `SELECT name, send_only, filter IS NOT NULL, coalesce(move IN ('waiting', 'done'), 0), move IS 'waiting',
	move IS 'arriving', coalesce(filter, former_filter) IS NOT NULL, filter_hosts, mx FROM mail_domain `

func routingFields(r *mail.Routing) []any {
	return []any{&r.Domain, &r.SendOnly, &r.Filtered, &r.Moved, &r.Leaving, &r.Arriving, &r.HasFilter, asJSON(&r.FilterHosts), asJSON(&r.Last)}
}

// MailRoutings returns the routing of all mail domains, sorted.
func (s *Store) MailRoutings(ctx context.Context) ([]mail.Routing, error) {
	return getAll(ctx, s, routingFields, selectRouting+`ORDER BY name`)
}

// NotableMailRoutings is MailRoutings without most of the domains whose MX record agrees with their route. SQLite
// refuses the query unless its condition is that of the index.
func (s *Store) NotableMailRoutings(ctx context.Context) ([]mail.Routing, error) {
	return getAll(ctx, s, routingFields, selectRouting+`INDEXED BY mail_domain_notable
		WHERE move = 'waiting' OR coalesce(filter, former_filter) IS NOT NULL
		OR instr(mx, iif(send_only, '"here":true', '"here":false')) OR instr(mx, '"doubt"') OR instr(mx, '"unsteady"') ORDER BY name`)
}

// ChangeMailRouting passes the routing of a domain to change, saves what that has done to Leaving, Arriving, HasFilter,
// FilterHosts and Last, and returns the result. change also learns whether a domain that has moved still has addresses. It
// returns nil if there is no such domain. changed says that the mail has another revision now.
func (s *Store) ChangeMailRouting(ctx context.Context, domain string, change func(r *mail.Routing, hasAddresses bool)) (r *mail.Routing, changed bool, err error) {
	err = s.update(ctx, func(t *tx) (err error) {
		r, err = first(all(t, routingFields, selectRouting+`WHERE name = ?`, domain))
		if err != nil || r == nil {
			return err
		}
		before, hasAddresses := *r, false
		if r.Moved {
			const query = `SELECT EXISTS (SELECT 1 FROM mail_address WHERE name GLOB '*@' || ?)`
			if err := t.row(query, []any{domain}, []any{&hasAddresses}); err != nil {
				return err
			}
		}
		change(r, hasAddresses)
		if reflect.DeepEqual(before, *r) {
			return nil
		}
		if err := t.putMailRouting(r); err != nil {
			return err
		}
		// The revision also tells the daemon to look more often while mail is refused.
		changed = r.Leaving != before.Leaving || r.Arriving != before.Arriving || r.HasFilter != before.HasFilter ||
			r.Refuses() != before.Refuses()
		if !changed {
			return nil
		}
		return t.exec(newMailRevision)
	})
	return r, changed, err
}

func (t *tx) putMailRouting(r *mail.Routing) error {
	var hosts any
	if len(r.FilterHosts) > 0 {
		hosts = jsonText{r.FilterHosts}
	}
	return t.exec(`UPDATE mail_domain SET move = CASE WHEN ?2 THEN 'waiting' WHEN move = 'waiting' THEN 'done'
			WHEN move = 'arriving' AND NOT ?6 THEN NULL ELSE move END,
		former_filter = iif(?3, former_filter, NULL), filter_hosts = ?4, mx = ?5 WHERE name = ?1`,
		r.Domain, r.Leaving, r.HasFilter, hosts, jsonText{r.Last}, r.Arriving)
}
