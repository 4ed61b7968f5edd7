package database

import "context"

// EnabledEvents returns the names of the enabled events in a database.
func (s *Server) EnabledEvents(ctx context.Context, name string) ([]string, error) {
	rows, err := s.Query(ctx,
		"SELECT event_name FROM information_schema.events WHERE status = 'ENABLED' AND event_schema = "+QuoteText(name))
	var events []string
	for _, row := range rows {
		events = append(events, Columns(row)[0])
	}
	return events, err
}
