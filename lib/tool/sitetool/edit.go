package sitetool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/ops/sites/renewal"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// editFlags are the settings of a site that can be changed. An empty flag changes nothing.
type editFlags struct {
	Alias               []string `sep:"none" placeholder:"DOMAIN" help:"Answer to this name too. May be repeated."`
	NoAlias             []string `sep:"none" placeholder:"DOMAIN" help:"Answer to this name no longer. May be repeated."`
	Template            string   `placeholder:"NAME" complete:"template" help:"The template of its virtual host."`
	TLS                 string   `name:"tls" enum:"auto," default:"" placeholder:"auto" help:"Have its certificate issued and renewed by the certificate authority of iwx.toml(5)."`
	TLSCert             string   `name:"tls-cert" placeholder:"FILE" complete:"file" help:"Its certificate, in PEM, with those that it was signed with."`
	TLSKey              string   `name:"tls-key" placeholder:"FILE" complete:"file" help:"The key of the certificate, in PEM."`
	NoTLS               bool     `name:"no-tls" help:"Have no certificate any more."`
	Htaccess            string   `enum:"limited,full," default:"" placeholder:"SCOPE" help:"What Apache takes from .htaccess: limited, which cannot reach other sites, or full, which ends the isolation of all sites."`
	PHP                 string   `name:"php" bare:"default" placeholder:"VERSION" help:"Run its PHP programs with PHP-FPM of this version, such as 8.4; without a value, of the newest that all servers have; none ends that."`
	PHPSet              []string `name:"php-set" sep:"none" placeholder:"NAME=VALUE" help:"A setting of its PHP, which the user cannot change; without a value, the default. May be repeated."`
	Index               []string `placeholder:"NAME,..." help:"The files that stand for a directory: the first that exists is shown; default takes those of the template."`
	Missing             string   `enum:"404,index.php," default:"" placeholder:"PAGE" help:"What PHP sites show for paths that do not exist: index.php, or 404."`
	Close               []string `sep:"none" placeholder:"PATTERN" help:"Refuse requests for paths that match this regular expression. May be repeated."`
	NoClose             []string `sep:"none" placeholder:"PATTERN" help:"Refuse these no longer. May be repeated."`
	Quota               string   `placeholder:"SIZE" help:"The space that its user can have on the shared storage, such as 5G; none ends the limit."`
	MailHourly          string   `placeholder:"N" help:"To how many recipients its programs can send mail in an hour; none ends the limit, default takes mail.site_hourly of iwx.toml(5)."`
	Database            bool     `help:"Make a database for it on the server of iwx.toml(5), and write the login into its home; if it has one, repair the login."`
	NewDatabasePassword bool     `help:"Replace the database password, close all connections of its user, and rewrite the login files."`
	Shell               bool     `xor:"shell" help:"Let the user log in."`
	NoShell             bool     `xor:"shell" help:"Let the user log in no longer."`
}

type editVerb struct {
	editFlags
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site."`
}

// Run changes the settings that the flags name, and renders the site's virtual host again.
func (v *editVerb) Run(c *cli.Context, server *local.Server) error {
	return changeOne(c, server, v.Domain, "changed site", v.Flags, func(p *plan.Plan, s *site.Site) error {
		return p.Edit(s, (*plan.Edit)(&v.editFlags))
	})
}

type suspendVerb struct {
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site."`
}

// Run suspends the site: it shows a page that says so, and its user is locked out. Nothing is
// deleted. Repeating it is no error.
func (v *suspendVerb) Run(c *cli.Context, server *local.Server) error {
	return changeOne(c, server, v.Domain, "suspended site", v.Flags, func(p *plan.Plan, s *site.Site) error {
		s.Suspended = true
		if err := p.CheckStored(s); err != nil {
			c.Warnf("%v; the site is suspended without it", err)
			s.Certificate = ""
		}
		return nil
	})
}

type resumeVerb struct {
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site."`
}

// Run takes suspend back. Repeating it is no error.
func (v *resumeVerb) Run(c *cli.Context, server *local.Server) error {
	return changeOne(c, server, v.Domain, "resumed site", v.Flags, func(_ *plan.Plan, s *site.Site) error {
		s.Suspended = false
		return nil
	})
}

// lockSite locks the sites, and returns the one with that name. It fails if the site is being deleted.
func lockSite(c *cli.Context, server *local.Server, name string) (*sites.Editor, *state.SiteRow, error) {
	editor, err := sites.Lock(c, server, name)
	if err != nil {
		return nil, nil, err
	}
	row, err := sites.Find(c, server, name)
	if err != nil {
		return nil, nil, err
	}
	if row.Deleted {
		return nil, nil, fault.Hint(fault.New(fault.Failed, "site %s is being deleted", row.Domain), "iwx-site show %s", row.Domain)
	}
	return editor, row, nil
}

// changeOne changes the site called name by calling edit, on the manager and on the nodes. done begins the
// message, such as "changed site". If the site stays the same, nothing is queued; the login of its database
// is still repaired if the plan asks for that.
func changeOne(c *cli.Context, server *local.Server, name, done string, w await.Flags, edit func(*plan.Plan, *site.Site) error) error {
	editor, row, err := lockSite(c, server, name)
	if err != nil {
		return err
	}
	p := plan.New(c, editor)
	s := row.Site
	if err := edit(p, &s); err != nil {
		return err
	}
	if err := p.Put(s); err != nil {
		return err
	}
	ch := p.Change
	spec := &ch.Specs[0]
	if err := p.CheckHtaccess(row, spec); err != nil {
		return err
	}
	changes := !row.Equal(spec)
	if !changes && !p.RepairsLogin() {
		c.Notef("site %s has these settings already; nothing changed", row.Domain)
		return nil
	}
	seq := uint64(0)
	if changes {
		ch.Warnings = append(ch.Warnings, exposureWarnings(ch.Specs)...)
		if seq, err = commit(c, editor, ch, done+" "+row.Domain, w); err != nil {
			return err
		}
	}
	if p.RepairsLogin() {
		if err := p.RepairLogin(&spec.Site); err != nil {
			return err
		}
		noteLogin(c, server, &spec.Site)
	}
	if !changes {
		return nil
	}
	if err := awaitServers(c, editor, seq, w); err != nil {
		return err
	}
	return renewal.Await(c, server, ch.Specs, w)
}
