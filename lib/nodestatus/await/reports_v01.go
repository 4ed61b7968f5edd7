package await

import (
	"context"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
)

// orderChecksV01 asks the nodes without Status.Checks through the state. It returns the request's number, which it may raise.
func orderChecksV01(ctx context.Context, server *local.Server, nodes []cluster.Node, number uint64) (uint64, error) {
	var ids []string
	for i := range nodes {
		if !nodes[i].Status.Checks {
			ids = append(ids, nodes[i].ID)
		}
	}
	if ids == nil {
		return number, nil
	}
	defer server.Poke()
	return server.Store.AskSiteCheck(ctx, ids, time.UnixMilli(int64(number)))
}
