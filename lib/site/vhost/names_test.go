package vhost

import (
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestNames: web servers send ordinary files, but no programs, secrets or backup files of editors.
// A * marks an executable file.
func TestNames(t *testing.T) {
	sent := strings.Fields(`index.html a.txt a.css a.js a.json a.xml a.svg a.pdf a.zip a.tar.gz a.sql.gz a.mp4 a.woff2 a.md a.csv a.asc a.inch a.phone a.photo a.aspect
		install.sh script.py a.pl a.rb a.lua a.pm install.sh.sha256 install.sh.asc *a.sh.txt *run a.py.1 composer.phar.asc
		index.php.html style.php.css image.php.jpg a.php.txt a.inc.html a.asp.html a.jsp.html page.cgi.html
		v1.dist/a.html photos.old/a.html a.bak/a.html a~/a.html a.php/a.html a.sh/a.html php/a.html inc/a.html v1.0/a.html a.dist c# c#.html #1.html a#b.txt a,b.html a+b.html a%b.html
		.well-known/security.txt .well-known/acme-challenge/x-y_z old bak save.txt swap.swf incoming.html phpinfo shell.html`)
	refused := strings.Fields(`a.php a.PHP a.php3 a.php5 a.phps a.phtml a.phar a.pht a.inc a.asp a.aspx a.ashx a.asmx a.ascx a.asa a.jsp a.jspx a.jspf a.cfm a.cfml a.cfc a.cgi a.fcgi
		*a.sh *a.py *a.pl *a.rb *a.lua *a.py.1 *a.PY
		config.inc.1 a.php.1 a.php.bak a.php.old a.php.dist a.php.orig a.php.save a.php.swp a.php.2026-01-01 a.php_old a.php-old a.php.zip a.php.gz a.php~ a.asp.1 a.jsp~ a.inc.php.bak
		a.txt~ #a.txt# a.txt.bak a.old a.orig a.save a.bak a.swp a.BAK v1.dist/a.php a.html/a.php
		.env .env.local .git/config .svn/entries .htaccess .htpasswd .a.txt.swp .well-known/.env .well-knownx .ssh/id a/.env .hidden/a.html .DS_Store`)
	for _, name := range []string{"apache2", "apache2 without mod_rewrite", "nginx"} {
		t.Run(name, func(t *testing.T) {
			name, lacks, _ := strings.Cut(name, " ")
			s := everything(t, name, "")
			if lacks != "" {
				text, err := os.ReadFile(s.belowRoot(s.config))
				if err != nil {
					t.Fatal(err)
				}
				write(t, s.belowRoot(s.config), regexp.MustCompile(`(?m)^LoadModule rewrite.*`).ReplaceAllString(string(text), ""))
			}
			template, err := FindTemplate(t.TempDir(), "default", s.Syntax)
			if err != nil {
				t.Fatal(err)
			}
			got, err := s.runTrial(t.Context(), template, false, func(*trial) (string, []attack) {
				var list []attack
				for _, name := range slices.Concat(sent, refused) {
					file, executable := strings.CutPrefix(name, "*")
					path := (&url.URL{Path: "/" + file}).EscapedPath()
					list = append(list, attack{open: name, files: map[string]string{file: "own page"}, plain: !executable, get: path, shows: "own page"})
				}
				return "", list
			})
			if err != nil {
				t.Fatal(err)
			}
			for _, name := range sent {
				script := regexp.MustCompile(`\.(sh|py|pl|pm|rb|lua)(\.1)?$`).MatchString(name)
				if !slices.Contains(got, name) && (lacks == "" || !script) { // without mod_rewrite, all count as programs
					t.Errorf("%s is not sent", name)
				}
			}
			for _, name := range refused {
				if slices.Contains(got, name) {
					t.Errorf("%s is sent", name)
				}
			}
		})
	}
}
