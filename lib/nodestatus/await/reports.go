package await

import (
	"context"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/local"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Reports asks the nodes with these ids to check their sites, and waits for their reports. It returns the
// nodes and the number of the request; a timeout is no error, and Reporting tells which nodes have not
// answered. It calls meanwhile once, while the nodes work.
func Reports(c context.Context, server *local.Server, ids []string, timeout time.Duration, meanwhile func()) (nodes []cluster.Node, number uint64, err error) {
	read := func() (err error) {
		nodes, err = server.Store.Statuses(c)
		nodes = slices.DeleteFunc(nodes, func(n cluster.Node) bool { return !slices.Contains(ids, n.ID) })
		return err
	}
	if err := read(); err != nil {
		return nil, 0, err
	}
	number = uint64(server.Now().UnixMilli())
	for i := range nodes {
		if last := nodes[i].Status.Sites; last != nil { // The clock may have been set back.
			number = max(number, last.Seen+1)
		}
	}
	ctx, cancel := context.WithTimeout(c, timeout)
	defer cancel()
	for _, n := range nodes {
		if n.Status.Once {
			continue
		}
		request := number
		go panics.Catch(func() error { // Keep asking, since a node forgets the request if its daemon restarts.
			return wait.Until(ctx, wait.Every(time.Second), func() (bool, error) {
				_ = channel.Ask(ctx, server.Run, &n, cluster.SiteCheckService, request, new(bool))
				return false, nil
			})
		})
	}
	meanwhile()
	daemonOff := len(ids) > 0 && server.WarnIfDown("the nodes cannot be queried")
	err = server.Store.Follow(ctx, func() (bool, error) {
		err := read()
		return daemonOff || !slices.ContainsFunc(nodes, func(n cluster.Node) bool { return Reporting(&n, number) }), err
	})
	if err != nil && ctx.Err() != nil && c.Err() == nil {
		err = read() // the time is over
	}
	return nodes, number, err
}

// Reporting reports whether a node can answer the request of that number, and has not. One that only runs iwx-queued
// --once cannot be asked; it checks its sites in each run.
func Reporting(n *cluster.Node, number uint64) bool {
	return n.QueueState() != cluster.StateUnreachable && !n.Status.Once && n.Status.Sites != nil && n.Status.Sites.Seen < number
}
