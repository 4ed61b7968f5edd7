package vhost

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// crowded is an Apache with several sites, all tested.
type crowded struct {
	*Server
	t   *testing.T
	bin string // has apache2, a script that logs which virtual hosts each test gets
}

// newCrowded returns an Apache with plain sites, example.org with a certificate, and own.example with a log and a port of
// its own.
func newCrowded(t *testing.T) *crowded {
	c := &crowded{installed(t)["apache2"], t, t.TempDir()}
	program, err := exec.LookPath("apache2")
	if err != nil {
		t.Fatal(err)
	}
	script := fmt.Sprintf(`#!/bin/sh
case $3 in
%s) echo all ;;
*) echo $(ls "${3%%/*/*}/sites") ;;
esac >>%s/log
exec %s "$@"
`, c.belowRoot(c.config), c.bin, program)
	if err := os.WriteFile(c.bin+"/apache2", []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", c.bin+":"+os.Getenv("PATH"))
	write(t, c.Root+"/logs/keep", "")
	changes := []Change{
		{Domain: "example.org", Text: render(t, c.Server, secure(t, c.Server))},
		{Domain: "own.example", Text: "Listen 127.0.0.1:9\n<VirtualHost *:9>\nErrorLog " + c.Root + "/logs/own\n</VirtualHost>\n"},
	}
	for i := range 5 {
		changes = append(changes, c.plain(fmt.Sprintf("site%d.example", i)))
	}
	if tests, err := c.put(changes...); err != nil || tests != "all" {
		t.Fatalf("%s, %v", tests, err)
	}
	return c
}

func (c *crowded) plain(domain string) Change {
	one := example()
	one.Domain, one.Aliases = domain, nil
	return Change{Domain: domain, Text: render(c.t, c.Server, one)}
}

// put calls Put, and returns what Apache has tested.
func (c *crowded) put(changes ...Change) (tests string, err error) {
	write(c.t, c.bin+"/log", "")
	err = c.Put(c.t.Context(), changes)
	log, _ := os.ReadFile(c.bin + "/log")
	return strings.ReplaceAll(strings.TrimSpace(string(log)), "\n", "; "), err
}

// replace changes the text of a file, and keeps its inode.
func (c *crowded) replace(path, old, new string) {
	text, err := os.ReadFile(path)
	if err != nil || !strings.Contains(string(text), old) {
		c.t.Fatalf("%s has no %s: %v", path, old, err)
	}
	write(c.t, path, strings.ReplaceAll(string(text), old, new))
}

// TestPutLeavesOutTestedSites: Apache does not read a self-contained virtual host again until something else changes.
func TestPutLeavesOutTestedSites(t *testing.T) {
	c := newCrowded(t)
	const some = "by-hand.conf iwx-new%d.example.conf iwx-own.example.conf"
	for i, step := range []struct {
		what   string
		change func()
		all    bool
	}{
		{"nothing", func() {}, false},
		{"the last site", func() {}, false},
		{"the administrator's file", func() { write(t, filepath.Join(c.belowRoot(c.sites), "by-hand.conf"), "# new\n") }, true},
		{"a site that is not self-contained", func() { c.replace(c.File("own.example"), ":9", ":10") }, true},
		{"Apache", func() { c.replace(c.bin+"/apache2", "exec ", "exec  ") }, true},
		{"the record of the test", func() { write(t, c.tested, "\x00\x00") }, true},
		{"nothing again", func() {}, false},
	} {
		step.change()
		want := fmt.Sprintf(some, i)
		if step.all {
			want = "all"
		}
		if tests, err := c.put(c.plain(fmt.Sprintf("new%d.example", i))); err != nil || tests != want {
			t.Errorf("after a change of %s, Apache has tested %q, %v; want %q", step.what, tests, err, want)
		}
	}
}

// TestPutAmongTestedSites: whatever breaks the whole configuration has a change refused and undone, with the error of the
// whole test.
func TestPutAmongTestedSites(t *testing.T) {
	for want, breakIt := range map[string]func(c *crowded, change *Change){
		"iwx-new.example.conf": func(_ *crowded, change *Change) { change.Text += "<Location />\nRequire nonsense\n</Location>\n" },
		"multiple Listeners":   func(_ *crowded, change *Change) { change.Text += "Listen 127.0.0.1:9\n" },
		"ServerNames":          func(c *crowded, _ *Change) { c.replace(c.belowRoot(c.config), "ServerName ", "ServerNames ") },
		"SSLEngine":            func(c *crowded, _ *Change) { c.replace(c.belowRoot(c.config), "LoadModule ssl", "#") },
		"iwx-site1.example":    func(c *crowded, _ *Change) { c.replace(c.File("site1.example"), "all granted", "nonsense") },
		"test.pem":             func(c *crowded, _ *Change) { write(c.t, c.Root+"/var/lib/iwx/certificates/test.pem", "") },
		"/logs/":               func(c *crowded, _ *Change) { os.RemoveAll(c.Root + "/logs") },
	} {
		t.Run(strings.Trim(want, "/"), func(t *testing.T) {
			c := newCrowded(t)
			change := c.plain("new.example")
			breakIt(c, &change)
			for range 2 {
				tests, err := c.put(change)
				if err == nil || !strings.Contains(strings.ReplaceAll(err.Error(), c.Root, ""), want) || strings.Contains(err.Error(), "iwx-config-") {
					t.Errorf("Apache has tested %q: %v", tests, err)
				}
				if what := c.Difference(change.Domain, ""); what != "" {
					t.Error(what)
				}
			}
		})
	}
}

// TestSelfContained: all virtual hosts of the built-in template are, and none that names a file or defines something.
func TestSelfContained(t *testing.T) {
	samples, err := Samples(t.TempDir(), "nobody", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{Root: t.TempDir(), Syntax: "apache"}
	for _, sample := range samples {
		for _, full := range []bool{false, true} {
			f := sample.Fields
			f.FullHtaccess, f.PHP, f.Closed, f.Index = full, "/run/php/sample.sock", []string{`\.log$`}, []string{"start.html"}
			text, err := s.Render("default", f)
			if certificate, is := selfContained(text); err != nil || !is || certificate != f.Certificate {
				t.Errorf("%s: %t, %q, %v", sample.Name, is, certificate, err)
			}
		}
	}
	for _, text := range []string{
		"Include x.conf", "Define IWX_PHP_THREADS 1", "ServerName ${NAME}", "RewriteMap a txt:/a", "sslcertificatefile /a", `<IfFile "/a">`,
		"SSLCertificateFile \"/a\"\nSSLCertificateFile \"/b\"", `SSLCertificateFile "a"`,
	} {
		if _, is := selfContained(text); is {
			t.Errorf("%s is self-contained", text)
		}
	}
}
