package conf

import (
	"strings"
	"testing"
)

func TestEdit(t *testing.T) {
	const unset = "\x00"
	for _, c := range []struct{ name, before, key, value, after string }{
		{"empty file", "", "acme.terms", "true", "\n[acme]\nterms = true\n"},
		{"below the default", "[acme]\n# Accept.\n# terms = false\n\n# email = \"\"\n", "acme.terms", "true", "[acme]\n# Accept.\n# terms = false\nterms = true\n\n# email = \"\"\n"},
		{"same word in another table", "[queue]\n# timeout = \"1h\"\n[backup]\n", "backup.timeout", "1m", "[queue]\n# timeout = \"1h\"\n[backup]\ntimeout = \"1m\"\n"},
		{"comment stays", "[alert]\n  command  = \"a # b\"  # pager\n", "alert.command", `say "x" \ #y`, "[alert]\n  command  = \"say \\\"x\\\" \\\\ #y\"  # pager\n"},
		{"list of several lines", "[alert]\nmail = [\n 'a@example.org', # ann]\n] # ops\nrepeat = '1d'", "alert.mail", "root, b@example.org", "[alert]\nmail = [\"root\", \"b@example.org\"] # ops\nrepeat = '1d'\n"},
		{"header inside a string", "[alert]\ncommand = '''\n[acme]\nterms = false\n'''\n", "acme.terms", "true", "[alert]\ncommand = '''\n[acme]\nterms = false\n'''\n\n[acme]\nterms = true\n"},
		{"newline in the value", "[alert]\n", "alert.command", "a\n[acme]", "[alert]\ncommand = \"a\\n[acme]\"\n"},
		{"patterns", "[backup]\n", "backup.exclude", "[Tt]mp,cache[0-9]", "[backup]\nexclude = [\"[Tt]mp\", \"cache[0-9]\"]\n"},
		{"patterns in a TOML list", "[backup]\n", "backup.exclude", `["a[0-9]", "b"]`, "[backup]\nexclude = [\"a[0-9]\", \"b\"]\n"},
		{"character range", "[backup]\n", "backup.exclude", "[0-9]", "[backup]\nexclude = [\"[0-9]\"]\n"},
		{"list whose quotes the shell has removed", "[backup]\n", "backup.exclude", "[wp-cache]", "[backup]\nexclude = [\"wp-cache\"]\n"},
		{"quoted items", "[backup]\n", "backup.exclude", `["My Cache", 'b']`, "[backup]\nexclude = [\"My Cache\", \"b\"]\n"},
		{"dotted", "queue . \"lint\" = true\n", "queue.lint", "false", "queue . \"lint\" = false\n"},
		{"beside a dotted key", "queue.lint = true\n[log]\n", "queue.timeout", "2h", "queue.lint = true\nqueue.timeout = \"2h\"\n[log]\n"},
		{"from Windows", "\ufeff[backup] # nightly\r\nkeep = 3\r\n", "backup.keep", "4", "[backup] # nightly\nkeep = 4\n"},
		{"invalid value is repaired", "[backup]\nkeep = 'many'\n", "backup.keep", "4", "[backup]\nkeep = 4\n"},
		{"first share", "", "storage.share.path", "/data", "\n[[storage.share]]\npath = \"/data\"\n"},
		{"table after its shares", "[[storage.share]]\npath = '/a'\n", "storage.enabled", "false", "[[storage.share]]\npath = '/a'\n\n[storage]\nenabled = false\n"},
		{"unset", "[backup]\nkeep = 3 # small disk\nkeep_daily = 2\n", "backup.keep", unset, "[backup]\n# small disk\nkeep_daily = 2\n"},
		{"unset what is not set", "[backup]\n", "backup.keep", unset, "[backup]\n"},
		{"unset an unknown key", "[backup]\nkepp = 3\n", "backup.kepp", unset, "[backup]\n"},

		{"unknown", "", "acme.term", "true", "error: acme.term: unknown key, did you mean acme.terms?"},
		{"unknown, in two tables", "", "queue.timout", "1h", "error: queue.timout: unknown key, did you mean queue.timeout?"},
		{"unknown table", "", "queu.timeout", "1h", "error: queu.timeout: unknown key, did you mean queue.timeout?"},
		{"unknown, unset", "", "repository", unset, "error: repository: unknown key, did you mean backup.repository?"},
		{"table", "", "acme", "true", "error: acme: is a table, not a key"},
		{"wrong type", "", "acme.terms", "yes", `error: acme.terms: expected true or false, not "yes"`},
		{"range", "", "backup.keep", "999", "error: backup.keep: 999 is out of range 0..365"},
		{"not UTF-8", "", "alert.command", "\xff", "error: alert.command: the value is not valid UTF-8"},
		{"inline table", "acme = { terms = false }\n", "acme.terms", "true", "error: cannot change acme.terms: acme is an inline table"},
		{"several shares", "[[storage.share]]\npath = '/a'\n[[storage.share]]\n", "storage.share.path", "/c", "error: cannot change storage.share.path: there are several [[storage.share]] tables"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f, err := Edit("iwx.toml", []byte(c.before))
			if err != nil {
				t.Fatal(err)
			}
			if c.value == unset {
				err = f.Unset(c.key)
			} else {
				err = f.Set(c.key, c.value)
			}
			if err == nil {
				_, err = f.Config()
			}
			got := string(f.Text())
			if err != nil {
				got = "error: " + err.Error()
			}
			if got != c.after {
				t.Errorf("got\n%s\nwant\n%s", got, c.after)
			}
		})
	}
}

// TestEditDefaultFile sets every key of the default file, and gets the same file back by unsetting them.
func TestEditDefaultFile(t *testing.T) {
	f, err := Edit("iwx.toml", DefaultFile())
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range Keys() {
		if err := f.Set(k.Name, k.tag.Get("default")); err != nil || !f.Has(k.Name) {
			t.Fatalf("%s: %v", k.Name, err)
		}
		word := k.Name[strings.LastIndexByte(k.Name, '.')+1:]
		if line := word + " = " + k.Default + "\n"; !strings.Contains(string(f.Text()), "# "+line+line) {
			t.Errorf("%s is not below its default", k.Name)
		}
	}
	if _, err := f.Config(); err != nil {
		t.Fatal(err)
	}
	for _, k := range Keys() {
		if err := f.Unset(k.Name); err != nil {
			t.Fatal(err)
		}
	}
	if string(f.Text()) != string(DefaultFile()) {
		t.Errorf("the file has changed:\n%s", f.Text())
	}
}
