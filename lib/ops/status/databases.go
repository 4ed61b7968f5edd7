package status

import (
	"context"
	"path/filepath"
	"time"

	"iwx/lib/cluster/standby/stranded"
	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/sys/wait"
)

// AfterFailover reports whether this manager has replaced a lost one in the last 30 days.
func AfterFailover(s *local.Server) bool {
	former, _ := stranded.InventoryOf(filepath.Join("/", s.Root, s.Config.Standby.Directory)).Former()
	return former != nil && !former.Planned && wait.Since(former.Replaced, s.Now()) < 30*24*time.Hour
}

// reportDatabases reports the sites that cannot use their database.
func (r *inspection) reportDatabases() {
	ctx, cancel := context.WithTimeout(r.Ctx, askLimit)
	defer cancel()
	list, err := database.Conditions(ctx, r.Server, AfterFailover(r.Server))
	r.Own, r.unaudited, r.slowAudit = append(r.Own, list...), err, err != nil && ctx.Err() != nil
}
