package status

import (
	"context"
	"path/filepath"
	"time"

	"iwx/lib/cluster/standby/stranded"
	"iwx/lib/database"
	"iwx/lib/database/replication"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// AfterFailover reports whether this manager has replaced a lost one in the last 30 days.
func AfterFailover(s *local.Server) bool {
	former, _ := stranded.InventoryOf(filepath.Join("/", s.Root, s.Config.Standby.Directory)).Former()
	return former != nil && !former.Planned && wait.Since(former.Replaced, s.Now()) < 30*24*time.Hour
}

// reportDatabases reports a database server that does not accept writes, or else the sites that cannot use their database.
func (r *inspection) reportDatabases() error {
	if err := r.findOutage(); err != nil {
		return err
	}
	if r.outage != nil {
		r.Own = append(r.Own, r.outage.Condition)
		return nil
	}
	ctx, cancel := fault.WithTimeout(r.Ctx, hangLimit, "the database server")
	defer cancel()
	list, err := database.Conditions(ctx, r.Server, AfterFailover(r.Server))
	r.Own = append(r.Own, list...)
	return fault.ExplainTimeout(ctx, err)
}

// findOutage tries a write. The alerter waits until it can tell a hung server from a slow one, which people and Prometheus
// do not.
func (r *inspection) findOutage() error {
	if r.databaseWatch != nil {
		r.outage = r.databaseWatch.Check(r.Ctx, r.Server)
		return nil
	}
	ctx, cancel := context.WithTimeout(r.Ctx, hangLimit)
	defer cancel()
	outage := new(replication.Watch).Check(ctx, r.Server)
	if outage != nil && ctx.Err() != nil {
		err := fault.New(fault.TimedOut, "the database server has not answered within %s", hangLimit)
		return fault.Hint(err, "check on that server whether it hangs or is overloaded: mariadb-admin processlist")
	}
	r.outage = outage
	return nil
}
