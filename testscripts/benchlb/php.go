package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/testenv"
	"iwx/testscripts/load"
)

// The parameters of the measurement of PHP.
const (
	phpSites  = 1000
	phpRounds = 5
)

// apacheWithPHP is the configuration of an Apache with the modules that sites need. It has a virtual host as
// Debian configures it, for WordPress, at port 8080, and the sites of iwx at port 80.
const apacheWithPHP = `ServerName localhost
ServerRoot ROOT/etc/apache2
PidFile ROOT/run/apache2/apache2.pid
DefaultRuntimeDir ROOT/run/apache2
ErrorLog ROOT/var/log/apache2/error.log
User www-data
Group www-data
LoadModule mpm_event_module MODULES/mod_mpm_event.so
LoadModule authz_core_module MODULES/mod_authz_core.so
LoadModule alias_module MODULES/mod_alias.so
LoadModule dir_module MODULES/mod_dir.so
LoadModule env_module MODULES/mod_env.so
LoadModule mime_module MODULES/mod_mime.so
LoadModule proxy_module MODULES/mod_proxy.so
LoadModule proxy_fcgi_module MODULES/mod_proxy_fcgi.so
LoadModule remoteip_module MODULES/mod_remoteip.so
LoadModule rewrite_module MODULES/mod_rewrite.so
LoadModule setenvif_module MODULES/mod_setenvif.so
LoadModule ssl_module MODULES/mod_ssl.so
TypesConfig /dev/null
Listen ADDRESS:80
Listen ADDRESS:443
Listen ADDRESS:8080
<Directory />
	Require all denied
</Directory>
<VirtualHost *:8080>
	DocumentRoot STOCK
	DirectoryIndex index.html index.cgi index.pl index.php index.xhtml index.htm
	<Directory STOCK>
		Options Indexes FollowSymLinks
		AllowOverride All
		Require all granted
	</Directory>
	<FilesMatch ".+\.ph(?:ar|p|tml)$">
		SetHandler "proxy:unix:ROOT/run/php/www.sock|fcgi://localhost"
	</FilesMatch>
</VirtualHost>
IncludeOptional sites-enabled/*.conf
`

// nginxWithPHP is the configuration of an nginx that has such a server at port 8081, and that of a site of iwx at
// port 8082.
const nginxWithPHP = `daemon off;
pid ROOT/run/nginx.pid;
error_log /dev/null;
user www-data;
worker_processes auto;
events { worker_connections 768; }
http {
	sendfile on;
	tcp_nopush on;
	include /etc/nginx/mime.types;
	access_log off;
	server {
		listen 8081;
		root STOCK;
		index index.php;
		location / { try_files $uri $uri/ /index.php?$args; }
		location ~ \.php$ {
			fastcgi_split_path_info ^(.+?\.php)(/.*)$;
			try_files $fastcgi_script_name =404;
			include /etc/nginx/fastcgi_params;
			fastcgi_param SCRIPT_FILENAME $document_root$fastcgi_script_name;
			fastcgi_pass unix:ROOT/run/php/www.sock;
		}
	}
	include ROOT/etc/site.conf;
}
`

const fpmGlobal = `[global]
pid = ROOT/run/php/phpVERSION-fpm.pid
error_log = ROOT/var/log/phpVERSION-fpm.log
include = ROOT/etc/php/VERSION/fpm/pool.d/*.conf
`

const fpmPool = `[www]
user = www-data
group = www-data
listen = ROOT/run/php/www.sock
listen.owner = www-data
pm = static
pm.max_children = 10
`

// php measures sites that run PHP, and writes the README's tables.
func (f *field) php(ctx context.Context, readme io.Writer) error {
	return f.withSites(ctx, func(c *cluster) error {
		if err := c.pages(ctx, readme); err != nil {
			return err
		}
		return c.manyOfPHP(ctx, readme)
	})
}

// withSites sets up a cluster whose servers have Apache, nginx and PHP-FPM.
func (f *field) withSites(ctx context.Context, do func(*cluster) error) error {
	fmt.Fprintln(os.Stderr, "iwx: PHP")
	dir, err := os.MkdirTemp(f.dir, "php-")
	if err != nil {
		return err
	}
	c := &cluster{f: f, dir: dir}
	defer c.stop()
	if err := errors.Join(os.Chmod(f.dir, 0o755), os.Chmod(dir, 0o755)); err != nil { // web servers are not root
		return err
	}
	if err := c.authority(ctx); err != nil {
		return err
	}
	for _, h := range append(webs(), host{"manager", manager}) {
		if err := c.webServers(ctx, h); err != nil {
			return err
		}
	}
	if err := c.setUp(ctx); err != nil {
		return err
	}
	return do(c)
}

// authority runs a certificate authority that does not check the sites: the checks take hardly any
// time, and would need name servers.
func (c *cluster) authority(ctx context.Context) error {
	if err := testenv.BuildAuthority(c.dir); err != nil {
		return err
	}
	authority, err := testenv.Authority(filepath.Join(c.dir, "authority"), visitor, visitor+":53", 90*24*time.Hour)
	if err != nil {
		return err
	}
	argv := append([]string{filepath.Join(c.dir, "pebble")}, authority.Args[1:]...)
	p, err := c.f.start(ctx, "visitor", append(authority.Env, "PEBBLE_VA_ALWAYS_VALID=1"), argv...)
	if err != nil {
		return err
	}
	c.procs = append(c.procs, p)
	settings := fmt.Sprintf("[acme]\ndirectory = \"https://%s:14000/dir\"\nterms = true\n", visitor)
	path := filepath.Join(c.dir, "manager", "etc", "iwx", "iwx.toml")
	return errors.Join(
		os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(settings), 0o644),
		os.Setenv("SSL_CERT_FILE", filepath.Join(c.dir, "authority", "certificate.pem")))
}

// stockRoot is the document root of the virtual hosts that iwx does not configure.
func (c *cluster) stockRoot() string { return filepath.Join(c.dir, "www") }

// webServers starts Apache, nginx and PHP-FPM on a server, which has the files of the manager's sites.
func (c *cluster) webServers(ctx context.Context, on host) error {
	root := filepath.Join(c.dir, on.name)
	fill := strings.NewReplacer("ROOT", root, "STOCK", c.stockRoot(), "ADDRESS", on.addr, "MODULES", "/usr/lib/apache2/modules", "VERSION", testenv.PHP())
	fpm := "etc/php/" + testenv.PHP() + "/fpm/"
	for _, dir := range []string{"etc/apache2/sites-enabled", "run/apache2", "var/log/apache2", "run/php", "srv", "usr/sbin"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			return err
		}
	}
	for name, text := range map[string]string{
		"etc/apache2/apache2.conf": apacheWithPHP, "etc/nginx.conf": nginxWithPHP,
		fpm + "php-fpm.conf": fpmGlobal, fpm + "pool.d/www.conf": fpmPool,
	} {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(fill.Replace(text)), 0o755)); err != nil {
			return err
		}
	}
	share := filepath.Join(c.dir, "share")
	program := "usr/sbin/php-fpm" + testenv.PHP()
	if err := errors.Join(os.MkdirAll(share, 0o755), os.MkdirAll(c.stockRoot(), 0o755), os.Symlink(share, filepath.Join(root, "srv/iwx")), os.Symlink("/"+program, filepath.Join(root, program))); err != nil {
		return err
	}
	for _, argv := range [][]string{
		{"php-fpm" + testenv.PHP(), "--nodaemonize", "--fpm-config", filepath.Join(root, fpm, "php-fpm.conf")},
		{"apache2", "-f", filepath.Join(root, "etc/apache2/apache2.conf"), "-DFOREGROUND"},
	} {
		p, err := c.f.start(ctx, on.name, nil, argv...)
		if err != nil {
			return err
		}
		c.procs = append(c.procs, p)
		if strings.HasPrefix(argv[0], "php-fpm") {
			c.fpm = p
		}
	}
	return nil
}

// manyOfPHP prints the cost of many sites, and the time until one has its certificate.
func (c *cluster) manyOfPHP(ctx context.Context, readme io.Writer) error {
	fmt.Fprint(readme, "\n| sites with PHP, on 4 servers | |\n|---|---|\n")
	row := func(what, format string, args ...any) {
		fmt.Printf("%-70s %s\n", what, fmt.Sprintf(format, args...))
		fmt.Fprintf(readme, "| %s | %s |\n", what, fmt.Sprintf(format, args...))
	}
	// timed returns the median time of a command; %d in its words is the number of the run.
	timed := func(runs int, stdin []byte, args ...string) (time.Duration, error) {
		var times []time.Duration
		for n := range load.Count(runs) {
			var words []string
			for _, word := range args {
				words = append(words, strings.ReplaceAll(word, "%d", fmt.Sprint(n)))
			}
			begin := time.Now()
			if _, err := c.tool(ctx, "manager", stdin, words...); err != nil {
				return 0, err
			}
			times = append(times, time.Since(begin))
			pause(ctx, load.Pause(6*time.Second)) // otherwise site.reload_interval delays the next reload
		}
		slices.Sort(times)
		return times[len(times)/2], nil
	}
	took, err := timed(phpRounds, nil, "iwx-site", "add", "tls%d.example", "--php", "--tls", "auto", "--wait")
	if err != nil {
		return err
	}
	row("`iwx-site add --php --tls auto --wait`: https on all servers", "%.1f s", took.Seconds())

	before := c.fpm.memory()
	var list strings.Builder
	for n := range load.Count(phpSites) {
		fmt.Fprintf(&list, "site%d.example php=%s\n", n, testenv.PHP())
	}
	if took, err = timed(1, []byte(list.String()), "iwx-site", "add", "--from", "-", "--wait", "--wait-timeout", "30m"); err != nil {
		return err
	}
	row("add 1,000 sites, until all servers serve them", "%.0f s", took.Seconds())
	row("memory of PHP-FPM for 1,000 idle sites, on each server", "%.0f MB", c.fpm.memory()-before)
	if took, err = timed(phpRounds, nil, "iwx-site", "edit", "site1.example", "--php-set", "memory_limit=10%dM", "--wait"); err != nil {
		return err
	}
	row("change a setting of one of 1,000 sites, until all servers have loaded it", "%.1f s", took.Seconds())
	return nil
}
