// Package backuptool is iwx-backup(8). Package backup does the work.
package backuptool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/tool/view"
)

// Tool returns iwx-backup.
func Tool() cli.Tool {
	return cli.Tool{
		Name:     "iwx-backup",
		Summary:  "back up and restore sites, databases and mail",
		Grammar:  func() any { return &grammar{} },
		Complete: view.Complete,
		Examples: map[string]string{
			"list": `iwx-backup list example.org
				iwx-backup list example.org --path public_html/index.html`,
			"keep":    `iwx-backup keep before-upgrade --at yesterday`,
			"release": `iwx-backup release before-upgrade`,
			"diff":    `iwx-backup diff example.org --from yesterday`,
			"restore": `iwx-backup restore example.org --at 'yesterday 14:30' --replace
				iwx-backup restore example.org --path public_html/images
				iwx-backup restore example.org --table wp_posts --at '2 days ago'
				iwx-backup restore example.org --database --until 14:29
				iwx-backup restore --mailbox ann@example.org --folder Sent
				iwx-backup restore --all`,
		},
	}
}

type grammar struct {
	Create  createVerb  `cmd:"" help:"Take a snapshot of all sites, databases and mailboxes now."`
	List    listVerb    `cmd:"" journal:"no" help:"List all snapshots, or those that contain a site."`
	Diff    diffVerb    `cmd:"" journal:"no" help:"List the files of a site that changed between two snapshots."`
	Restore restoreVerb `cmd:"" help:"Restore sites, databases or mail from a snapshot."`
	Keep    keepVerb    `cmd:"" help:"Name a snapshot, and keep it until it is released."`
	Release releaseVerb `cmd:"" help:"Let a kept snapshot expire like the others."`
	Verify  verifyVerb  `cmd:"" help:"Check that the snapshots can be restored, and repair damage."`

	SQLite sqliteVerb `cmd:"" name:"sqlite" hidden:"" help:"Read SQLite databases without root's rights (internal)."`
}

// ProvideServer opens this server for verbs that take it, see cli.Tool.
func (*grammar) ProvideServer(c *cli.Context) (*local.Server, error) {
	return local.OpenManager(c, "snapshots can only be managed on the manager")
}
