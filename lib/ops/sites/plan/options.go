package plan

import (
	"strings"

	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/sys/fault"
)

// Options are the settings that both a new and an existing site can get, as the administrator types them. The tags
// make them flags of iwx-site add and edit, and words in a file of sites. An empty value changes nothing.
type Options struct {
	TLS                 string   `name:"tls" enum:"auto,none," default:"" placeholder:"auto|none" help:"Obtain and renew a certificate automatically, or have none; see iwx-certificates(7)."`
	TLSCert             string   `name:"tls-cert" placeholder:"FILE" complete:"file" help:"Certificate and its chain, in PEM format."`
	TLSKey              string   `name:"tls-key" placeholder:"FILE" complete:"file" help:"Private key for the certificate, in PEM format."`
	Htaccess            string   `enum:"limited,own,full," default:"" placeholder:"SCOPE" help:"How to handle .htaccess: limited, own (the site gets its own Apache, and every rule works), or full (breaks the isolation between all sites). New sites default to site.htaccess in iwx.toml(5)."`
	PHP                 string   `name:"php" bare:"default" placeholder:"VERSION" complete:"php" help:"Enable PHP-FPM, optionally with a version such as 8.4; without one, use the newest that all servers have. Use none to disable PHP."`
	PHPSet              []string `name:"php-set" sep:"none" placeholder:"NAME=VALUE" secret:"" help:"Set a PHP option that the user cannot override; an empty value restores the default. May be repeated."`
	Quota               string   `placeholder:"SIZE" help:"Disk quota on the shared storage, such as 5G, or \"none\"."`
	MailHourly          string   `placeholder:"N" help:"Maximum mail recipients per hour, \"none\" for no limit, or \"default\" for mail.site_hourly in iwx.toml(5)."`
	Docroot             string   `placeholder:"DIR" help:"Directory to serve, relative to the site's directory, such as public_html/public."`
	Redirect            string   `placeholder:"URL" help:"Redirect all requests to this URL. If it ends in /, the requested path is appended. Use \"none\" for no redirect."`
	Proxy               string   `placeholder:"TARGET" help:"Forward all requests to an application at http://HOST:PORT or unix:PATH. Use \"none\" to serve files."`
	Cache               string   `placeholder:"DURATION" help:"Cache pages for anonymous visitors for this long, such as 30s, or \"none\"; see iwx-cache(7)."`
	CacheIgnore         []string `placeholder:"RULE,..." help:"Also serve cached pages despite cookie:NAME, header:NAME, param:NAME, vary:NAME, consent or expiry; \"default\" resets the rules."`
	CacheKeep           []string `placeholder:"RULE,..." help:"Stop ignoring this, even if it is on a built-in list."`
	LoginLimit          string   `placeholder:"N" help:"Maximum login attempts from one address in two minutes, \"none\" or \"default\"; see iwx-floods(7)."`
	Shield              string   `bare:"on" placeholder:"on|off" help:"Turn crawlers away while the site's PHP is overloaded; see iwx-floods(7)."`
	Spread              string   `bare:"on" placeholder:"on|off" help:"Always use all servers, even with the scheduler site; see iwx-balancing(7)."`
	Memory              string   `placeholder:"SIZE" help:"Memory limit per server: a size such as 1G, \"none\" or \"default\"."`
	CPU                 string   `name:"cpu" placeholder:"PERCENT" help:"CPU limit per server: a percentage of one core such as 150%, \"none\" or \"default\"."`
	Tasks               string   `placeholder:"N" help:"Maximum processes and threads per server: a number, \"none\" or \"default\"."`
	DatabaseConnections string   `placeholder:"N" help:"Maximum database connections: a number, \"none\" or \"default\"."`
	QueryTimeout        string   `placeholder:"TIME" help:"Time limit for a database query: a duration, \"none\" or \"default\"."`
	Database            bool     `help:"Create a database and write its credentials to the site's home, or repair the credentials of an existing one."`
}

// apply sets the options that can be validated without looking at the cluster. It returns the result of each.
func (o *Options) apply(s *site.Site) []error {
	return append([]error{
		setHtaccess(s, o.Htaccess),
		checkPHP(o.PHP),
		s.SetPHP(o.PHPSet),
		s.SetTarget(o.Redirect, o.Proxy),
		s.SetCache(o.Cache),
		s.CacheRules.Change(words(o.CacheIgnore), words(o.CacheKeep)),
		s.SetLoginLimit(o.LoginLimit),
		s.SetShield(o.Shield),
		s.SetSpread(o.Spread),
	}, o.applyToUser(s)...)
}

// words splits lists at commas, which only a command line has done already.
func words(lists []string) []string {
	return strings.FieldsFunc(strings.Join(lists, ","), func(r rune) bool { return r == ',' })
}

// checkLoginLimit fails if the options set a limit on logins that would have no effect.
func (o *Options) checkLoginLimit(s *site.Site) error {
	switch {
	case o.LoginLimit == "" || s.LoginLimit <= 0:
	case !s.HasOwnApache():
		return fault.Hint(fault.New(fault.Usage, "the limit on logins requires --htaccess own, and no redirect or proxy"), "add --htaccess own")
	case !unit.HasVarnish():
		return fault.Hint(fault.New(fault.Failed, "the limit on logins needs the page cache, which is not installed"), "iwx-cluster-setup enable cache")
	}
	return nil
}

// applyToUser is the part of apply that sets site.UserSettings.
func (o *Options) applyToUser(s *site.Site) []error {
	return []error{
		s.SetQuota(o.Quota),
		s.Limits.Set(o.Memory, o.CPU, o.Tasks, o.DatabaseConnections),
		s.SetMailHourly(o.MailHourly),
		s.SetQueryTimeout(o.QueryTimeout),
	}
}

// Settings are the settings of a new site.
type Settings struct {
	User     string   `placeholder:"NAME" empty:"" help:"Name of the site's user and group (default: derived from the domain)."`
	Owner    string   `placeholder:"USER" complete:"user" help:"Add the site to this existing user, with whose other sites it shares the home, quota and limits."`
	Alias    []string `sep:"none" placeholder:"DOMAIN" help:"Additional domain name for the site. May be repeated."`
	Template string   `default:"default" placeholder:"NAME" complete:"template" help:"Virtual host template."`
	Options
	Shell bool `help:"Allow shell logins."`
}

// Edit is a change of a site. An empty value changes nothing.
type Edit struct {
	Alias    []string `sep:"none" placeholder:"DOMAIN" help:"Add an alias. May be repeated."`
	NoAlias  []string `sep:"none" placeholder:"DOMAIN" complete:"site-alias" help:"Remove an alias. May be repeated."`
	Template string   `placeholder:"NAME" complete:"template" help:"Virtual host template."`
	Options
	Index               []string `placeholder:"NAME,..." help:"Directory index files, in order of preference, or \"default\" for those of the template."`
	Missing             string   `enum:"404,index.php," default:"" placeholder:"PAGE" help:"What a PHP site serves for paths that do not exist: index.php or 404."`
	Close               []string `sep:"none" placeholder:"PATTERN" help:"Deny requests for paths that match this regular expression. May be repeated."`
	NoClose             []string `sep:"none" placeholder:"PATTERN" help:"Stop denying paths that match this pattern. May be repeated."`
	AppDir              []string `placeholder:"DIR,..." help:"Directories that belong to the site in an export, clone or rollback, or \"auto\" to detect them."`
	AppDatabase         []string `placeholder:"NAME,..." complete:"database" help:"Databases of its user that belong to the site, \"none\", or \"auto\" to detect them."`
	NewDatabasePassword bool     `help:"Change the database password, close the database user's connections, and rewrite the login files."`
	Localhost           bool     `xor:"localhost" help:"Make the database host localhost lead to the cluster's database server, as it does for new sites."`
	NoLocalhost         bool     `xor:"localhost" help:"Make localhost lead to PHP's default socket on each server."`
	Shell               bool     `xor:"shell" help:"Allow shell logins."`
	NoShell             bool     `xor:"shell" help:"Disable shell logins."`
}
