package database

import (
	"context"

	"iwx/lib/site"
	"iwx/lib/state"
)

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

// DumpAsEnabled makes the dumps that are written through this Server enable some events, like those of a suspension.
func (s *Server) DumpAsEnabled(events []site.Event) {
	var held state.DatabasePause
	for _, event := range events {
		held.Events = append(held.Events, [2]string{event.Database, event.Name})
	}
	if s.pauses == nil {
		s.pauses = map[string]state.DatabasePause{}
	}
	s.pauses[""] = held // No user has that name.
}
