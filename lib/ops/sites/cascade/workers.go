package cascade

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/local"
	"iwx/lib/ops/sites/sitehost"
	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// AwaitWorkers waits until the server that runs the workers has started those of a site, or with a name only that one. It
// fails with the reason if one cannot start. It only warns if that is still unknown after a minute, for example because
// the previous copy is finishing a job, unless timeout is set and passes. It does nothing while no server runs workers.
func AwaitWorkers(ctx context.Context, server *local.Server, s *site.Site, name string, timeout time.Duration) error {
	request := unit.WorkersRequest{Domain: s.Domain}
	for _, program := range s.Programs {
		if program.IsActiveWorker() && (name == "" || name == program.Name) {
			request.Names = append(request.Names, program.Name)
		}
	}
	holder := sitehost.JobServer(server, s)
	if request.Names == nil || s.Suspended || holder == "" {
		return nil
	}
	node, err := nodeWithID(ctx, server, holder)
	if err != nil {
		return err
	}
	serverName := server.Identity.Name
	if node != nil {
		serverName = node.Name
	}

	limit := cmp.Or(timeout, time.Minute)
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var result unit.WorkersResult
	err = channel.Ask(limited, server.Run, node, unit.WorkersService, request, &result)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case result.Failures != nil:
		err = fault.New(fault.Failed, "site %s on %s: %s", s.Domain, serverName, strings.Join(result.Failures, "; "))
		return fault.Hint(err, "iwx-site log %s", s.Domain)
	case err != nil && limited.Err() != nil && timeout > 0:
		err = fault.New(fault.TimedOut, "timed out after %s: the workers of site %s have not started yet", human.Duration(limit), s.Domain)
		return fault.Hint(err, "iwx-site program list %s", s.Domain)
	case err != nil && limited.Err() != nil:
		err = errors.New("they may be waiting for their previous copies to finish a job")
	case result.Unknown != "":
		err = errors.New(result.Unknown)
	}
	if err != nil {
		server.Warnf("cannot tell whether the workers have started on %s: %s", serverName, fault.Message(err))
	}
	return nil
}

// nodeWithID returns a node of the cluster, or nil if the ID is the manager's.
func nodeWithID(ctx context.Context, server *local.Server, id string) (*cluster.Node, error) {
	nodes, err := server.Store.Statuses(ctx)
	if err != nil {
		return nil, err
	}
	for i := range nodes {
		if nodes[i].ID == id {
			return &nodes[i], nil
		}
	}
	return nil, nil
}
