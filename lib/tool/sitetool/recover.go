package sitetool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/recovery"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

type recoverVerb struct {
	All      bool   `help:"All sites whose files or databases are missing."`
	Mail     bool   `help:"The mailboxes: what is missing in them, also deleted messages."`
	Database bool   `help:"The database instead of the files. If there is one, it stays, and the other comes beside it."`
	At       string `placeholder:"TIME" help:"As they were at that time, such as 'yesterday 14:30'; without it, the newest that there are."`
	Path     string `placeholder:"PATH" help:"Only this file or directory, below the directory of the site."`
	To       string `placeholder:"DIR" help:"The new name of what is brought back."`
	DryRun   bool   `help:"Print what would be brought back, and do nothing."`
	Domain   string `arg:"" optional:"" complete:"site" help:"The site."`
}

// Run restores data from the snapshots: the files or the database of one site, those of all sites that have
// lost theirs (--all), or the mailboxes (--mail).
func (v *recoverVerb) Run(c *cli.Context, server *local.Server) error {
	modes := 0
	for _, is := range []bool{v.All, v.Mail, v.Domain != ""} {
		if is {
			modes++
		}
	}
	if v.Database && (v.Domain == "" || v.Path != "" || v.To != "") {
		return fault.Hint(fault.New(fault.Usage, "--database is for one site, without --path and --to"), "iwx-site recover DOMAIN --database\niwx-site recover --all")
	}
	if modes != 1 || v.Domain == "" && (v.Path != "" || v.To != "") {
		return fault.Hint(fault.New(fault.Usage, "name one site, or --all sites that have lost their files, or --mail"), "iwx-site recover DOMAIN\niwx-site recover --all")
	}
	var row *state.SiteRow
	var err error
	if v.Domain != "" {
		if row, err = findFormer(c, server, v.Domain); err != nil {
			return err
		}
	}
	var until time.Time
	switch {
	case v.At != "":
		if until, err = input.Time(v.At, c.Now().Local()); err != nil {
			return fault.New(fault.Usage, "--at: %w", err)
		}
	case v.Mail: // later snapshots have only the mail that has arrived since the loss
		if until, err = server.Store.MailLost(c); err != nil {
			return err
		}
	}
	r := recovery.New(c, server, v.DryRun)
	switch {
	case v.All:
		return r.All(until)
	case v.Database:
		return r.Database(&row.Site, until)
	case v.Mail:
		return r.Mail(until)
	}
	return r.Files(&row.Site, v.Path, v.To, until)
}

// findFormer is sites.Find, and says how to get the files of a deleted site.
func findFormer(c *cli.Context, server *local.Server, name string) (*state.SiteRow, error) {
	row, err := sites.Find(c, server, name)
	if err != nil && fault.HintOf(err) != "" {
		err = fault.Hint(err, "iwx-site list\nif it was deleted, add it again with the same user, and then bring its files back: iwx-site add %s", name)
	}
	return row, err
}
