package replication

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/lists"
)

// formerFile marks the data directory of a replica that has ended. It is beside the data, so it outlasts a reset of the
// node, but not a new data directory.
const formerFile = "iwx-former-replica.json"

// formerReplica is the content of formerFile.
type formerReplica struct {
	Cluster   string   `json:"cluster"`
	Databases []string `json:"databases"`
}

// markFormer writes formerFile, unless the replica has transactions that the primary has lost.
func (r *Replica) markFormer(ctx context.Context) error {
	own, err := r.server.Settings(ctx)
	rows, listErr := r.server.Query(ctx, "SHOW DATABASES")
	if err = cmp.Or(err, listErr); err != nil || r.read().Ahead {
		return err
	}
	return atomicfile.WriteJSON(filepath.Join(own["datadir"], formerFile), formerReplica{r.cluster, lists.Map(rows, func(row string) string { return database.Columns(row)[0] })})
}

// isOutdatedCopy reports whether these databases are only what this server once replicated from its cluster: nobody has
// written to it since, and it has no others.
func (r *Replica) isOutdatedCopy(ctx context.Context, own database.Variables, names []string) bool {
	var former formerReplica
	if atomicfile.ReadJSON(filepath.Join(own["datadir"], formerFile), &former) != nil || former.Cluster != r.cluster ||
		slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(former.Databases, name) }) {
		return false
	}
	expired, written, err := lastWrite(ctx, r.server, own)
	return err == nil && !written && !strings.Contains(expired, "-"+own["server_id"]+"-")
}
