package sitecheck

import (
	"cmp"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// bypassed returns the passwords and access rules in .htaccess that do not hold for a site's web application. It looks
// in the document root and the static directories, and names files relative to the site's directory.
func bypassed(root string, s *site.Site) []string {
	application := s.WebApplication()
	if application == nil {
		return nil
	}
	closed := `"` + strings.Join(s.Closed, `" "`) + `"` // as a virtual host has them
	var found []string
	for _, served := range append([]site.Static{{Path: "/", Directory: s.RelativeRoot()}}, application.StaticDirectories()...) {
		dir, err := realDirectory(root, s, served.Directory)
		if err != nil {
			continue // It has no rules.
		}
		settings, _ := account.FindSettings(dir) // Likewise.
		byURL := map[string]string{}
		for name, text := range settings {
			byURL[path.Join(served.Path, name)] = text
		}
		for _, rule := range webconf.Rules(byURL) {
			if strings.HasPrefix(rule.Name, "php_") || rule.InForce(closed) {
				continue
			}
			rule.File = path.Join(served.Directory, strings.TrimPrefix(rule.File, served.Path))
			found = lists.AppendNew(found, rule.String())
		}
	}
	return found
}

// CheckStatic fails if a static directory is missing, or leads to where the web server must not or cannot read. Only the
// latter has the code fault.Usage.
func CheckStatic(root string, s *site.Site, static site.Static) error {
	dir, err := realDirectory(root, s, static.Directory)
	if err != nil {
		return fault.Errorf("static directory %w", err)
	}
	home, err := realDirectory(root, s, site.HomeName)
	if err == nil && host.Within(dir, home) {
		return fault.New(fault.Usage, "static directory %s leads into %s, which only the user can enter", static.Directory, site.HomeName)
	}
	info, err := os.Stat(dir)
	if err != nil || !info.IsDir() {
		return fault.New(fault.Failed, "static directory %s is not a directory", static.Directory)
	}
	return nil
}

// Publishes reports whether after lets visitors download the directory or the variables of the web application of before.
func Publishes(root string, before, after *site.Site) bool {
	application := before.WebApplication()
	if application == nil || !after.ServesFiles() {
		return false
	}
	docroot, missing := realDocroot(root, after)
	isPublic := func(name string) bool {
		resolved, err := realDirectory(root, after, name)
		if missing != nil || err != nil { // It may yet be created.
			return host.Within(name, after.RelativeRoot())
		}
		return host.Within(resolved, docroot)
	}
	return isPublic(cmp.Or(application.Directory, before.RelativeRoot())) || application.EnvFile != "" && isPublic(application.EnvFile)
}

// realDirectory resolves the links in a path that is relative to a site's directory.
func realDirectory(root string, s *site.Site, name string) (string, error) {
	top, _ := filepath.EvalSymlinks(filepath.Join("/", root, s.Dir)) // If this fails, so does the next step.
	resolved, err := filepath.EvalSymlinks(filepath.Join("/", root, s.Dir, name))
	if err != nil {
		return "", fmt.Errorf("%s does not exist", name)
	}
	if !host.Within(resolved, top) {
		return "", fault.New(fault.Usage, "%s leads out of the site, to %.200q", name, resolved)
	}
	return resolved, nil
}

// checkApplication returns the warnings about the files of a site's web application.
func checkApplication(root string, s *site.Site) []condition.Condition {
	application := s.WebApplication()
	if application == nil {
		return nil
	}
	var list []condition.Condition
	if rules := bypassed(root, s); rules != nil {
		detail := "passwords and access rules in .htaccess do not apply to a web application: " + human.JoinAtMost(rules, 3)
		hint := "move passwords and address checks into the application, deny paths with iwx-site edit --close, and remove the rules"
		list = append(list, siteWarning(s, "open", detail, hint))
	}
	for _, static := range application.StaticDirectories() {
		if err := CheckStatic(root, s, static); err != nil {
			hint := fmt.Sprintf("create it, or choose another: iwx-site program set %s %s --static DIR", s.Domain, application.Name)
			list = append(list, siteWarning(s, "failing", fault.Message(err), hint))
		}
	}
	return list
}
