package backuptool

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/database/sqldump"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/ops/backup"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/answers"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

type restoreVerb struct {
	All          bool     `help:"Restore all sites, databases and mailboxes that are missing."`
	Mail         bool     `help:"Restore missing and deleted messages in all mailboxes."`
	Mailbox      string   `placeholder:"ADDRESS" complete:"mailbox" help:"Restore missing and deleted messages in this mailbox."`
	MailDomain   string   `placeholder:"DOMAIN" complete:"site" help:"Restore a deleted mail domain, or its deleted logins and aliases."`
	Folder       string   `placeholder:"NAME" help:"With --mailbox, restore only this folder and its subfolders."`
	Database     bool     `help:"Restore the database instead of the files; if it still exists, restore to a copy."`
	DatabaseName string   `placeholder:"NAME" complete:"database" help:"Restore this database of the site's user, or without a site, one that iwx did not create. Implies --database."`
	Table        []string `placeholder:"NAME" sep:"none" help:"Restore only this database table. May be repeated."`
	Dump         string   `placeholder:"FILE" complete:"file" help:"Restore the database from this dump, such as one that --replace saved in the site's directory."`
	Replace      bool     `help:"Replace the live files and database, keeping a copy of their current state."`
	Account      bool     `help:"With --replace, roll back all sites, files and databases of the site's user."`
	Publish      bool     `help:"With --replace, keep the site online even if visitors then get something that was protected."`
	At           string   `placeholder:"TIME" help:"Use the snapshot with this ID or name, or the latest one at this time, such as 'yesterday 14:30' (default: the newest)."`
	Until        string   `placeholder:"TIME" help:"Restore the database as it was just before this time, from a dump and the binary logs. Implies --database."`
	Path         string   `placeholder:"PATH" help:"Restore only this file or directory, relative to the site's directory."`
	To           string   `placeholder:"DIR" complete:"dir" help:"Restore the files under this new name, or with --mailbox, the messages into this folder."`
	User         string   `placeholder:"NAME" complete:"user" help:"Restore from this user's home directory, even if it belonged to another site."`
	DryRun       bool     `help:"Show what would be restored, without changing anything."`
	Domain       string   `arg:"" optional:"" complete:"site" help:"Site name; deleted sites are accepted too."`
}

// Run restores one site or a part of it, everything that is missing, or mail.
func (v *restoreVerb) Run(c *cli.Context, server *local.Server) (err error) {
	if err := v.check(); err != nil {
		return err
	}
	r := backup.New(c, server, backup.Options{User: v.User, Account: v.Account, DryRun: v.DryRun})
	if err := r.Select(v.At); err != nil {
		return err
	}
	err = v.restore(c, server, r)
	r.Finish()
	if v.Replace && v.Domain != "" && v.Path == "" && !v.isDatabase() && c.Err() == nil {
		err = r.CheckHandMade(v.Domain, err)
	}

	// A suggested command has to read the same snapshots as this one, and must not turn a dry run into a real one.
	const command = "iwx-backup restore"
	same := flagText("at", v.At) + flagText("user", v.User) + switchText("dry-run", v.DryRun)
	if hint := fault.HintOf(err); v.Domain != "" && same != "" && strings.Contains(hint, command) {
		return fault.Hint(err, "%s", strings.ReplaceAll(hint, command, command+same))
	}
	return err
}

// flagText returns a flag with each of its values, for a command in a hint.
func flagText(name string, values ...string) (text string) {
	for _, value := range values {
		text += switchText(name+" "+queue.Quote(value), value != "")
	}
	return text
}

// switchText is flagText for a flag without a value.
func switchText(name string, set bool) string {
	if set {
		return " --" + name
	}
	return ""
}

func (v *restoreVerb) restore(c *cli.Context, server *local.Server, r *backup.Recovery) (err error) {
	switch {
	case v.All:
		err := r.All(v.Mail)
		return errors.Join(err, v.finishAll(c, server, r))
	case v.MailDomain != "":
		domain, err := site.ParseDomain(v.MailDomain)
		if err != nil {
			return err
		}
		return r.MailDomain(domain)
	case v.Mailbox != "":
		address, err := mail.ParseOwn(v.Mailbox)
		if err != nil {
			return err
		}
		return r.Mail(address, v.Folder, v.To)
	case v.Mail:
		return r.Mail("", "", "")
	case v.isUnmanaged():
		return r.Unmanaged(v.DatabaseName, sqldump.Request{Dump: v.Dump, Tables: v.Table, Replace: v.Replace})
	}

	if row, _ := sites.Find(c, server, v.Domain); row != nil && row.Deleted && v.To == "" { // findSite reports errors.
		return fault.Hint(fault.New(fault.Failed, "site %s is still being deleted, and can only be restored after that", row.Domain),
			"to see which nodes still have it: iwx-site show %s\nonce none does, finish the deletion: iwx-site renew", row.Domain)
	}
	s, former, err := findSite(c, server, v.Domain, v.User)
	renamed := ""
	if former != nil {
		renamed, err = r.Successor(former)
	}
	switch {
	case err != nil:
		return err
	case former == nil, v.To != "":
	case renamed != "":
		flags := flagText("path", v.Path) + switchText("database", v.Database) + flagText("database-name", v.DatabaseName) +
			flagText("table", v.Table...) + flagText("dump", v.Dump) + flagText("until", v.Until) + switchText("account", v.Account) + switchText("replace", v.Replace) +
			switchText("publish", v.Publish)
		return fault.Hint(fault.New(fault.Failed, "site %s was renamed to %s, which has its snapshots", s.Domain, renamed), "iwx-backup restore %s%s", renamed, flags)
	case v.Path != "" || v.isDatabase():
		return fault.Hint(fault.New(fault.Failed, "site %s was deleted", s.Domain),
			"restore the whole site: iwx-backup restore %[1]s\nor copy files elsewhere: iwx-backup restore %[1]s --path PATH --to /root/%[1]s", s.Domain)
	default:
		var hadHome bool
		if s, hadHome, err = r.Revive(former); err != nil {
			return err
		} else if !hadHome || v.At == "" && !v.Replace {
			return v.finish(c, server, r, ofUser(s))
		}
	}
	var of *site.Database
	if v.isDatabase() {
		if of, err = r.FindDatabase(s, v.DatabaseName); err != nil {
			return err
		}
	}
	compare := v.watchAnswers(c, server, r, s)
	defer func() {
		if opened := compare(); opened != nil {
			err = errors.Join(err, opened)
		}
	}()
	switch s = r.Resolved(s); {
	case v.Until != "":
		var until time.Time
		if until, err = input.Moment(v.Until, c.Now().Local()); err != nil {
			return fault.New(fault.Usage, "--until: %w", err)
		}
		err = r.DatabaseUntil(of, sqldump.Request{Tables: v.Table, Replace: v.Replace}, until)
	case v.isDatabase():
		err = r.Database(of, sqldump.Request{Dump: v.Dump, Tables: v.Table, Replace: v.Replace})
	case v.Replace:
		err = r.Replace(s, v.Path)
	default:
		err = r.Files(s, v.Path, v.To)
	}
	if err != nil && (!v.Replace || c.Err() != nil) { // A rollback may have changed something before it failed.
		return err
	}
	if err == nil && v.isDatabase() && !v.DryRun {
		sites.Verify(c, server, s)
	}
	return cmp.Or(err, v.finish(c, server, r, ofUser(s)))
}

// watchAnswers asks the web server about the sites of the user of s, if the restore can change them. It returns the function
// that asks again. After a rollback, that suspends the sites in which something has been opened. Otherwise it only warns,
// so that lost files can always be restored.
func (v *restoreVerb) watchAnswers(c *cli.Context, server *local.Server, r *backup.Recovery, s *site.Site) (compare func() error) {
	if v.DryRun || v.To != "" || !v.Replace && v.Path == "" {
		return func() error { return nil }
	}
	list, _ := sites.OfUser(c, server, s) // The restore reports an error, and s is always in the list.
	pages := answers.WatchFiles(c, server, list...)
	return func() error {
		compared := pages.Compare(c)
		if !v.Replace || v.Publish || compared.Opened == nil {
			compared.Warn(server, wayBack(r, list))
			return nil
		}
		opened := cascade.CloseSingleFiles(c, server, compared.Opened)
		compared.Opened = nil
		compared.Warn(server, "")
		for i, other := range list { // A suspended site needs no restart on the way back.
			if slices.ContainsFunc(opened, func(f answers.Finding) bool { return f.Domain == other.Domain }) {
				suspended := *other
				suspended.SetSuspended(true)
				list[i] = &suspended
			}
		}
		return cascade.SuspendOpened(c, server, opened, wayBack(r, list))
	}
}

// wayBack says how to undo a restore. list has the sites of its user.
func wayBack(r *backup.Recovery, list []*site.Site) string {
	commands := r.WayBack(list)
	if len(commands) == 0 {
		return "to go back, delete the restored files"
	}
	return "to go back to the previous files and data, run:\n  " + strings.Join(commands, "\n  ")
}

// finish restarts the sites whose files were exchanged, and empties the page caches of the others that may have changed.
func (v *restoreVerb) finish(c *cli.Context, server *local.Server, r *backup.Recovery, changed func(*site.Site) bool) error {
	if v.DryRun || v.To != "" {
		return nil
	}
	err := cascade.AfterExchange(c, server, r.Exchanged)
	return errors.Join(err, cascade.Purge(c, server, func(s *site.Site) bool { return changed(s) && !r.Exchanged(s) }))
}

// finishAll is finish for all sites. A restored manager cannot queue their restart until its nodes are back or deleted. That
// is no failure after a disaster, when no server runs the sites yet.
func (v *restoreVerb) finishAll(c *cli.Context, server *local.Server, r *backup.Recovery) error {
	err := v.finish(c, server, r, func(*site.Site) bool { return true })
	if err == nil || fault.CodeOf(server.Store.MayAppend(c)) != fault.Busy {
		return err
	}
	server.Notef("the sites were not restarted, because some nodes have not connected to this manager yet")
	server.Hint("if those return, restart each restored site: iwx-site restart DOMAIN")
	return nil
}

// ofUser selects the sites that have the same user as s, and can therefore share its files and databases.
func ofUser(s *site.Site) func(*site.Site) bool {
	return func(other *site.Site) bool { return other.UID == s.UID }
}

func (v *restoreVerb) isDatabase() bool {
	return v.Database || v.Table != nil || v.Dump+v.DatabaseName+v.Until != ""
}

// isUnmanaged reports whether the flags choose a database that belongs to no site.
func (v *restoreVerb) isUnmanaged() bool { return v.Domain == "" && v.DatabaseName != "" }

// check fails if the flags do not go together.
func (v *restoreVerb) check() error {
	usage := func(text, hint string) error { return fault.Hint(fault.New(fault.Usage, "%s", text), "%s", hint) }
	isDatabase, isMail := v.isDatabase(), v.Mail || v.Mailbox != ""
	switch {
	case v.Publish && (!v.Replace || v.Domain == ""):
		return usage("--publish requires a site and --replace", "iwx-backup restore DOMAIN --replace --publish")
	case v.MailDomain != "" && (isDatabase || isMail || v.All || v.Replace || v.Account || v.Domain+v.Path+v.To+v.Folder != ""):
		return usage("--mail-domain can only be combined with --at, --user and --dry-run", "iwx-backup restore --mail-domain DOMAIN")
	case v.MailDomain != "":
	case v.isUnmanaged() && v.Until != "":
		return usage("--until only works for the database of a site; others can only be restored from a snapshot",
			"for the last snapshot before that time: iwx-backup restore"+flagText("database-name", v.DatabaseName)+flagText("at", v.Until)+
				"\nif the database belongs to a site, name the site too")
	case v.isUnmanaged() && (isMail || v.All || v.Account || v.Path+v.To+v.User+v.Folder != "" || v.Dump != "" && v.At != ""):
		return usage("without a site, --database-name can only be combined with --at or --dump, --table, --replace and --dry-run", "iwx-backup restore --database-name NAME")
	case v.isUnmanaged():
	case isDatabase && (v.Domain == "" || v.Path != "" || v.To != ""):
		return usage("--database, --table and --dump require a site and cannot be combined with --path or --to", "iwx-backup restore DOMAIN --database\niwx-backup restore --all")
	case v.Account && (!v.Replace || isDatabase || v.Path != ""):
		return usage("--account requires --replace and cannot be limited to a path or a database", "iwx-backup restore DOMAIN --account --replace")
	case v.Dump != "" && v.At+v.User != "":
		return usage("--dump does not use a snapshot and cannot be combined with --at or --user", "omit one of them")
	case v.Until != "" && v.At+v.Dump+v.User != "":
		return usage("--until chooses the dump itself and cannot be combined with --at, --dump or --user", "omit one of them")
	case v.Mailbox != "" && v.To != "" && (strings.Trim(v.To, "/.") == "" || strings.EqualFold(v.To, "INBOX") || len(v.To) > 100):
		return usage("with --mailbox, --to takes the name of a folder other than INBOX", "iwx-backup restore --mailbox ADDRESS --to Restored")
	case v.Folder != "" && v.Mailbox == "":
		return usage("--folder requires --mailbox", "iwx-backup restore --mailbox ADDRESS --folder NAME")
	case (v.Domain != "") == (v.All || isMail), v.All && v.Mailbox != "":
		return usage("specify either a site, --all, --mail or --mailbox", "iwx-backup restore DOMAIN\niwx-backup restore --all")
	case v.Domain == "" && (v.Replace || v.Path != "" || v.To+v.User != "" && v.Mailbox == ""):
		return usage("--replace, --path, --to and --user require a site", "iwx-backup restore DOMAIN --replace")
	case v.Replace && v.To != "":
		return usage("--replace restores in place and cannot be combined with --to", "omit one of them")
	case v.User != "":
		return site.CheckUser(v.User)
	}
	return nil
}

// findSite returns the site with a name, or else the deleted site with that domain, which is then also former.
func findSite(c *cli.Context, server *local.Server, name, user string) (s *site.Site, former *state.FormerSite, err error) {
	row, missing := sites.Find(c, server, name)
	if missing == nil {
		return &row.Site, nil, nil
	}
	domain, err := site.ParseDomain(name)
	if err != nil {
		return nil, nil, err
	}
	if former, err = server.Store.FormerSiteAt(c, domain, user); former == nil {
		return nil, nil, cmp.Or(err, missing)
	}
	return &former.Site, former, nil
}
