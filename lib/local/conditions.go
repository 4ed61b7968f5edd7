package local

import (
	"iwx/lib/condition"
	"iwx/lib/condition/board"
)

// Conditions returns what the board of this server has. While its daemon is down, that is only which problems it had last.
func (s *Server) Conditions() ([]condition.Condition, error) {
	if s.Board != nil {
		return s.Board.Conditions(), nil
	}
	list, err := board.Read(s.Paths.Conditions)
	if len(list) > 0 && s.DaemonBegan().IsZero() {
		return board.Outdated(list), nil
	}
	return list, err
}
