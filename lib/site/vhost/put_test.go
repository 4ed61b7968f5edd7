package vhost

import (
	"os"
	"path/filepath"
	"testing"
)

// TestPutInstead: old files are disabled before the test. They come back if the test fails, after a
// kill, and when the site is deleted.
func TestPutInstead(t *testing.T) {
	s := installed(t)["apache2"]
	file, link := filepath.Join(s.belowRoot(s.sites), "old.conf"), filepath.Join(s.belowRoot(s.sites), "link.conf")
	write(t, file, "# old\n")
	write(t, s.belowRoot("/etc/apache2/sites-available/link.conf"), "# linked\n")
	if err := os.Symlink("../sites-available/link.conf", link); err != nil {
		t.Fatal(err)
	}
	e, err := s.Existing()
	if err != nil {
		t.Fatal(err)
	}
	change := Change{Domain: "example.org", Text: "# new\n"}
	for _, name := range []string{file, link} {
		a, err := e.HideFile(name)
		if err != nil {
			t.Fatal(err)
		}
		change.Replaced = append(change.Replaced, a)
	}
	aside := func(want bool) {
		t.Helper()
		for _, a := range change.Replaced {
			if isAside(a) != want {
				t.Errorf("%s: aside is %v", a.From, !want)
			}
		}
		if to, err := os.Readlink(link); !want && to != "../sites-available/link.conf" {
			t.Errorf("%q, %v", to, err)
		}
	}
	bad := change
	bad.Text = "NoSuchDirective on\n"
	if err := s.Put(t.Context(), []Change{bad}); err == nil {
		t.Fatal("a bad text was taken")
	}
	aside(false)
	if err := s.save([]Change{change}); err != nil {
		t.Fatal(err)
	}
	if err := s.write([]Change{change}); err != nil { // killed here
		t.Fatal(err)
	}
	aside(true)
	if err := s.Put(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	aside(false)
	for range 2 {
		if err := s.Put(t.Context(), []Change{change}); err != nil {
			t.Fatal(err)
		}
		aside(true)
	}
	change.Text = ""
	for range 2 {
		if err := s.Put(t.Context(), []Change{change}); err != nil {
			t.Fatal(err)
		}
		aside(false)
	}
}
