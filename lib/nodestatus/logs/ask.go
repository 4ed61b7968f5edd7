package logs

import (
	"context"
	"errors"
	"fmt"
	"sync"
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
	all, failed := make([]A, len(nodes)+1), make([]error, len(nodes)+1)
	var calls sync.WaitGroup
	for i := range all {
		name, node := server.Identity.Name, (*cluster.Node)(nil)
		if i > 0 {
			name, node = nodes[i-1].Name, &nodes[i-1]
		}
		calls.Go(func() {
			err := panics.Catch(func() error { return channel.Ask(ctx, server.Run, node, service, question, &all[i]) })
			if why := failure(all[i]); err != nil {
				failed[i] = fmt.Errorf("%s: %w", name, err)
			} else if why != "" {
				failed[i] = fmt.Errorf("%s: %s", name, why)
			}
		})
	}
	calls.Wait()
	for i := range all {
		if failed[i] == nil {
			answers = append(answers, all[i])
		}
	}
	return answers, fault.WithCode(errors.Join(failed...), fault.Unhealthy), nil
}
