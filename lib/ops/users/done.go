package users

import (
	"context"
	"fmt"

	"iwx/lib/local"
	"iwx/lib/shareduser"
)

// Change is a command that creates or deletes an account.
type Change struct {
	Name             string
	IsGroup, Deletes bool
	ID               string // that it asks for, if any
}

// IsDone reports whether a queued command such as useradd(8) has nothing left to do on this server: the account that it
// creates has the ID that it asks for, or follows the manager if it asks for none. An account that it deletes must have
// been deleted by the manager.
func IsDone(ctx context.Context, server *local.Server, change Change) (bool, error) {
	kind := shareduser.User
	if change.IsGroup {
		kind = shareduser.Group
	}
	name := shareduser.Escape(change.Name)
	files, err := shareduser.Read(server.Root)
	if err != nil {
		return false, err
	}
	id, exists := files.ID(kind, name)
	row, err := server.Store.SharedUser(ctx, kind+" "+name)
	if err != nil {
		return false, err
	}
	if change.Deletes {
		return !exists && row != nil && row.Deleted, nil
	}
	if change.ID != "" {
		return exists && change.ID == fmt.Sprint(id), nil
	}
	return exists && row != nil && !row.Deleted && row.ID == id, nil
}
