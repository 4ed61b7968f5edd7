package pushes

import (
	"bytes"
	"cmp"
	"context"
	"encoding/gob"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
)

// CompareAll asks the nodes what some pushes for the same nodes would change there, and returns one answer for each node.
func CompareAll(ctx context.Context, server *local.Server, list []Options) ([]adhoc.Answer, error) {
	var merged []adhoc.Answer
	for _, options := range list {
		draft, err := Read(ctx, server, options)
		if err != nil {
			return nil, err
		}
		answers, err := draft.Compare(ctx)
		if err != nil {
			return nil, err
		}
		for _, answer := range answers {
			merged = mergeAnswer(merged, answer)
		}
	}
	return merged, nil
}

// mergeAnswer adds an answer to the earlier one of its node. The first failure stands for the node.
func mergeAnswer(merged []adhoc.Answer, answer adhoc.Answer) []adhoc.Answer {
	at := slices.IndexFunc(merged, func(a adhoc.Answer) bool { return a.Server == answer.Server })
	switch {
	case at < 0:
		return append(merged, answer)
	case merged[at].Failure() != "":
	case answer.Failure() != "":
		merged[at] = answer
	default:
		merged[at].Stdout = append(merged[at].Stdout, answer.Stdout...)
		merged[at].Stderr = append(merged[at].Stderr, answer.Stderr...)
	}
	return merged
}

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
