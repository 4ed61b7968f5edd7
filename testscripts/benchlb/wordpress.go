package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// wordpressConfig is wp-config.php. It keeps WordPress from sending mail and from looking for updates.
const wordpressConfig = `<?php
define('DB_HOST', '` + quorum + `');
define('DB_NAME', 'blog');
define('DB_USER', 'blog');
define('DB_PASSWORD', 'blog');
define('DB_CHARSET', 'utf8mb4');
define('DISABLE_WP_CRON', true);
define('WP_HTTP_BLOCK_EXTERNAL', true);
function wp_mail() { return true; }
$table_prefix = 'wp_';
defined('ABSPATH') || define('ABSPATH', __DIR__ . '/');
require_once ABSPATH . 'wp-settings.php';
`

// wordpressRules is the .htaccess that WordPress needs for permalinks.
const wordpressRules = `<IfModule mod_rewrite.c>
RewriteEngine On
RewriteRule .* - [E=HTTP_AUTHORIZATION:%{HTTP:Authorization}]
RewriteBase /
RewriteRule ^index\.php$ - [L]
RewriteCond %{REQUEST_FILENAME} !-f
RewriteCond %{REQUEST_FILENAME} !-d
RewriteRule . /index.php [L]
</IfModule>
`

// The post and the stylesheet of a new WordPress.
const (
	pagePath = "/hello-world/"
	pageText = "This is your first post."
	filePath = "/wp-content/themes/twentytwentyfive/style.css"
)

// installWordPress unpacks WordPress into each document root and runs its installer. All copies share one database
// on the manager, so that they serve the same page.
func (c *cluster) installWordPress(ctx context.Context, roots ...string) error {
	fetch := exec.CommandContext(ctx, "testscripts/application", "wordpress")
	fetch.Stderr = os.Stderr
	archive, err := fetch.Output()
	if err != nil {
		return fmt.Errorf("testscripts/application: %w", err)
	}
	for _, root := range roots {
		err := errors.Join(
			succeeds(exec.CommandContext(ctx, "tar", "-xf", strings.TrimSpace(string(archive)), "--strip-components=1", "-C", root)),
			os.WriteFile(filepath.Join(root, "wp-config.php"), []byte(wordpressConfig), 0o644),
			os.WriteFile(filepath.Join(root, ".htaccess"), []byte(wordpressRules), 0o644))
		if err != nil {
			return err
		}
	}
	if err := c.startDatabase(ctx); err != nil {
		return err
	}
	browser, err := filepath.Abs("testscripts/browser/wordpress")
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(c.dir, "curlrc"), []byte("resolve = "+pageSite+":80:"+webs()[0].addr+"\n"), 0o644); err != nil {
		return err
	}
	install := c.f.command(ctx, "visitor", browser, "http://"+pageSite, "install")
	install.Dir = c.dir
	if err := succeeds(install); err != nil {
		return err
	}
	return c.sql(ctx, `UPDATE blog.wp_options SET option_value = '/%postname%/' WHERE option_name = 'permalink_structure';
		DELETE FROM blog.wp_options WHERE option_name = 'rewrite_rules'`)
}

// startDatabase starts MariaDB on the manager, with an empty database for WordPress.
func (c *cluster) startDatabase(ctx context.Context) error {
	data := "--datadir=" + filepath.Join(c.dir, "mariadb")
	if err := succeeds(exec.CommandContext(ctx, "mariadb-install-db", "--no-defaults", data, "--user=root", "--skip-test-db")); err != nil {
		return err
	}
	p, err := c.f.start(ctx, "manager", nil, "mariadbd", "--no-defaults", data, "--user=root", "--skip-name-resolve", c.databaseSocket())
	if err != nil {
		return err
	}
	c.procs = append(c.procs, p)
	if err := await(ctx, "MariaDB", time.Minute, func() error { return c.sql(ctx, "SELECT 1") }); err != nil {
		return err
	}
	return c.sql(ctx, "CREATE DATABASE blog; GRANT ALL ON blog.* TO blog IDENTIFIED BY 'blog'")
}

func (c *cluster) databaseSocket() string { return "--socket=" + filepath.Join(c.dir, "mariadb.sock") }

func (c *cluster) sql(ctx context.Context, statements string) error {
	return succeeds(exec.CommandContext(ctx, "mariadb", "--no-defaults", c.databaseSocket(), "-e", statements))
}

// succeeds runs a command. The error includes its output.
func succeeds(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return nil
}
