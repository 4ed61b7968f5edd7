package mail

import (
	"slices"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/local"
)

// backupOnManager returns a note if the only backup MX is the manager itself, as it is after its promotion.
func backupOnManager(server *local.Server) []condition.Condition {
	names := server.Config.Mail.BackupMX
	isOther := func(name string) bool { return !strings.EqualFold(name, server.Identity.Name) }
	if len(names) == 0 || slices.ContainsFunc(names, isOther) {
		return nil
	}
	return []condition.Condition{{
		Kind: condition.KindBackupMX, Item: server.Identity.Name, State: "is the manager", Advice: true,
		Detail: "no server accepts mail while it is down; add a node: iwx-cluster-setup config set mail.backup_mx=" +
			server.Identity.Name + ",NODE",
	}}
}
