package desired

import (
	"context"

	"iwx/lib/cluster/standby"
	"iwx/lib/converge"
	"iwx/lib/database"
	"iwx/lib/local"
)

// standbyApplier also ends the replica of the databases, which iwx-queued has set up with the mirror.
type standbyApplier struct {
	standby.Applier
	server *local.Server
}

// Remove implements converge.Applier. It keeps the databases.
func (a standbyApplier) Remove(ctx context.Context, item converge.Item) error {
	_ = database.ReplicaOf(a.server).End(ctx) // there may be no MariaDB; the next standby ends the login of this one
	return a.Applier.Remove(ctx, item)
}
