package sitetool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
)

// editFlags are the settings of a site that can be changed. An empty flag changes nothing.
type editFlags struct {
	Alias               []string `sep:"none" placeholder:"DOMAIN" help:"Add an alias. May be repeated."`
	NoAlias             []string `sep:"none" placeholder:"DOMAIN" help:"Remove an alias. May be repeated."`
	Template            string   `placeholder:"NAME" complete:"template" help:"Virtual host template."`
	TLS                 string   `name:"tls" enum:"auto,none," default:"" placeholder:"auto|none" help:"Obtain and renew a certificate automatically, or have none; see iwx-certificates(7)."`
	TLSCert             string   `name:"tls-cert" placeholder:"FILE" complete:"file" help:"Certificate and its chain, in PEM format."`
	TLSKey              string   `name:"tls-key" placeholder:"FILE" complete:"file" help:"Private key for the certificate, in PEM format."`
	NoTLS               bool     `name:"no-tls" hidden:"" help:"Remove the certificate."`
	Htaccess            string   `enum:"limited,own,full," default:"" placeholder:"SCOPE" help:"How to handle .htaccess: limited, own (the site gets its own Apache, and every rule works), or full (breaks the isolation between all sites)."`
	PHP                 string   `name:"php" bare:"default" placeholder:"VERSION" help:"Enable PHP-FPM, optionally with a version such as 8.4; without one, use the newest that all servers have. Use none to disable PHP."`
	PHPSet              []string `name:"php-set" sep:"none" placeholder:"NAME=VALUE" help:"Set a PHP option that the user cannot override; an empty value restores the default. May be repeated."`
	Index               []string `placeholder:"NAME,..." help:"Directory index files, in order of preference, or \"default\" for those of the template."`
	Missing             string   `enum:"404,index.php," default:"" placeholder:"PAGE" help:"What a PHP site serves for paths that do not exist: index.php or 404."`
	Close               []string `sep:"none" placeholder:"PATTERN" help:"Deny requests for paths that match this regular expression. May be repeated."`
	NoClose             []string `sep:"none" placeholder:"PATTERN" help:"Stop denying paths that match this pattern. May be repeated."`
	Quota               string   `placeholder:"SIZE" help:"Disk quota on the shared storage, such as 5G, or \"none\" to remove it."`
	MailHourly          string   `placeholder:"N" help:"Maximum mail recipients per hour, \"none\" for no limit, or \"default\" for mail.site_hourly in iwx.toml(5)."`
	Docroot             string   `placeholder:"DIR" help:"Directory to serve, relative to the site's directory, such as public_html/public."`
	AppDir              []string `placeholder:"DIR,..." help:"Directories that belong to the site in an export, clone or rollback, or \"auto\" to detect them."`
	AppDatabase         []string `placeholder:"NAME,..." help:"Databases of its user that belong to the site, \"none\", or \"auto\" to detect them."`
	Redirect            string   `placeholder:"URL" help:"Redirect all requests to this URL. If it ends in /, the requested path is appended. Use \"none\" to stop redirecting."`
	Proxy               string   `placeholder:"TARGET" help:"Forward all requests to an application at http://HOST:PORT or unix:PATH. Use \"none\" to stop forwarding."`
	Memory              string   `placeholder:"SIZE" help:"Memory limit per server: a size such as 1G, \"none\" or \"default\"."`
	CPU                 string   `name:"cpu" placeholder:"PERCENT" help:"CPU limit per server: a percentage of one core such as 150%, \"none\" or \"default\"."`
	Tasks               string   `placeholder:"N" help:"Maximum processes and threads per server: a number, \"none\" or \"default\"."`
	DatabaseConnections string   `placeholder:"N" help:"Maximum database connections: a number, \"none\" or \"default\"."`
	Database            bool     `help:"Create a database and write its credentials to the site's home, or repair the credentials of an existing one."`
	NewDatabasePassword bool     `help:"Change the database password, close the database user's connections, and rewrite the login files."`
	Localhost           bool     `xor:"localhost" help:"Make the database host localhost lead to the cluster's database server, as it does for new sites."`
	NoLocalhost         bool     `xor:"localhost" help:"Make localhost lead to PHP's default socket on each server."`
	Shell               bool     `xor:"shell" help:"Allow shell logins."`
	NoShell             bool     `xor:"shell" help:"Disable shell logins."`
}

type editVerb struct {
	editFlags
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run changes the settings that the flags name, and renders the site's virtual host again.
func (v *editVerb) Run(c *cli.Context, server *local.Server) error {
	return cascade.Edit(c, server, v.Domain, "changed site", v.Flags, func(p *plan.Plan, s *site.Site) error {
		return p.Edit(s, (*plan.Edit)(&v.editFlags))
	})
}

type suspendVerb struct {
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run suspends the site: it shows a page that says so, and its user is locked out. Nothing is
// deleted. Repeating it is no error.
func (v *suspendVerb) Run(c *cli.Context, server *local.Server) error {
	return cascade.Edit(c, server, v.Domain, "suspended site", v.Flags, func(p *plan.Plan, s *site.Site) error {
		s.Suspended = true
		if err := p.CheckStored(s); err != nil {
			c.Warnf("%v; the site has been suspended without it", err)
			s.Certificate = ""
		}
		return nil
	})
}

type resumeVerb struct {
	await.Flags
	Domain string `arg:"" complete:"site" help:"The site's domain name."`
}

// Run takes suspend back. Repeating it is no error.
func (v *resumeVerb) Run(c *cli.Context, server *local.Server) error {
	return cascade.Edit(c, server, v.Domain, "resumed site", v.Flags, func(_ *plan.Plan, s *site.Site) error {
		s.Suspended = false
		return nil
	})
}
