package feature

import (
	"context"
	"path/filepath"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/ops/setup/installer"
	"iwx/lib/site/localhost"
	"iwx/lib/sys/atomicfile"
)

// rootClientsStep keeps root's clients from the replica, on a server whose socket has been moved before.
func (i *Installer) rootClientsStep() installer.Step {
	link := localhost.Link{Paths: i.paths}
	return installer.Step{
		Needed: func() (string, error) {
			if !atomicfile.Exists(localhost.ServerOptions) || link.LeadsOnlyMaintenance() {
				return "", nil
			}
			return "let root's clients of MariaDB use the standard socket", nil
		},
		Do: link.LeadOnlyMaintenance,
	}
}

// RootClientWatcher reports a standby on which root's clients reach the replica.
type RootClientWatcher struct{ Server *local.Server }

// Find implements board.Find.
func (w RootClientWatcher) Find(context.Context, []condition.Condition) ([]condition.Condition, error) {
	if atomicfile.IsMissing(w.Server.StandbyKey) || atomicfile.IsMissing(filepath.Join("/", w.Server.Root, localhost.RootOptions)) {
		return nil, nil
	}
	return []condition.Condition{{
		Kind: condition.KindStandby, Item: "localhost", State: "leads to the replica", Severity: condition.Warning,
		Detail: "root's scripts and cron jobs can write into the replica", Hint: "on the manager: iwx-cluster-setup enable localhost",
	}}, nil
}
