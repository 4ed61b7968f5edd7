package status

import (
	"context"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/cluster/standby/stranded"
	"iwx/lib/condition"
	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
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
	list, err := DatabaseConditions(ctx, r.Server)
	r.Own, r.unaudited, r.slowAudit = append(r.Own, list...), err, err != nil && ctx.Err() != nil
}

// DatabaseConditions returns conditions that name every site whose database or login is missing, and after a failover
// every site whose password the server rejects.
func DatabaseConditions(ctx context.Context, s *local.Server) (list []condition.Condition, err error) {
	found, err := database.Audit(ctx, s, AfterFailover(s))
	add := func(sites []*site.Database, state string, severity condition.Severity, hint string) {
		if sites != nil {
			list = append(list, condition.Condition{
				Kind: condition.KindDatabases, State: state, Severity: severity, Detail: strings.Join(lists.Map(sites, database.Describe), ", "),
				Hint: hint + database.RepairCommand(sites[0]),
			})
		}
	}
	add(found.Missing, "missing", condition.Failed, "restore the last dumps: iwx-backup restore --all\n"+
		"after a failover, iwx-standby rejoin dumps the old manager's databases; to start with an empty one instead: ")
	add(found.NoLogin, "login missing", condition.Failed, "recreate each login: ")
	add(found.WrongPassword, "password rejected", condition.Warning,
		"unless the customer has changed it on purpose, reset each password, and those of database users with iwx-database user edit: ")
	if found.SmallPool > 0 {
		list = append(list, condition.Condition{Kind: condition.KindBufferPool, State: "too small", Advice: true,
			Detail: "more than 1% of the database's reads miss its " + human.Size(found.SmallPool) + "; raise innodb_buffer_pool_size, see iwx-database(7)"})
	}
	return list, err
}
