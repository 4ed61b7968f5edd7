// Package standbytool is iwx-standby(8). Package takeover does the work.
package standbytool

import (
	"iwx/lib/cli"
	"iwx/lib/tool/view"
)

// Tool returns iwx-standby.
func Tool() cli.Tool {
	return cli.Tool{
		Name:     "iwx-standby",
		Summary:  "replace the manager with its standby, by hand or automatically",
		Grammar:  func() any { return &grammar{} },
		Complete: view.Complete,
		Examples: map[string]string{
			"promote": `iwx-standby promote --dry-run
				iwx-standby promote
				iwx-standby promote --fenced`,
			"rejoin": `iwx-standby rejoin
				ssh root@manager iwx-node add old --standby | iwx-standby rejoin -`,
			"failover arm": `iwx-standby failover arm
				iwx-standby failover arm --witness web2`,
			"failover pause": `iwx-standby failover pause --for 4h`,
		},
	}
}

type grammar struct {
	Status   statusVerb  `cmd:"" journal:"no" help:"Show whether the standby could take over. To choose one, use iwx-node edit NAME --standby."`
	Promote  Promote     `cmd:"" help:"On the standby: become the manager. A working manager hands over; a lost one is fenced."`
	Rejoin   Rejoin      `cmd:"" help:"On the old manager: become the standby, and merge the mail and files that only it has."`
	Rebuild  rebuildVerb `cmd:"" help:"On the standby: replace the database replica with a new copy."`
	Failover Failover    `cmd:"" help:"Arm, pause or test automatic failover."`

	FetchCrontabs fetchCrontabsVerb `cmd:"" group:"repair" help:"On the manager: take over the crontabs that users with a shared home have on a node."`
}
