package database

import (
	"context"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Conditions returns conditions that name every site whose database or login is missing, and after a failover
// every site whose password the server rejects.
func Conditions(ctx context.Context, s *local.Server, afterFailover bool) (list []condition.Condition, err error) {
	found, err := Audit(ctx, s, afterFailover)
	add := func(sites []*site.Database, state string, severity condition.Severity, hint string) {
		if sites != nil {
			list = append(list, condition.Condition{
				Kind: condition.KindDatabases, State: state, Severity: severity, Detail: strings.Join(lists.Map(sites, Describe), ", "),
				Hint: hint + RepairCommand(sites[0]), Covers: strings.Join(Names(sites), "\n"),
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
