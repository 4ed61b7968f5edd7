package answers

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"iwx/lib/site"
	"iwx/lib/sys/lists"
)

// siteWith returns a site whose document root has these files.
func siteWith(t *testing.T, files map[string]string) *site.Site {
	s := &site.Site{Domain: "a.example"}
	s.SetDir(t.TempDir())
	for name, text := range files {
		name = filepath.Join(s.Root, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func pathsOf(targets []*target) []string {
	return lists.Map(targets, func(t *target) string { return t.newPath })
}

func TestTargets(t *testing.T) {
	s := siteWith(t, map[string]string{
		".htaccess": "<Files login.php>\nRequire valid-user\n</Files>\n" +
			"RewriteCond %{REQUEST_URI} \\.zip$\nRewriteRule ^downloads/ - [F]\n",
		"login.php": "x", "index.php": "x", "logo.png": "x",
		"downloads/a.png": "x", "downloads/b.gif": "x", "downloads/c.zip": "x",
		"jobs/.htaccess": "Deny from all\n", "jobs/send.php": "x", "jobs/.secret": "x",
	})
	all := &watched{targets: findTargets(t.Context(), "", s, s, templateRules{}), unrehearsed: errors.ErrUnsupported}
	if got := pathsOf(all.targets); !slices.Contains(got, "/jobs/send.php") {
		t.Errorf("a rehearsal gets %q", got)
	}
	got := pathsOf(all.liveTargets())
	want := []string{"/", "/jobs/", "/login.php", "/downloads/c.zip", // The job is never run.
		"/.htaccess", "/jobs/.htaccess", "/jobs/.secret", "/index.php"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTargetsOfRewriteRules(t *testing.T) {
	s := siteWith(t, map[string]string{
		".htaccess": "RewriteCond %{REQUEST_URI} ^/private/\nRewriteRule .* - [F]\n" +
			"RewriteCond %{REQUEST_URI} login\\.php\nRewriteCond %{REMOTE_ADDR} !=192.0.2.1\nRewriteRule ^ - [F]\n" +
			"RewriteCond %{REMOTE_ADDR} !=192.0.2.1\nRewriteRule ^cron\\.php - [F]\n",
		"index.php": "x", "wp-login.php": "x", "cron.php": "x", "a.pdf": "x", "b.png": "x", "c.svg": "x", "private/offer.svg": "x",
	})
	all := &watched{targets: findTargets(t.Context(), "", s, s, templateRules{}), unrehearsed: errors.ErrUnsupported}
	got := pathsOf(all.liveTargets())
	if !slices.Contains(got, "/private/offer.svg") || !slices.Contains(got, "/wp-login.php") || slices.Contains(got, "/cron.php") {
		t.Errorf("got %q", got)
	}
}

func TestTargetsAreBounded(t *testing.T) {
	files := map[string]string{}
	for i := range 250 {
		files[fmt.Sprint(i, "/.htaccess")], files[fmt.Sprint(i, "/dump.sql")] = "Deny from all\n", "x"
		files[fmt.Sprint(i, "/old.sql")] = "x"
	}
	s := siteWith(t, files)
	if got := len(findTargets(t.Context(), "", s, s, templateRules{})); got > 2+maxDirectories+maxFiles+maxInternal {
		t.Errorf("got %d targets", got)
	}
}

func TestProxiesToOtherHostsAreNotAsked(t *testing.T) {
	for target, asked := range map[string]bool{
		"": true, "unix:/run/app.sock": true, "http://127.0.0.1:3000": true, "http://[::1]:3000": true, "http://localhost": true,
		"http://192.0.2.7:3000": false, "https://app.example": false,
	} {
		s := &site.Site{Settings: site.Settings{Proxy: target}}
		if why := whyNotAsked(s); (why == nil) != asked {
			t.Errorf("%q: %v", target, why)
		}
	}
}

func TestOnlyProtectedURLsAreOpened(t *testing.T) {
	served := reply{status: 200, served: true}
	for _, c := range []struct {
		target
		opened bool
	}{
		{target{kind: frontPage, was: reply{status: 401}, is: served}, true},
		{target{kind: frontPage, was: reply{status: 403}, is: served}, false},              // It has got an index file.
		{target{kind: deniedFile, was: reply{status: 404}, is: served}, true},              // The document root has moved.
		{target{kind: guardedFile, was: reply{status: 404}, is: served}, false},            // The rule may be about robots.
		{target{kind: deniedFile, was: reply{status: 500}, is: served}, false},             // The site was broken.
		{target{kind: deniedFile, was: reply{status: 403}, is: reply{status: 200}}, false}, // The answer is not the file.
		{target{kind: deniedFile, was: served, is: served}, false},
		{target{kind: valuableFile, was: reply{status: 404}, is: served}, true},
		{target{kind: valuableFile, was: reply{status: 421}, is: served}, false},
		{target{kind: valuableFile, was: reply{asked: "http://a/", last: "https://a/", status: 404}, is: served}, false},
	} {
		if c.isOpened() != c.opened {
			t.Errorf("%+v", c)
		}
	}
}

func TestRulesOfTemplates(t *testing.T) {
	const builtin = "<Directory \"/srv/a\">\nRequire all denied\n</Directory>\n"
	for _, c := range []struct {
		added     string
		restricts bool
		path      string // that it names
		matches   string
	}{
		{added: "# Require valid-user\nHeader set X-Frame-Options sameorigin\nRequire all granted"},
		{"<Location /admin>\nRequire valid-user\n</Location>", true, "/admin", "/admin/a.pdf"},
		{"<Directory \"/srv/a/private\">\nRequire all denied\n</Directory>", true, "/private/", "/private/a.pdf"},
		{"<LocationMatch \"^/staff(/|$)\">\nRequire ip 192.0.2.1\n</LocationMatch>", true, "/staff", "/staff/a.pdf"},
		{"<Files notes.txt>\nRequire all denied\n</Files>", true, "", "/old/notes.txt"},
		{"<FilesMatch \"\\.pdf$\">\nRequire all denied\n</FilesMatch>", true, "", "/old/a.pdf"},
		{"location ^~ /admin/ {\nauth_basic staff;\n}", true, "/admin/", "/admin/a.pdf"},
		{"location ~* \\.pdf$ { return 403; }", true, "", "/old/a.pdf"},
	} {
		rules := extraRules(builtin+c.added, builtin, "/srv/a")
		matches := slices.ContainsFunc(rules.patterns, func(re *regexp.Regexp) bool { return re.MatchString(c.matches) })
		if rules.restricts != c.restricts || strings.Join(rules.paths, " ") != c.path || matches != (c.matches != "") {
			t.Errorf("%q: got %+v", c.added, rules)
		}
	}
}
