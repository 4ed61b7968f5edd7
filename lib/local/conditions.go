package local

import (
	"iwx/lib/condition"
	"iwx/lib/condition/board"
)

// Conditions returns what the board of this server has. While its daemon is down, that is only which problems it had last.
// It fails if a running daemon does not keep the board current.
func (s *Server) Conditions() ([]condition.Condition, error) {
	if s.Board != nil {
		return s.Board.Conditions(), nil
	}
	list, err := board.Read(s.Paths.Conditions)
	if err != nil {
		return nil, err
	}
	if s.DaemonBegan().IsZero() {
		return board.Outdated(list), nil
	}
	if err := board.CheckCurrent(s.Paths.Conditions); err != nil {
		return nil, err
	}
	return list, nil
}
