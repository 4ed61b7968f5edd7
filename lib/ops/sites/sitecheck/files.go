package sitecheck

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/ops/sites/sitehost"
	"iwx/lib/ops/sites/walmode"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/locks"
	"iwx/lib/site/webmodule"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

func siteWarning(s *site.Site, state, detail, hint string) condition.Condition {
	return condition.Condition{Kind: condition.KindSites, Item: s.Domain, State: state, Severity: condition.Warning, Detail: detail, Hint: hint}
}

// realDocroot returns a site's document root with its symlinks resolved. It fails if they dangle or leave the site.
func realDocroot(root string, s *site.Site) (string, error) {
	dir, _ := filepath.EvalSymlinks(filepath.Join("/", root, s.Dir)) // if this fails, so does the next
	docroot, err := filepath.EvalSymlinks(filepath.Join("/", root, s.DocumentRoot()))
	switch {
	case err != nil:
		return "", fault.New(fault.Failed, "the document root %s leads nowhere, so visitors get status 503", s.DocumentRoot())
	case !host.Within(docroot, dir):
		return "", fault.New(fault.Failed, "the document root %s leads out of the site, to %.200q", s.DocumentRoot(), docroot)
	}
	return docroot, nil
}

// checkSharedFiles is unsafeOnNFS for a site that is on shared storage, and that does more than redirect or proxy.
func checkSharedFiles(root string, settings conf.Storage, s *site.Site) []condition.Condition {
	if !sitehost.RunsOnShare(settings, s) {
		return nil
	}
	return unsafeOnNFS(root, s, settings.Delegations)
}

// unsafeOnNFS returns warnings for what a site does that only works on a single server.
func unsafeOnNFS(root string, s *site.Site, delegations bool) (list []condition.Condition) {
	if !s.ManagerOnly {
		list = unsafeDatabases(root, s, delegations)
	}
	if file, err := os.Readlink(root + locks.ReadOnlyRecord(s.UID)); err == nil && host.Within(file, s.Dir) {
		list = append(list, siteWarning(s, "unsafe", fmt.Sprintf("PHP took LOCK_EX on %.200q without write access, which fails on nodes", file),
			"have the application open it with mode c or r+, then: rm "+locks.ReadOnlyRecord(s.UID)))
	}
	return list
}

// unsafeDatabases returns a warning if a site that runs on several servers has an SQLite database that can lose writes.
func unsafeDatabases(root string, s *site.Site, delegations bool) []condition.Condition {
	wal, file := account.FindSQLite(filepath.Join("/", root, s.Dir))
	if wal != "" {
		return []condition.Condition{walmode.Warning(s, wal)}
	}
	if file == "" || !delegations {
		return nil
	}
	detail := fmt.Sprintf("%.200q is an SQLite database, which can lose writes with storage.delegations", file)
	hint := "use MariaDB, or turn that off: iwx-cluster-setup config set storage.delegations=false"
	return []condition.Condition{siteWarning(s, "unsafe", detail, hint)}
}

// foreignHandler matches a directive that passes scripts to the PHP of another host.
var foreignHandler = input.Pattern(`(?i)^SetHandler \S*php`)

// adoptedHandler matches those that a site's own Apache passes to its PHP.
var adoptedHandler = input.Pattern(`(?i)^SetHandler "?(application/x-httpd-(ea-)?php\d*|php\d*-script)"?$`)

// foreignPHP returns a warning for the first directive in a site's .htaccess files that is meant for another kind of
// PHP. Directives within <IfModule> do not count. settings has the texts of the files, by name.
func foreignPHP(s *site.Site, settings map[string]string) []condition.Condition {
	effect := "has no effect"
	if s.HasOwnApache() {
		effect = "causes status 500"
	}
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if s.PHP == "" || filepath.Base(name) != ".htaccess" {
			continue
		}
		for words := range webmodule.ApacheDirectives(settings[name]) {
			detail := fmt.Sprintf("%.30s in %s %s", words[0], filepath.Join(s.DocumentRoot(), name), effect)
			switch line := strings.Join(words, " "); {
			case strings.HasPrefix(strings.ToLower(words[0]), "php_"):
				return []condition.Condition{siteWarning(s, "ignored", detail+": such settings belong in .user.ini there", "to set it for the site instead: iwx-site edit DOMAIN --php-set NAME=VALUE")}
			case s.HasOwnApache() && foreignHandler().MatchString(line) && !adoptedHandler().MatchString(line):
				return []condition.Condition{siteWarning(s, "ignored", detail+": it names the PHP of another host", "remove that line; to choose a version: iwx-site edit DOMAIN --php VERSION")}
			}
		}
	}
	return nil
}
