package vhost

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

func TestTemplates(t *testing.T) {
	s := installed(t)["nginx"]
	own := filepath.Join(s.Root, "etc/iwx/templates/own.nginx")
	write(t, own, "server_name {{.Domain}};")
	if text, err := s.Render("own", Fields{Domain: "a.example"}); err != nil || text != "server_name a.example;" {
		t.Errorf("%q, %v", text, err)
	}
	for text, want := range map[string]string{"{{.Domain": "own.nginx:1: unclosed action", "\n{{.Nothing}}": "own.nginx:2:2", "{{if .Suspended}}x{{end}}\n": "renders an empty virtual host for"} {
		write(t, own, text)
		if _, err := s.Render("own", Fields{}); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), own) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	if _, err := s.Render("none", Fields{}); err == nil || !strings.Contains(err.Error(), `no such template "none" for nginx`) {
		t.Error(err)
	}
}

// TestTemplatesHide: an administrator's template replaces one of iwx with the same name, and other
// files are ignored.
func TestTemplatesHide(t *testing.T) {
	root := t.TempDir()
	for _, name := range []string{"shop.apache", "default.nginx", "default.zone", "shop.apache~", ".shop.nginx.swp", "Shop.nginx"} {
		write(t, filepath.Join(root, "etc/iwx/templates", name), "text of "+name)
	}
	write(t, filepath.Join(root, "etc/iwx/templates/default.apache"), "") // as a shell makes it
	list, err := Templates(root)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for i := range list {
		one := list[i].Name + "." + list[i].Syntax
		if list[i].File != "" {
			one += " own"
		}
		if list[i].Hides {
			one += " hides"
		}
		got = append(got, one)
	}
	if text, want := strings.Join(got, ", "), "default.apache, default.nginx own hides, shop.apache own"; text != want {
		t.Errorf("%s\nwant %s", text, want)
	}
}

// TestEmptyTemplate: an empty file and a broken link are no templates, also if iwx has none of that name.
func TestEmptyTemplate(t *testing.T) {
	root := t.TempDir()
	write(t, filepath.Join(root, "etc/iwx/templates/shop.apache"), "")
	if err := os.Symlink("gone", filepath.Join(root, "etc/iwx/templates/link.apache")); err != nil {
		t.Fatal(err)
	}
	if list, err := Templates(root); err != nil || len(list) != len(Syntaxes()) {
		t.Errorf("%d templates, %v", len(list), err)
	}
	for _, name := range []string{"shop", "link", "other"} {
		if _, err := FindTemplate(root, name, "apache"); err == nil || !strings.Contains(err.Error(), "no such template") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestTemplateOfWindows: a template can come from an editor of Windows.
func TestTemplateOfWindows(t *testing.T) {
	root := t.TempDir()
	write(t, filepath.Join(root, "etc/iwx/templates/own.nginx"), "\xef\xbb\xbfa;\r\nb;\r\n")
	if own, err := FindTemplate(root, "own", "nginx"); err != nil || own.Text != "a;\nb;\n" {
		t.Errorf("%+v, %v", own, err)
	}
}

// TestTestChanges: the server tests its configuration with the change, and no file that it reads is
// touched.
func TestTestChanges(t *testing.T) {
	for name, s := range installed(t) {
		t.Run(name, func(t *testing.T) {
			old := render(t, s, example())
			if err := s.Put(t.Context(), []Change{{Domain: "example.org", Text: old}}); err != nil {
				t.Fatal(err)
			}
			before := tree(t, filepath.Dir(s.belowRoot(s.config)))
			try := func(text string) error {
				return s.TestChanges(t.Context(), t.TempDir(), []Change{{Domain: "example.org", Text: text}})
			}
			for _, text := range []string{old, ""} {
				if err := try(text); err != nil {
					t.Error(err)
				}
			}
			err := try("NoSuchDirective on;\n")
			if err == nil || !strings.Contains(err.Error(), "NoSuchDirective") || !strings.Contains(err.Error(), "iwx-example.org.conf:1") && !strings.Contains(err.Error(), "line 1 of iwx-example.org.conf") {
				t.Errorf("%v", err)
			}
			if name == "apache2" { // nginx has its modules built in
				if err := try("RewriteEngine on\n"); !strings.Contains(fault.HintOf(err), "a2enmod rewrite") {
					t.Errorf("%v, with the hint %q", err, fault.HintOf(err))
				}
			}
			// The configuration includes the other sites.
			write(t, s.File("other.example"), "OtherDirective on;\n")
			if err := try(old); err == nil || !strings.Contains(err.Error(), "OtherDirective") {
				t.Errorf("%v", err)
			}
			if err := os.Remove(s.File("other.example")); err != nil {
				t.Fatal(err)
			}
			if after := tree(t, filepath.Dir(s.belowRoot(s.config))); after != before {
				t.Errorf("it was\n%s\nand is\n%s", before, after)
			}
			write(t, s.belowRoot(s.config), "# includes nothing\n")
			if err := try(old); err == nil || !strings.Contains(err.Error(), "does not include") {
				t.Errorf("%v", err)
			}
		})
	}
}

// tree lists the files in a directory with their times.
func tree(t *testing.T, dir string) string {
	t.Helper()
	var b strings.Builder
	err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		info, err := e.Info()
		if err == nil {
			b.WriteString(path + " " + info.ModTime().String() + "\n")
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// TestSamples: the templates of iwx pass the test with every kind of site.
func TestSamples(t *testing.T) {
	for name, s := range installed(t) {
		scratch := t.TempDir()
		samples, err := Samples(scratch, "nobody", time.Now())
		if err != nil || len(samples) != 4 {
			t.Fatalf("%v, %v", samples, err)
		}
		for _, sample := range samples {
			text, err := s.Render("default", sample.Fields)
			if err == nil {
				err = s.TestChanges(t.Context(), t.TempDir(), []Change{{Domain: sample.Domain, Text: text}})
			}
			if err != nil {
				t.Errorf("%s, %s: %v", name, sample.Name, err)
			}
		}
	}
}

// TestProxiedChallenges: with a certificate, no path of a site with its own Apache is left to the shared one.
func TestProxiedChallenges(t *testing.T) {
	one := example()
	one.Htaccess, one.Challenges, one.Certificate = site.OwnHtaccess, "/srv/iwx/acme", "any"
	text, err := (&Server{Syntax: "apache"}).RenderBuiltin(FieldsOf("", one))
	if _, secure, _ := strings.Cut(text, "<VirtualHost *:443"); err != nil || strings.Count(secure, "ProxyPass ") != 1 {
		t.Errorf("%v\n%s", err, text)
	}
}
