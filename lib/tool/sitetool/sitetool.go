// Package sitetool is iwx-site(8). It changes sites on the manager, and queues the same change
// for the nodes.
package sitetool

import (
	"strings"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/vhost"
	"iwx/lib/tool/view"
)

// Tool returns iwx-site.
func Tool() cli.Tool {
	return cli.Tool{
		Name:     "iwx-site",
		Summary:  "create and manage web sites",
		Grammar:  func() any { return &grammar{} },
		Complete: view.Completer(complete),
		Examples: map[string]string{
			"add": `iwx-site add example.org --alias www.example.org
				iwx-site add example.net --tls auto --wait
				iwx-site add blog.example --php --database --php-set memory_limit=512M
				iwx-site add shop.example --user shop --tls-cert shop.pem --tls-key shop.key --wait
				iwx-site add wiki.example --php --htaccess own
				iwx-site add outlet.example --owner shop --php
				iwx-site add app.example --proxy http://127.0.0.1:3000
				iwx-site add old.example --redirect https://example.org/
				iwx-site add --from sites.txt`,
			"edit": `iwx-site edit example.org --alias www.example.org
				iwx-site edit example.org --tls-cert new.pem --tls-key new.key
				iwx-site edit example.org --memory 1G --cpu 150% --tasks 200
				iwx-site edit example.org --template wordpress`,
			"delete": `iwx-site delete example.org
				iwx-site delete old.example --purge --yes`,
			"restart":      `iwx-site restart example.org`,
			"purge":        `iwx-site purge example.org`,
			"cache status": `iwx-site cache status example.org`,
			"cache purge":  `iwx-site cache purge example.org`,
			"top": `iwx-site top
				iwx-site top example.org --since 1h
				iwx-site top example.org --by network -n 50`,
			"run": `iwx-site run example.org -- wp plugin update --all
				iwx-site run example.org -- bash`,
			"check": `iwx-site check
				iwx-site check example.org
				iwx-site check --node web2`,
			"sync": `iwx-site sync web2 --wait
				iwx-site sync --all --dry-run`,
			"import": `iwx-site import --dry-run
				iwx-site import example.org
				iwx-site import --new-user --yes --wait
				iwx-site import --dry-run --archive cpmove-*.tar.gz`,
			"export": `iwx-site export example.org
				iwx-site export --user ann --to /root/ann.tar.gz`,
			"clone":  `iwx-site clone example.org staging.example.org`,
			"rename": `iwx-site rename example.org example.net`,
			"key add": `iwx-site key add example.org ann.pub
				ssh-add -L | iwx-site key add example.org -`,
			"key delete": `iwx-site key delete example.org ann@laptop`,
			"password": `iwx-site password example.org
				iwx-site password example.org --hash <hash.txt
				iwx-site password example.org --delete`,
			"log": `iwx-site log -f example.org
				iwx-site log -n 10000 --plain example.org | goaccess -`,
			"traffic": `iwx-site traffic
				iwx-site traffic --month 2026-11 --json
				iwx-site traffic --day example.org`,
			"template list": `iwx-site template list
				iwx-site template list -H -o name,sites`,
			"template show": `iwx-site template show default > /etc/iwx/templates/shop.apache
				iwx-site template show shop --site example.org`,
			"template check": `iwx-site template check
				iwx-site template check shop`,
			"template apply": `iwx-site template apply shop --dry-run
				iwx-site template apply shop --wait`,
			"program set": `iwx-site program set app.example web --web --dir home/current -- node server.js
				iwx-site program set shop.example queue --copies 4 --dir home/shop -- php artisan queue:work
				iwx-site program set app.example web --env-file home/app.env --static public_html/static`,
			"cron set": `iwx-site cron set example.org crontab
				echo '*/5 * * * * php public_html/wp-cron.php' | iwx-site cron set example.org -`,
			"cron show": `iwx-site cron show example.org >crontab`,
		},
	}
}

type grammar struct {
	Add      addVerb       `cmd:"" help:"Create one or more sites."`
	List     listVerb      `cmd:"" journal:"no" help:"List the sites."`
	Show     showVerb      `cmd:"" journal:"no" help:"Show a site and its state on each node."`
	Edit     editVerb      `cmd:"" help:"Change a site's settings."`
	Suspend  suspendVerb   `cmd:"" help:"Suspend a site: show a notice instead, and lock its user out."`
	Resume   resumeVerb    `cmd:"" help:"Resume a suspended site."`
	Restart  restartVerb   `cmd:"" group:"repair" help:"Restart a site's PHP and programs on all servers, and discard its compiled scripts and cached pages."`
	Purge    purgeVerb     `cmd:"" group:"repair" help:"Empty a site's page cache and restart its PHP, on all servers."`
	Cache    cacheVerbs    `cmd:"" help:"Inspect or empty a site's page cache."`
	Run      runVerb       `cmd:"" help:"Run a command as a site, with its PHP version, settings and limits."`
	Delete   deleteVerb    `cmd:"" help:"Delete sites."`
	Check    checkVerb     `cmd:"" journal:"no" help:"Check the sites on every server for differences."`
	Sync     syncVerb      `cmd:"" group:"repair" help:"Repair sites that differ from the manager's records."`
	Renew    renewVerb     `cmd:"" group:"repair" help:"Renew certificates that are due."`
	Import   importVerb    `cmd:"" help:"Import existing virtual hosts, or accounts from archives."`
	Export   exportVerb    `cmd:"" help:"Write everything about a site or a user to an archive."`
	Clone    cloneVerb     `cmd:"" help:"Copy a site with its files and databases, such as for staging."`
	Rename   renameVerb    `cmd:"" help:"Change a site's domain name."`
	Key      keyVerbs      `cmd:"" help:"Manage a site's SSH keys for SFTP."`
	Password passwordVerb  `cmd:"" help:"Set or delete a site's SFTP password."`
	Log      logVerb       `cmd:"" journal:"no" help:"Print a site's requests and errors from all servers."`
	Top      topVerb       `cmd:"" journal:"no" help:"List the busiest sites, or the visitors that cost one site most."`
	Traffic  trafficVerb   `cmd:"" journal:"no" help:"List requests and bytes sent per site, across all servers."`
	Template templateVerbs `cmd:"" help:"Manage virtual host templates."`
	Cron     cronVerbs     `cmd:"" help:"Manage sites' cron jobs."`
	Program  programVerbs  `cmd:"" help:"Manage sites' web applications and workers."`
	Apply    applyVerb     `cmd:"" journal:"no" hidden:"" help:"Apply a site change on a node (internal)."`
	Place    placeVerb     `cmd:"" hidden:"" help:"Run a user's sites only on the manager, or on all servers (internal)."`
}

// ProvideServer opens this server for verbs that take it, see cli.Tool.
func (*grammar) ProvideServer(c *cli.Context) (*local.Server, error) { return open(c) }

// open opens this server, which has to be the manager.
func open(c *cli.Context) (*local.Server, error) {
	return local.OpenManager(c, "sites can only be managed on the manager")
}

// complete returns the candidates for the shell's completion of one kind of argument: site, key, vhost,
// template or server. It returns none on an error.
func complete(c *cli.Context, kind string) (list []cli.Candidate) {
	server, err := open(c)
	if err != nil {
		return nil
	}
	add := func(value, help string) { list = append(list, cli.Candidate{Value: value, Help: help}) }
	switch kind {
	case "php":
		for _, php := range phpfpm.Find(server.Root) {
			add(php.Version, "")
		}
	case "program":
		sites, _ := server.Store.Sites(c)
		for i := range sites {
			for _, p := range sites[i].Programs {
				add(p.Name, sites[i].Domain)
			}
		}
	case "key":
		sites, _ := server.Store.Sites(c)
		for i := range sites {
			for _, key := range keysOf(&sites[i].Site) {
				add(key.Fingerprint, strings.TrimSpace(sites[i].Domain+" "+key.Comment))
			}
		}
	case "vhost": // that iwx has not made
		web := render.WebServer(server)
		if web == nil {
			return nil
		}
		existing, err := web.Existing()
		if err != nil {
			return nil
		}
		for _, f := range existing.Websites {
			if len(f.Names) > 0 {
				add(f.Names[0], f.Root)
			}
		}
	case "template": // of the web server that serves the sites
		templates, _ := vhost.Templates(server.Root)
		syntax := render.Syntax(server)
		for i := range templates {
			if t := &templates[i]; syntax == "" || t.Syntax == syntax {
				add(t.Name, templateOrigin(t))
			}
		}
	}
	return list
}
