package sitetool

import (
	"cmp"
	"context"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/ops/sites/render"
	"iwx/lib/ops/sites/templatecheck"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

type templateVerbs struct {
	List  templateListVerb  `cmd:"" journal:"no" help:"List the virtual host templates."`
	Show  templateShowVerb  `cmd:"" journal:"no" help:"Print a template, or render it for a site."`
	Check templateCheckVerb `cmd:"" journal:"no" help:"Test templates with the web server."`
	Apply templateApplyVerb `cmd:"" help:"Regenerate the virtual hosts of all sites that use a template."`
}

type templateListVerb struct {
	cli.Output
}

// Run lists the templates.
func (v *templateListVerb) Run(c *cli.Context, server *local.Server) error {
	list, err := vhost.Templates(server.Root)
	if err != nil {
		return err
	}
	rows, err := server.Store.Sites(c)
	if err != nil {
		return err
	}
	syntax := render.Syntax(server)
	sites := func(t vhost.Template) any {
		if t.Syntax != syntax {
			return 0
		}
		return len(templatecheck.SitesUsing(rows, t.Name))
	}
	return cli.Table[vhost.Template]{Singular: "template", Plural: "templates", Columns: []cli.Column[vhost.Template]{
		{Name: "name", Value: func(t vhost.Template) any { return t.Name }},
		{Name: "syntax", Value: func(t vhost.Template) any { return t.Syntax }},
		{Name: "sites", Value: sites},
		{Name: "from", Value: func(t vhost.Template) any { return templateOrigin(&t) }},
		{Name: "hides", Value: func(t vhost.Template) any { return t.Hides }},
	}}.Write(c, v.Output, list)
}

// templateOrigin returns the file of a template, or "built in".
func templateOrigin(t *vhost.Template) string { return cmp.Or(t.File, "built in") }

type templateShowVerb struct {
	Syntax string `enum:"apache,nginx," default:"" placeholder:"SYNTAX" help:"Web server syntax: apache or nginx (default: the web server in use)."`
	Site   string `placeholder:"DOMAIN" complete:"site" help:"Render the template for this site."`
	Name   string `arg:"" complete:"template" help:"Template name."`
}

// Run prints the text of the template, or the virtual host that it makes for a site.
func (v *templateShowVerb) Run(c *cli.Context, server *local.Server) error {
	syntax := v.Syntax
	if syntax == "" {
		syntax = render.Syntax(server)
	}
	if syntax == "" {
		return fault.Hint(fault.New(fault.Usage, "no web server is in use here, so a syntax is required"), "--syntax %s", strings.Join(vhost.Syntaxes(), ", or --syntax "))
	}
	t, err := vhost.FindTemplate(server.Root, v.Name, syntax)
	if err != nil {
		return err
	}
	if v.Site == "" {
		return c.PrintFile(t.Text)
	}
	row, err := sites.Find(c, server, v.Site)
	if err != nil {
		return err
	}
	text, err := t.Render(vhost.FieldsOf(server.Root, &row.Site))
	if err != nil {
		return err
	}
	web := render.WebServer(server)
	if web != nil && web.Syntax != syntax {
		web = nil
	}
	return c.PrintFile(unit.On(server.Root, nil).VHost(web, &row.Site, vhost.WithRoot(server.Root, text)))
}

type templateApplyVerb struct {
	DryRun  bool `help:"Only list the sites that would change."`
	Publish bool `help:"Proceed even if visitors then get something that was protected."`
	await.Flags
	Name string `arg:"" complete:"template" help:"Template name."`
}

// Run renders the virtual hosts of all sites that use the template again, here and on the nodes.
// If the web server refuses one of them, none changes.
func (v *templateApplyVerb) Run(c *cli.Context, server *local.Server) error {
	open := func(c context.Context, server *local.Server) (*sites.Editor, error) { return sites.Lock(c, server) }
	if v.DryRun {
		open = sites.Look
	}
	editor, err := open(c, server)
	if err != nil {
		return err
	}
	if editor.Web == nil {
		return fault.Hint(fault.New(fault.Failed, "no web server is in use here, so there are no virtual hosts to generate"), "see site.web_server in iwx.toml(5)")
	}
	if _, err := vhost.FindTemplate(editor.Root, v.Name, editor.Web.Syntax); err != nil {
		return err
	}
	rows, err := editor.Store.Sites(c)
	if err != nil {
		return err
	}
	p := plan.New(c, editor)
	ch := p.Change
	ch.Publish = v.Publish
	rows = templatecheck.SitesUsing(rows, v.Name)
	undecided := 0
	for i := range rows {
		// Put appends the site with its new virtual host. Drop it again if it is unchanged, or if the
		// administrator first has to decide about its .htaccess.
		last := len(ch.Specs)
		if err := p.Put(rows[i].Site); err != nil {
			return err
		}
		if err := p.CheckHtaccess(&rows[i], &ch.Specs[last]); err != nil {
			c.Warnf("%v", err)
			c.Hint(fault.HintOf(err))
			undecided++
			ch.Specs = ch.Specs[:last]
			continue
		}
		if rows[i].Equal(&ch.Specs[last]) {
			ch.Specs = ch.Specs[:last]
		}
	}
	var errUndecided error
	if undecided > 0 {
		errUndecided = fault.New(fault.Failed, "%s with template %s left unchanged until you choose an .htaccess mode", human.Count(undecided, "site", "sites"), v.Name)
	}
	switch {
	case len(ch.Specs) == 0 && errUndecided != nil:
		return errUndecided
	case len(ch.Specs) == 0:
		c.Notef("%s with template %s: already up to date", human.Count(len(rows), "site", "sites"), v.Name)
		if v.DryRun {
			return nil
		}
		return cascade.Unchanged(c, editor, v.Flags, lists.Map(rows, func(row state.SiteRow) string { return row.Domain })...)
	case v.DryRun:
		for i := range ch.Specs {
			c.Printf("%s\n", ch.Specs[i].Domain)
		}
		return errUndecided
	}
	return cmp.Or(cascade.Apply(c, editor, ch, "applied template "+v.Name+" to "+human.Count(len(ch.Specs), "site", "sites"), v.Flags), errUndecided)
}
