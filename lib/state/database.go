package state

import "context"

// DatabasePause lists what iwx has changed on the database server because sites of one user are suspended.
type DatabasePause struct {
	Accounts [][2]string `json:"accounts,omitempty"` // locked, each as user and host
	Events   [][2]string `json:"events,omitempty"`   // disabled, each as database and name
}

// DatabasePauses returns the pauses that are not empty, by user.
func (s *Store) DatabasePauses(ctx context.Context) (map[string]DatabasePause, error) {
	return objects[DatabasePause](ctx, s, `SELECT user, pause FROM database_pause`)
}

// SetDatabasePause saves the pause of a user.
func (s *Store) SetDatabasePause(ctx context.Context, user string, p DatabasePause) error {
	if len(p.Accounts)+len(p.Events) == 0 {
		return s.note(ctx, `DELETE FROM database_pause WHERE user = ?`, user)
	}
	return s.note(ctx, `INSERT INTO database_pause (user, pause) VALUES (?1, ?2) ON CONFLICT DO UPDATE SET pause = ?2 WHERE pause <> ?2`, user, jsonText{&p})
}

// HasQueryLimits reports whether a site has a limit of its own on the time of its queries.
func (s *Store) HasQueryLimits(ctx context.Context) (bool, error) {
	return getOne[bool](ctx, s, `SELECT EXISTS (SELECT 1 FROM site WHERE json_extract(spec, '$.query_timeout') > 0)`)
}
