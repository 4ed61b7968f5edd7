package mirror

import (
	"os"

	"iwx/lib/cluster/standby"
	"iwx/lib/ops/takeover"
)

// serveLeftBehind tells the standby what a switchover would leave on this manager.
func (s *Source) serveLeftBehind() (*os.File, error) {
	return standby.Converse(s.Lifetime, s.Log, "the dry run of a switchover", func(conn *os.File) error {
		return takeover.SendLeftBehind(s.Server.Latest(), conn)
	})
}
