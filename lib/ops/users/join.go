package users

import (
	"context"
	"fmt"

	"iwx/lib/cluster"
	"iwx/lib/cluster/prereq"
	"iwx/lib/local"
	"iwx/lib/shareduser"
	"iwx/lib/sys/human"
)

// CheckJoin returns the failed check for a server that could not have the shared users, or nil. If this manager's own
// users may be out of date, it returns a check that has passed, with the remedy for any conflict of UIDs.
func CheckJoin(ctx context.Context, server *local.Server, request *cluster.JoinRequest) (*prereq.Check, error) {
	last, err := server.Store.LastUserOrder(ctx)
	if err != nil || last == 0 {
		return nil, err
	}
	if _, err := server.Store.FoldUserOrders(ctx, last); err != nil {
		return nil, err
	}
	rows, err := server.Store.SharedUsers(ctx)
	if err != nil {
		return nil, err
	}
	owners := map[string]string{} // by kind and ID
	ids := map[string]uint32{}
	for _, account := range request.Accounts {
		ids[account.Key()] = account.ID
		owners[fmt.Sprint(account.Kind, account.ID)] = account.Name
	}
	var conflicts []string
	for _, row := range rows {
		id, exists := ids[row.Key()]
		owner := owners[fmt.Sprint(row.Kind, row.ID)]
		switch {
		case row.Deleted || row.System || exists && id == row.ID || !exists && row.AliasOf != "" && ids[shareduser.User+" "+row.AliasOf] == row.ID:
		case exists:
			conflicts = append(conflicts, fmt.Sprintf("%s has ID %d on the manager and %d on the node", row.Key(), row.ID, id))
		case owner != "":
			conflicts = append(conflicts, fmt.Sprintf("ID %d is %s on the manager and %s on the node", row.ID, row.Key(), owner))
		}
	}
	if conflicts == nil {
		return checkUnconfirmed(ctx, server)
	}
	return &prereq.Check{
		Name: prereq.NameUIDs, Status: prereq.Fail, Detail: human.JoinAtMost(conflicts, 10), Remedy: "on the node, " + conflictRemedy,
	}, nil
}

func checkUnconfirmed(ctx context.Context, server *local.Server) (*prereq.Check, error) {
	review, err := server.Store.UserReview(ctx)
	if err != nil || review.Unconfirmed == nil {
		return nil, err
	}
	const remedy = "the manager's users may be out of date, so first run there: iwx-node users pull"
	return &prereq.Check{Name: prereq.NameUIDs, Status: prereq.OK, Remedy: remedy}, nil
}
