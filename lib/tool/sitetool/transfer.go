package sitetool

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/accounts"
	"iwx/lib/ops/migrate"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/lifecycle"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/tool/preview"
)

type exportVerb struct {
	User         string   `placeholder:"NAME" complete:"user" help:"Export all sites of this user."`
	To           string   `placeholder:"FILE" complete:"file" help:"Archive to write, compressed if it ends in .gz or .zst, or - for standard output (default: NAME.tar.zst)."`
	SiteOnly     bool     `help:"Include only what belongs to the site, as iwx-account split does."`
	WithPath     []string `sep:"none" placeholder:"PATH" help:"With --site-only, also include this file or directory. May be repeated."`
	WithDatabase []string `sep:"none" placeholder:"NAME" help:"With --site-only, also include this database. May be repeated."`
	DryRun       bool     `help:"Show what would be included and left out, without writing an archive."`
	Domain       string   `arg:"" optional:"" complete:"site" help:"The site's domain name."`
}

// choice returns what --site-only selects, or nil without that flag.
func (v *exportVerb) choice() (*ownership.Choice, error) {
	switch {
	case v.SiteOnly && v.User != "":
		return nil, fault.Hint(fault.New(fault.Usage, "--site-only cannot be combined with --user"), "iwx-site export example.org --site-only")
	case v.SiteOnly:
		return &ownership.Choice{Paths: v.WithPath, Databases: v.WithDatabase}, nil
	case len(v.WithPath)+len(v.WithDatabase) > 0:
		return nil, fault.Hint(fault.New(fault.Usage, "--with-path and --with-database need --site-only"), "add --site-only")
	}
	return nil, nil
}

// Run writes the archive of a site or a user. It replaces no file, and leaves none if it fails.
func (v *exportVerb) Run(c *cli.Context, server *local.Server) error {
	choice, err := v.choice()
	if err != nil {
		return err
	}
	s, err := v.find(c, server)
	if err != nil {
		return err
	}
	name := cmp.Or(v.To, cmp.Or(v.User, s.Domain)+".tar.zst")
	if _, err := os.Lstat(name); name != "-" && err == nil {
		return fault.Hint(fault.New(fault.Failed, "%s already exists", name), "choose another name: --to FILE")
	}
	if name == "-" && c.IsTerminal(c.Stdout) {
		return fault.Hint(fault.New(fault.Usage, "refusing to write an archive to a terminal"), "redirect the output, or use --to FILE")
	}
	e, err := migrate.NewExport(c, server, s, v.User != "", choice)
	if err != nil {
		return err
	}
	if err := e.CheckNoHandMade(); err != nil {
		return err
	}
	for _, text := range e.Notes {
		c.Notef("%s", text)
	}
	server.WarnAll(e.Warnings)
	if e.HasExtras && choice == nil {
		c.Hint("for another owner, export only what belongs to the site: add --site-only")
	}
	if v.DryRun {
		return server.Printf("would export %s of user %s to %s\n", human.Count(len(e.Sites), "site", "sites"), s.User, name)
	}
	_, to, _ := c.Streams() // c.Stdout would escape the bytes that are not text
	commit := func() error { return nil }
	if name != "-" {
		file, err := atomicfile.Create(name, 0o600)
		if err != nil {
			return err
		}
		defer file.Close()
		to, commit = file, file.Commit
	}
	done := c.AnnounceIfSlow("write " + name)
	skipped, err := e.Write(to, map[string]string{".gz": "gzip", ".tgz": "gzip", ".zst": "zstd"}[path.Ext(name)])
	if done(); err == nil {
		err = commit()
	}
	if err != nil {
		return err
	}
	for _, text := range skipped {
		c.Warnf("not exported: %s", text)
	}
	c.Notef("exported %s of user %s to %s; it contains passwords and private keys", human.Count(len(e.Sites), "site", "sites"), s.User, map[bool]string{true: "standard output", false: name}[name == "-"])
	return nil
}

// find returns the site, or one of the user's.
func (v *exportVerb) find(c *cli.Context, server *local.Server) (*site.Site, error) {
	if (v.User == "") == (v.Domain == "") {
		return nil, fault.Hint(fault.New(fault.Usage, "specify either a site or --user"), "iwx-site export example.org\niwx-site export --user ann")
	}
	if v.Domain != "" {
		row, err := sites.Find(c, server, v.Domain)
		if err != nil {
			return nil, err
		}
		return &row.Site, nil
	}
	s, err := sites.FindUser(c, server, v.User)
	if s == nil {
		return nil, cmp.Or(err, fault.Hint(fault.New(fault.Failed, "no site has the user %.100q", v.User), "iwx-site list"))
	}
	return s, nil
}

// archiveFlags are the flags of import for archives.
type archiveFlags struct {
	Archive []string `sep:"none" placeholder:"FILE" complete:"file" help:"Import the account in this archive from iwx-site export or cPanel; see iwx-migrate(7). May be repeated, and further arguments are archives too."`
	User    string   `placeholder:"NAME" help:"With --archive, give the account's user this name."`
	Share   []string `sep:"none" placeholder:"DOMAIN" help:"With --archive, allow an overlap with this name of another site, zone or mail domain; *.DOMAIN allows only names below it. May be repeated."`
	NoMail  bool     `help:"With --archive, leave out mail domains and mailboxes."`
	Refresh bool     `help:"With --archive, replace the files and databases of an account that an earlier archive has created."`
	Again   bool     `help:"With --archive, replace files and databases even if the archive was already imported or the account is live."`
}

// importedItem is a row of the plan of an import.
type importedItem struct {
	archive string
	plan.Step
}

// importArchives imports one account after another. One that fails does not stop the others.
func (v *importVerb) importArchives(c *cli.Context) error {
	files := slices.Concat(v.Archive, v.Domains)
	switch {
	case v.User != "" && len(files) > 1:
		return fault.New(fault.Usage, "--user can only be used with one archive")
	case v.Template != "default" || v.Htaccess != "" || v.Drop != nil || v.Open != nil || v.Changed || v.NewUser:
		return fault.New(fault.Usage, "--template, --htaccess, --drop, --open, --changed and --new-user only apply to virtual hosts, not to --archive")
	}
	options := migrate.Options{User: v.User, NoMail: v.NoMail, Refresh: v.Refresh, Again: v.Again}
	options.Options = accounts.Options{DryRun: v.DryRun, Publish: v.Publish, Await: v.Wanted(), ConfirmMail: func() error {
		return c.Confirm(v.Yes.Yes, accounts.FirstMail)
	}}
	table := cli.Table[importedItem]{Singular: "item", Plural: "items", Columns: []cli.Column[importedItem]{
		{Name: "archive", Value: func(i importedItem) any { return i.archive }, Detail: len(files) == 1},
		{Name: "action", Value: func(i importedItem) any { return i.Action }},
		{Name: "kind", Value: func(i importedItem) any { return i.Kind }},
		{Name: "name", Value: func(i importedItem) any { return i.Name }},
		{Name: "detail", Value: func(i importedItem) any { return i.Detail }, Wrap: true},
	}}
	var err error
	options.Share, err = site.ParseAliases("", v.Share)
	if err := cmp.Or(err, table.Check(v.Output)); err != nil {
		return err
	}
	server, err := open(c)
	if err != nil {
		return err
	}
	importer, err := migrate.New(c, server, options)
	if err != nil {
		return err
	}
	defer importer.Close()
	var failed fault.List
	var rows []importedItem
	var bad []string
	var code fault.Code
	var opened error
	for i, file := range files {
		result, err := importer.Import(file, cmp.Or(files[i+1:]...))
		if err != nil {
			problems := cli.SplitJoined(err)
			for i, one := range problems {
				if about, is := errors.AsType[*fs.PathError](one); !is || about.Path != file {
					problems[i] = fault.Errorf("%s: %w", file, one)
				}
			}
			if c.PrintError(errors.Join(problems...)); c.Err() != nil {
				return c.Err()
			}
			bad, code = append(bad, file), cmp.Or(code, fault.CodeOf(err))
			continue
		}
		for _, item := range result.Items {
			rows = append(rows, importedItem{file, item})
		}
		for _, text := range result.Skipped {
			rows = append(rows, importedItem{file, plan.Step{Action: "skip", Detail: text}})
		}
		if result.Repeated && !v.DryRun {
			c.Notef("skipped %s, which was already imported as user %s; to reset the account to it, add --again", file, result.User)
		} else if !v.DryRun {
			report(c, result, map[bool]string{false: "imported", true: "refreshed"}[result.Refreshed]+" user "+result.User+" from "+file+": "+summary(result))
		}
		opened = errors.Join(opened, result.Opened)
	}
	if rows != nil && (v.DryRun || !v.Human()) {
		failed.Add(table.Write(c, v.Output, rows))
	}
	failed.Add(finish(c, importer, v.Flags))
	if importer.Repeated != nil && importer.Editor == nil && !v.DryRun {
		editor, err := sites.Look(c, server)
		if failed.Add(err); err == nil {
			failed.Add(cascade.Unchanged(c, editor, v.Flags, importer.Repeated...))
		}
	}
	if bad != nil && len(files) > 1 {
		failed.Add(fault.New(code, "%d of %d archives failed: %s", len(bad), len(files), strings.Join(bad, " ")))
	}
	return cmp.Or(errors.Join(opened, failed.Join()), cli.Exit(code))
}

// summary returns "2 sites, 1 database, 5 mailboxes".
func summary(result *migrate.Result) string {
	counts := map[string]int{}
	for _, item := range result.Items {
		counts[item.Kind]++
	}
	return strings.Join([]string{human.Count(counts["site"], "site", "sites"), human.Count(counts["database"], "database", "databases"), human.Count(counts["mailbox"], "mailbox", "mailboxes")}, ", ")
}

// report prints what was left out or changed, and then done.
func report(c *cli.Context, result *migrate.Result, done string) {
	for _, text := range result.Skipped {
		c.Warnf("%s: %s", result.User, text)
	}
	c.Notef("%s", done)
	for _, text := range result.Notes {
		c.Notef("%s", text)
	}
}

// finish has the imported accounts served, and waits for the nodes if the flags say so.
func finish(c *cli.Context, importer *migrate.Importer, w await.Flags) error {
	if err := importer.Finish(); err != nil || importer.Editor == nil {
		return err
	}
	importer.Editor.WarnIfDown("nodes will apply the change once it is running")
	return cascade.Await(c, importer.Editor, importer.Seq, w)
}

type cloneVerb struct {
	User    string `placeholder:"NAME" help:"Name of the copy's user (default: derived from its domain)."`
	Replace bool   `help:"Replace the files and rows of an existing site, which keeps its settings and passwords."`
	Publish bool   `help:"Keep the copy online even if visitors then get something that was protected."`
	DryRun  bool   `help:"Show what would be done, without changing anything."`
	await.Flags
	cli.Output
	Domain string `arg:"" complete:"site" help:"The site to copy."`
	Copy   string `arg:"" help:"Domain name of the copy, such as staging.example.org."`
}

// Run copies a site with its files and databases.
func (v *cloneVerb) Run(c *cli.Context, server *local.Server) error {
	if err := preview.Check(v.Output); err != nil {
		return err
	}
	row, err := sites.Find(c, server, v.Domain)
	if err != nil {
		return err
	}
	options := migrate.Options{User: v.User, Again: v.Replace, Options: accounts.Options{Await: v.Wanted(), DryRun: v.DryRun, Publish: v.Publish}}
	importer, err := migrate.New(c, server, options)
	if err != nil {
		return err
	}
	result, err := importer.Clone(&row.Site, v.Copy)
	if err != nil {
		return err
	}
	steps := result.Items
	for _, text := range result.Skipped {
		steps.Add("skip", "", "", text)
	}
	return preview.Run(c, v.Output, v.DryRun, steps, func() error {
		report(c, result, "copied site "+row.Domain+" to "+result.Sites[0].Domain+", user "+result.User)
		return errors.Join(result.Opened, finish(c, importer, v.Flags))
	})
}

type renameVerb struct {
	cli.Output
	Publish bool          `help:"Proceed even if visitors then get something that was protected."`
	DryRun  bool          `help:"Show what would be done, without changing anything."`
	Wait    bool          `help:"Also wait for the new certificate of a site with --tls auto."`
	Timeout time.Duration `name:"wait-timeout" default:"5m" placeholder:"TIME" help:"Maximum time to wait for the nodes, and then for the certificate."`
	Domain  string        `arg:"" complete:"site" help:"The site's domain name."`
	New     string        `arg:"" help:"Its new domain name."`
}

// Run gives a site another domain, and waits until no node serves the old one. With --wait, it also waits for an
// automatic certificate.
func (v *renameVerb) Run(c *cli.Context, server *local.Server) error {
	renaming, err := lifecycle.PlanRenaming(c, server, v.Domain, v.New, v.DryRun)
	if err != nil {
		return err
	}
	return preview.Run(c, v.Output, v.DryRun, renaming.Steps, func() error {
		if err := renaming.Run(c, v.Publish, v.Timeout); err != nil {
			return err
		}
		if !v.Wait {
			return nil
		}
		return renaming.AwaitCertificate(c, v.Timeout)
	})
}
