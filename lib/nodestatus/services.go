package nodestatus

import (
	"strings"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
)

// FailedServices returns the services that this server's daemon has found down. Without the daemon, nothing keeps that
// up to date, so there are none.
func FailedServices(server *local.Server) (list []cluster.FailedService) {
	_ = atomicfile.ReadJSON(server.Services, &list) // The file usually does not exist.
	if list == nil || !server.QueueDaemon().Runs() {
		return nil
	}
	return list
}

// serviceConditions returns a condition for each service that is down.
func serviceConditions(failed []cluster.FailedService) (list []condition.Condition) {
	for _, f := range failed {
		unit := strings.TrimSuffix(f.Unit, ".service")
		c := condition.Condition{
			Kind: condition.KindService, Item: f.Name, State: "down", Severity: condition.Failed,
			Since: cluster.TimeFromMillis(f.Since), Detail: f.Loss + "; " + f.Unit + " " + f.How,
			Hint: "on {nodes}: systemctl start " + unit,
		}
		if f.Minor {
			c.Severity = condition.Warning
		}
		if f.Masked {
			c.Hint = "on {nodes}: systemctl unmask " + unit + "; systemctl start " + unit
		}
		if f.Error != "" {
			c.Detail += ": " + f.Error
			c.Hint += "\nfor its log, run on {nodes}: journalctl -u " + unit
		}
		list = append(list, c)
	}
	return list
}
