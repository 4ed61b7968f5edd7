package logs

import (
	"context"
	"errors"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
)

// AskAll asks a service of the manager and of every node at once, and returns the answers that have come within limit.
// failure returns the error in an answer, or "". missing has exit code 3, and a line for each of the other servers.
func AskAll[A any](ctx context.Context, server *local.Server, service string, question any, limit time.Duration, failure func(A) string) (answers []A, missing, err error) {
	nodes, err := server.Store.Statuses(ctx)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	all := make([]A, len(nodes)+1)
	failed := panics.Each(len(all), len(all), func(i int) error {
		name, node := server.Identity.Name, (*cluster.Node)(nil)
		if i > 0 {
			name, node = nodes[i-1].Name, &nodes[i-1]
		}
		err := channel.Ask(ctx, server.Run, node, service, question, &all[i])
		if why := failure(all[i]); err == nil && why != "" {
			err = errors.New(why)
		}
		return fault.Wrap(err, "%s", name)
	})
	for i := range all {
		if failed[i] == nil {
			answers = append(answers, all[i])
		}
	}
	return answers, fault.WithCode(errors.Join(failed...), fault.Unhealthy), nil
}
