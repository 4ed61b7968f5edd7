package webconf

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// TestRules: what .htaccess closes is found with its line, and with a pattern if it closes that for everybody.
func TestRules(t *testing.T) {
	const site = "<Directory /x>\nAllowOverrideList Require Deny \\\n\t<Files Redirect\n</Directory>\n<LocationMatch \"^/known/\">\n"
	for text, want := range map[string]string{
		"Deny from all":                                           "Deny from all (a/.htaccess:1) ^/a/ in force",
		"Deny from all\nAllow from 192.0.2.1":                     "Deny from all (a/.htaccess:1)  in force",
		"Require all granted":                                     "",
		"\n\nRequire valid-user":                                  "Require valid-user (a/.htaccess:3)  in force",
		"RewriteRule ^data/ - [F]":                                "RewriteRule ^data/ - [F] (a/.htaccess:1) ^/a/data/",
		`RewriteRule \.(sql|db)$ - [L,F]`:                         `RewriteRule \.(sql|db)$ - [L,F] (a/.htaccess:1) ^/a/.*(?:\.(sql|db)$)`,
		"RewriteRule . /index.php [L]":                            "",
		"RewriteCond %{HTTP_USER_AGENT} bad\nRewriteRule . - [F]": "RewriteRule . - [F] (a/.htaccess:2) ",
		"<IfModule x>\nRewriteRule ^/?x - [G]\n</IfModule>":       "RewriteRule ^/?x - [G] (a/.htaccess:2) ^/a/x",
		"<Files *.sql>\nRequire all denied\n</Files>":             `Require all denied (a/.htaccess:2) ^/a/(.*/)?[^/]*\.sql$ in force`,
		"<FilesMatch \"^(a|b)\">\nDeny from all\n</FilesMatch>":   "Deny from all (a/.htaccess:2) ^/a/(.*/)?(?:(a|b))[^/]*$ in force",
		"<Location>\nDeny from all\n</Location>":                  "Deny from all (a/.htaccess:2)  in force", // a mistake of the site's user
		"RewriteRule ^x/|^(y|z)/ - [F]":                           "RewriteRule ^x/|^(y|z)/ - [F] (a/.htaccess:1) ^/a/x/|^/a/(?:(y|z)/)",
		"<FilesMatch ^x$|^y$>\nDeny from all\n</FilesMatch>":      "Deny from all (a/.htaccess:2) ^/a/(.*/)?x$|^/a/(.*/)?y$ in force",
		"RewriteRule !^public/ - [F]":                             "RewriteRule !^public/ - [F] (a/.htaccess:1) ",
		"RewriteRule ^x++ - [F]":                                  "RewriteRule ^x++ - [F] (a/.htaccess:1) ^/a/(?:x++)",
		"php_flag engine off":                                     `php_flag engine off (a/.htaccess:1) ^/a/.*\.ph(p|tml|ar)(/|$)`,
		"RedirectMatch 404 /\\.git":                               `RedirectMatch 404 /\.git (a/.htaccess:1) /\.git in force`, // as with every site
		"RedirectMatch 404 ^/known/":                              "RedirectMatch 404 ^/known/ (a/.htaccess:1) ^/known/ in force",
	} {
		got := ""
		for _, r := range Rules(map[string]string{"a/.htaccess": text, "a/.user.ini": text}) {
			got += fmt.Sprint(r, " ", r.Pattern)
			if r.InForce(site) {
				got += " in force"
			}
		}
		if got != want {
			t.Errorf("%q:\n got %s\nwant %s", text, got, want)
		}
	}
}

// TestRedirectIsAskedFor: what a website redirects is asked for, and not where it leads to.
func TestRedirectIsAskedFor(t *testing.T) {
	for text, want := range map[string]string{
		"Redirect 301 /old /new":             "/old",
		"Redirect /old/ https://a.example/":  "/old",
		"RedirectPermanent /old /new":        "/old",
		"Redirect 403 /closed":               "/closed",
		"Redirect permanent / https://b.org": "/",
	} {
		e := &Served{config: &config{}}
		if got := strings.Join(e.Examples(&Website{Root: "/x"}, map[string]string{"sub/.htaccess": text}), " "); got != want {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
}

// TestExamples: each alternative of a rule has a path that is asked for.
func TestExamples(t *testing.T) {
	for pattern, want := range map[string]string{
		`/(?:uploads|files)/.*\.php$`: "/uploads/x.php /files/x.php",
		`^/private`:                   "/private",
		`^/a(?!b)/[0-9]+$`:            "/a/1",
		`\.(sql|db)$`:                 ".sql .db",
		`(`:                           "",
	} {
		if got := strings.Join(examplesMatching(pattern), " "); got != want {
			t.Errorf("%s: %q, want %q", pattern, got, want)
		}
	}
}

// A rule's pattern must close the paths that Apache would deny, and no others.
func TestPatternsClose(t *testing.T) {
	files := func(pattern string) string {
		return "<FilesMatch \"" + pattern + "\">\nRequire all denied\n</FilesMatch>"
	}
	for _, c := range []struct{ rule, closed, open string }{
		{files(`(^a\.txt$|^b\.txt$)`), "/x/b.txt", "/ab.txt"},
		{files(`(?i)^a\.txt$`), "/A.txt", "/ba.txt"},
		{files(`(?i)^a$|^b$`), "/B", "/ab"},
		{files(`^(\.aa|\.bb|\.cc|\.dd|\.ee|\.ff|\.gg|\.hh|\.ii|\.jj|\.kk|\.ll|dump)$`), "/dump", "/dumps"},
		{`RewriteRule (^a|^b) - [F]`, "/b", "/x/b"},
		{`RewriteRule (^|/)vendor/ - [F]`, "/vendor/x", "/myvendor/x"},
		{`RewriteRule ^secret - [F,NC]`, "/Secret.txt", "/x/secret"},
	} {
		for _, dir := range []string{"", "/sub"} {
			r := Rules(map[string]string{"." + dir + "/.htaccess": c.rule})[0]
			if re := regexp.MustCompile(r.Pattern); !re.MatchString(dir+c.closed) || re.MatchString(dir+c.open) || r.InForce("") {
				t.Errorf("%q in %q: %s, in force: %t", c.rule, dir, r.Pattern, r.InForce(""))
			}
		}
	}
}
