package sitetool

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/drift"
	"iwx/lib/ops/sites/render"
	"iwx/lib/ops/sites/sitecheck"
	"iwx/lib/ops/sites/vhostimport"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/tool/view"
)

type importVerb struct {
	cli.Yes
	cli.Output
	DryRun   bool     `help:"Only print the plan."`
	Template string   `default:"default" placeholder:"NAME" complete:"template" help:"Virtual host template for the new sites."`
	Htaccess string   `enum:"limited,own," default:"" placeholder:"SCOPE" help:"How to handle .htaccess: limited, or own to keep every rule working. Defaults to site.htaccess in iwx.toml(5)."`
	Drop     []string `sep:"none" placeholder:"DIRECTIVE" help:"Ignore this directive, so that virtual hosts that use it can be imported. May be repeated."`
	Open     []string `sep:"none" placeholder:"PATH" help:"Import a virtual host even if this denied path becomes accessible; a trailing slash includes everything below it. May be repeated."`
	Changed  bool     `help:"With --yes, also import virtual hosts whose responses would change."`
	NewUser  bool     `help:"Create a new user for each site, regardless of who owns its files."`
	Publish  bool     `help:"Import a virtual host even if its front page stops working. With --archive, keep a site online even if visitors then get something that was protected."`
	archiveFlags
	await.Flags
	Domains []string `arg:"" optional:"" name:"domain" complete:"vhost" help:"Domains to import (default: all)."`
}

// Run shows the plan, asks, and makes sites of the virtual hosts that can become sites.
func (v *importVerb) Run(c *cli.Context) error {
	if v.Archive != nil {
		return v.importArchives(c)
	}
	if v.User != "" || v.Share != nil || v.NoMail || v.Refresh || v.Again {
		return fault.New(fault.Usage, "--user, --share, --no-mail, --refresh and --again require --archive")
	}
	var domains []string
	for _, name := range v.Domains {
		if info, err := os.Stat(name); err == nil && info.Mode().IsRegular() && slices.Contains([]string{".tar", ".gz", ".tgz", ".zst", ".bz2"}, path.Ext(name)) {
			return fault.Hint(fault.New(fault.Usage, "%s is a file, not a domain", name), "to import the account in it: iwx-site import --archive %s", name)
		}
		domain, err := site.ParseDomain(name)
		if err != nil {
			return err
		}
		domains = append(domains, domain)
	}
	server, err := open(c)
	if err != nil {
		return err
	}
	editor, err := sites.Lock(c, server)
	if err != nil {
		return err
	}
	if err := sites.CheckShare(c, server); err != nil {
		return err
	}
	if editor.Web == nil {
		return fault.New(fault.Usage, `no virtual hosts to import: site.web_server is "none"`)
	}
	if v.Htaccess == "" && render.DefaultsToOwn(server, editor.Web, v.Template) {
		v.Htaccess = site.OwnHtaccess
	}
	importer, err := vhostimport.New(c, editor, domains, vhostimport.Options{Own: v.Htaccess == site.OwnHtaccess, Template: v.Template, Drop: v.Drop, Open: v.Open, Changed: v.Changed, NewUser: v.NewUser, Unasked: v.Yes.Yes})
	if err != nil {
		return err
	}
	ch, err := importer.Plan()
	if err != nil && ch == nil { // the plan is not complete
		return err
	}
	if err := cmp.Or(err, v.show(c, editor, importer, ch)); err != nil || v.DryRun { // other errors follow the plan
		return err
	}

	// Take over everything that was named, or nothing.
	var wrong fault.List
	for _, cand := range importer.Chosen {
		if cand.Skipped() && len(v.Domains) > 0 {
			wrong.Add(fault.Hint(fault.New(fault.Failed, "%s cannot be imported: %s", cand.Subject(), cand.Why()[0]), "%s", strings.Join(cand.Advice(), "\n")))
		}
	}
	if err := wrong.Join(); err != nil {
		return err
	}
	if ch == nil { // An earlier run may have imported them.
		rows, err := server.Store.Sites(c)
		if err != nil {
			return err
		}
		if domains == nil {
			domains = lists.Map(rows, func(row state.SiteRow) string { return row.Domain })
		}
		return cascade.Unchanged(c, editor, v.Flags, domains...)
	}
	what := human.Count(len(ch.Specs), "virtual host", "virtual hosts")
	if slices.ContainsFunc(importer.Chosen, func(cand *vhostimport.Candidate) bool { return !cand.Skipped() && len(cand.Differences) > 0 }) {
		what += " with these changes"
	}
	if err := c.Confirm(v.Yes.Yes, "import %s?", what); err != nil {
		return err
	}
	defer c.AnnounceIfSlow("import " + cascade.Describe(ch.Specs))()
	return v.apply(c, editor, importer, ch)
}

// apply imports the virtual hosts of a change. Unless they were named, one whose front page would break stays as it is,
// and the others are imported without it.
func (v *importVerb) apply(c *cli.Context, editor *sites.Editor, importer *vhostimport.Importer, ch *sites.Change) error {
	for {
		ch.Publish = v.Publish
		err := cascade.Apply(c, editor, ch, "imported "+cascade.Describe(ch.Specs), v.Flags)
		broken, isBroken := errors.AsType[*sites.BrokenImport](err)
		if !isBroken || len(v.Domains) > 0 {
			return err
		}
		rest, failed := importer.PlanWithout(broken)
		if failed != nil || rest == nil {
			return errors.Join(err, failed)
		}
		for _, finding := range broken.Findings {
			c.Warnf("%s keeps its virtual host: %s", finding.Domain, finding.Text)
		}
		c.Hint(fault.HintOf(err))
		ch = rest
	}
}

// show prints the plan of an import as a table. For people, it adds a summary, the answers that would
// change, why virtual hosts stay, notes on those that become sites, and hints. ch is nil if no virtual host
// can be taken over.
func (v *importVerb) show(c *cli.Context, editor *sites.Editor, importer *vhostimport.Importer, ch *sites.Change) error {
	out := v.Output
	forPeople := out.Human() && out.Columns == nil
	if forPeople && len(importer.Chosen) == 0 {
		c.Notef("%s has no virtual hosts other than those of iwx sites", editor.Web.Name)
		return nil
	}
	if forPeople {
		stay := len(lists.Filter(importer.Chosen, (*vhostimport.Candidate).Skipped))
		c.Printf("%s: %d to import, %d to skip\n", human.Count(len(importer.Chosen), "virtual host", "virtual hosts"), len(importer.Chosen)-stay, stay)
	}
	if err := importTable(editor.Root).Write(c, out, importer.Chosen); err != nil || !forPeople {
		return err
	}

	if err := showDifferences(c, importer.Chosen); err != nil {
		return err
	}

	// Explain the plan.
	var lines, hints []string
	for _, cand := range importer.Chosen {
		for _, text := range cand.Why() {
			lines = append(lines, fmt.Sprintf("%s cannot be imported: %s", cand.Subject(), text))
		}
		if !cand.Skipped() && cand.From != "" {
			const most = 3
			note := func(format string, args ...any) {
				lines = append(lines, cand.Subject()+": "+fmt.Sprintf(format, args...))
			}
			if s := cand.Site; s.PHP != "" {
				note("its scripts will run in PHP-FPM %s as user %s, with the default settings", s.PHP, s.User)
			}
			if s := cand.Site; cand.FormerUser != nil && cand.FormerUser.Home != s.Home {
				note("the home of user %s moves to %s; other files in %s stay where they are", s.User, s.Home, cand.FormerUser.Home)
			}
			if list := cand.Content.LeftOut; len(list) > 0 {
				note("sockets and devices are skipped: %s", human.JoinAtMost(list, most))
			}
			if list := cand.Content.Outside; len(list) > 0 {
				note("symlinks that point outside the document root are copied unchanged: %s", human.JoinAtMost(list, most))
			}
			if rules := sitecheck.Ignored(ch.Spec(cand.Site.Domain), cand.Content.Settings); rules != nil {
				what, _ := sitecheck.NotClosed(cand.Name(), rules)
				note("%s", what)
			}
			if cand.Content.Links && cand.Mounted && !cand.Site.HasOwnApache() {
				note("the document root contains symlinks, which the web server will not follow")
			}
		}
		advice := cand.Advice()
		if v.Htaccess != site.OwnHtaccess && editor.Web.Syntax == "apache" && cand.Site != nil && cand.Content != nil {
			shared := &site.Spec{Site: *cand.Site}
			shared.VHost, _ = render.VHost(editor.Server, editor.Web, cand.Site) // a failure is one of the obstacles
			if cand.Content.Links && cand.Mounted || sitecheck.IgnoresRewrites(shared, cand.Content.Settings) || sitecheck.Ignored(shared, cand.Content.Settings) != nil {
				advice = append(advice, "to keep all .htaccess rules and symlinks working, add --htaccess own")
			}
		}
		hints = lists.AppendNew(hints, advice...)
	}
	if ch != nil {
		lines = append(lines, drift.ShadowingHosts(c, editor.Root, editor.Web, importer.Existing, ch.Specs)...)
	}
	for _, line := range lines {
		if err := c.Printf("%s\n", line); err != nil {
			return err
		}
	}
	for _, hint := range hints {
		c.Hint(hint)
	}
	return nil
}

// showDifferences prints a table for each virtual host that would answer requests differently as a site: the
// path, and the answers before and after.
func showDifferences(c *cli.Context, chosen []*vhostimport.Candidate) error {
	changed := false
	for _, cand := range chosen {
		if len(cand.Differences) == 0 {
			continue
		}
		if err := c.Printf("\n%s would respond differently:\n", cand.Subject()); err != nil {
			return err
		}
		const most = 20
		shown := cand.Differences[:min(most, len(cand.Differences))]
		if err := (cli.Table[vhostimport.Difference]{Singular: "answer", Plural: "answers", Columns: []cli.Column[vhostimport.Difference]{
			{Name: "path", Value: func(d vhostimport.Difference) any { return d.Path }, Wrap: true},
			{Name: "before", Value: func(d vhostimport.Difference) any { return d.Before }},
			{Name: "after", Value: func(d vhostimport.Difference) any { return d.After }},
		}}).Write(c, cli.Output{}, shown); err != nil {
			return err
		}
		if more := len(cand.Differences) - len(shown); more > 0 {
			c.Printf("and %d more: iwx-site import --dry-run --json %s\n", more, cand.Name())
		}
		changed = true
	}
	if changed {
		return c.Printf("\n")
	}
	return nil
}

// importTable returns the table of iwx-site import, with a row for each existing virtual host. Paths are
// printed without the server's root directory.
func importTable(root string) cli.Table[*vhostimport.Candidate] {
	type row = *vhostimport.Candidate
	withoutRoot := func(path string) string { return strings.TrimPrefix(path, root) } // as on the server itself
	mark := func(cand row) human.Mark {
		if cand.Skipped() {
			return human.Mark{Text: "stays", Level: human.Warn}
		}
		return human.Mark{Text: "take over", Level: human.Good}
	}
	newSite := func(cand row) site.Site { // empty if it stays
		if cand.Skipped() || cand.Site == nil {
			return site.Site{}
		}
		return *cand.Site
	}
	size := func(cand row) any {
		if cand.Content == nil {
			return nil
		}
		return cli.Bytes(cand.Content.Bytes)
	}
	return cli.Table[row]{Singular: "vhost", Plural: "vhosts", Columns: []cli.Column[row]{
		{Name: "domain", Value: func(cand row) any { return cand.Name() }},
		{Name: "state", Value: func(cand row) any { return mark(cand) }},
		{Name: "owner", Value: func(cand row) any { return cand.Owner }},
		{Name: "user", Value: func(cand row) any { return newSite(cand).User }},
		{Name: "uid", Head: "UID", Value: func(cand row) any { return view.UnlessZero(newSite(cand).UID) }, Detail: true},
		{Name: "aliases", Value: func(cand row) any { return cand.Names[min(1, len(cand.Names)):] }, OmitIfEmpty: true, Truncate: true},
		{Name: "root", Value: func(cand row) any { return withoutRoot(cand.Root) }, Truncate: true},
		{Name: "size", Value: size},
		{Name: "certificate", Value: func(cand row) any { return withoutRoot(cand.Certificate) }, OmitIfEmpty: true, Truncate: true},
		{Name: "files", Value: func(cand row) any { return lists.Map(cand.Files, withoutRoot) }, Truncate: true},
		{Name: "home", Value: func(cand row) any { return newSite(cand).Home }, Detail: true},
		{Name: "changes", Value: func(cand row) any { return append(vhostimport.Differences{}, cand.Differences...) }, Detail: true},
		{Name: "why", Value: func(cand row) any {
			return cli.Block{Text: human.Text(strings.Join(cand.Why(), "; ")), Value: cand.Why()}
		}, Detail: true},
	}}
}
