package standby

import (
	"context"
	"log/slog"
	"os"

	"iwx/lib/sys/panics"
)

// Converse returns a connection for a node, and runs serve at its other end. That outlives the node's request, so ctx
// should be the daemon's. what names the connection in the log.
func Converse(ctx context.Context, log *slog.Logger, what string, serve func(conn *os.File) error) (*os.File, error) {
	own, other, err := Pair()
	if err != nil {
		return nil, err
	}
	go func() {
		defer own.Close()
		defer context.AfterFunc(ctx, func() { own.Close() })()
		if err := panics.Try(log, what, func() error { return serve(own) }); err != nil {
			log.Debug("a connection has ended", "for", what, "error", err) // the node reports it
		}
	}()
	return other, nil
}
