package pushes

import (
	"bytes"
	"cmp"
	"context"
	"encoding/gob"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
)

// compare asks the nodes what the push would change. Each answer has that as its standard output, and as its standard
// error the files that only the node has.
func compare(ctx context.Context, b *entries.Batch, nodes []cluster.Node, push *queue.Push, timeout *time.Duration, secret bool) ([]adhoc.Answer, error) {
	if daemon := b.Server.QueueDaemon(); !daemon.Runs() {
		return nil, fault.Hint(fault.New(fault.Busy, "iwx-queued is not running here, so nothing was compared"), "%s", daemon.Hint())
	}
	var input bytes.Buffer
	if err := gob.NewEncoder(&input).Encode(push); err != nil {
		return nil, err
	}
	argv := []string{"iwx-queue", "unpack", "--diff"}
	if secret {
		argv = append(argv, "--sensitive")
	}
	return adhoc.Ask(ctx, b.Server, nodes, *cmp.Or(timeout, new(5*time.Minute)), input.Bytes(), argv...)
}

// Extras returns the quoted paths that only the node has, from its answer to a comparison.
func Extras(a adhoc.Answer) []string {
	if a.Failure() != "" {
		return nil
	}
	return strings.FieldsFunc(string(a.Stderr), func(r rune) bool { return r == '\n' })
}
