package bind

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func says(out string, err error) func(context.Context, string, ...string) ([]byte, error) {
	return func(context.Context, string, ...string) ([]byte, error) { return []byte(out), err }
}

// TestParse: comments, strings and braces are read as named does.
func TestParse(t *testing.T) {
	text := "// options { a; };\n/* options {\n} */ # options {\ninclude \"/etc/x{;}.conf\";\noptions\n{ port 5353; listen-on port 53 { any; }; x { } y { z; }; };\nzone \"a.example\" IN { type primary; };\n"
	list := (&parser{text: text}).statements()
	var words []string
	for _, st := range list {
		words = append(words, strings.Join(st.words, " "))
	}
	if want := []string{"include /etc/x{;}.conf", "options", "zone a.example IN"}; !slices.Equal(words, want) {
		t.Fatalf("got %q, want %q", words, want)
	}
	if at := list[1].inside; text[at-1] != '{' || !strings.HasPrefix(text[at:], " port") {
		t.Errorf("the options begin at %q", text[at:])
	}
	if names := list[1].block; len(names) != 3 || !names[2].is("x") || len(names[2].block) != 1 {
		t.Errorf("in the options: %+v", names)
	}
}

// FuzzParse: no text makes the parser panic or hang, and a line can be added and removed again.
func FuzzParse(f *testing.F) {
	f.Add("options { a; };", 9)
	f.Add("\"", 0)
	f.Add("/*", 1)
	f.Fuzz(func(t *testing.T, text string, at int) {
		for _, st := range (&parser{text: text}).statements() {
			if st.inside < 0 || st.inside > len(text) {
				t.Errorf("%d is not in %q", st.inside, text)
			}
		}
		line := includeLine("/etc/bind/iwx.conf")
		if at < 0 || at > len(text) {
			return
		}
		with := withLine(text, line, at)
		if !strings.Contains(with, line) || withLine(with, line, at) != with || strings.Contains(strings.ReplaceAll(with, line, ""), line) && !strings.Contains(text, line) {
			t.Errorf("%q with the line at %d: %q", text, at, with)
		}
	})
}

// TestCatalog: the serial changes only with the members, and always increases.
func TestCatalog(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	one := (&Primary{Others: []string{"a.example"}}).catalog()
	first := one.nextText("", now)
	if got := serialOf(Catalog, first); got != 1_800_000_000 {
		t.Errorf("the first serial is %d", got)
	}
	if again := one.nextText(first, now.Add(time.Hour)); again != first {
		t.Errorf("the same members: %s", again)
	}
	second := (&Primary{Others: []string{"a.example", "b.example"}}).catalog().nextText(first, now.Add(-time.Hour))
	if got := serialOf(Catalog, second); got != 1_800_000_001 {
		t.Errorf("with a clock that was set back the serial is %d", got)
	}
	p := Primary{Zones: []Zone{{Name: "b.example"}, {Name: "a.example"}}, Others: []string{"c.example", "a.example"}}
	text := p.catalog().Text(1)
	if a, b, c := strings.Index(text, " a.example."), strings.Index(text, " b.example."), strings.Index(text, " c.example."); a < 0 || b < a || c < b || strings.Count(text, " PTR ") != 3 {
		t.Errorf("the members are not a, b and c: %s", text)
	}
}

// TestOlder: serial numbers are compared as in RFC 1982 §3.2.
func TestOlder(t *testing.T) {
	for _, tt := range []struct {
		a, b uint32
		want bool
	}{{1, 2, true}, {2, 1, false}, {1, 1, false}, {0xffffffff, 0, true}, {0, 0xffffffff, false}} {
		if got := serialBefore(tt.a, tt.b); got != tt.want {
			t.Errorf("%d is older than %d: %v", tt.a, tt.b, got)
		}
	}
}

// TestNames: no name can add other configuration to BIND's.
func TestNames(t *testing.T) {
	for _, name := range []string{"", "a.example.", "a\"; }; options { x", "a b", "a\n", Catalog, `a\.example`} {
		if checkName(name) == nil {
			t.Errorf("%q is a name", name)
		}
	}
	for _, name := range []string{"example.org", "xn--bcher-kva.example", "0/25.2.0.192.in-addr.arpa", "_dmarc.example"} {
		if err := checkName(name); err != nil {
			t.Error(err)
		}
	}
}

// TestLocal: only a server that listens at no other address is opened for the cluster.
func TestLocal(t *testing.T) {
	for options, want := range map[string]string{
		"listen-on port 53 { 127.0.0.1; }; listen-on-v6 port 53 { ::1; };": "[listen-on listen-on-v6]",
		"listen-on { localhost; }; listen-on-v6 { none; };":                "[listen-on]",
		"listen-on { any; }; listen-on-v6 { ::1; };":                       "[]",
		"listen-on { 127.0.0.1; }; listen-on { 192.0.2.1; };":              "[]",
		"recursion no;": "[]",
	} {
		root := t.TempDir()
		writeFile(t, filepath.Join(root, "etc/os-release"), "ID=rhel\n")
		writeFile(t, filepath.Join(root, "etc/named.conf"), "options { "+options+" };\n")
		o, err := Find(root, time.Now).readOptions()
		if got := fmt.Sprint(o.local); got != want || err != nil {
			t.Errorf("%s: %s, %v; want %s", options, got, err, want)
		}
	}
}
