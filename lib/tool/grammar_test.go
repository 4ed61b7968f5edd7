package tool_test

import (
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"iwx/lib/cli"
	"iwx/testscripts/harness"
)

// The tests in this file enforce CONVENTIONS in iwx(7) for every verb of every tool.

func eachVerb(t *testing.T, visit func(tool string, verb *kong.Node)) {
	for tool, parser := range parsers(t) {
		for _, verb := range parser.Model.Leaves(false) {
			visit(tool, verb)
		}
	}
}

func flagNamed(verb *kong.Node, name string) *kong.Flag {
	for _, f := range verb.Flags {
		if f.Name == name || slices.Contains(f.Aliases, name) {
			return f
		}
	}
	return nil
}

func isOneOf(word, words string) bool { return slices.Contains(strings.Fields(words), word) }

func isVisible(verb *kong.Node) bool { return verb == nil || !verb.Hidden && isVisible(verb.Parent) }

func TestVerbsThatChangeTakeYes(t *testing.T) {
	eachVerb(t, func(_ string, verb *kong.Node) {
		_, isDaemon := verb.Target.Addr().Interface().(cli.Daemon)
		if isDaemon || verb.Tag.Get("journal") == "no" {
			return
		}
		yes := flagNamed(verb, "yes")
		if yes == nil || yes.Short != 'y' {
			t.Errorf("%s does not take -y and --yes", verb.FullPath())
			return
		}
		for _, flag := range verb.Flags {
			if flag.Short == 'y' && flag != yes {
				t.Errorf("%s: -y also means --%s", verb.FullPath(), flag.Name)
			}
		}
	})
}

// A verb that cannot see -y cannot take it for the answer that a manager is off.
func TestTakeoversCannotSeeYes(t *testing.T) {
	eachVerb(t, func(tool string, verb *kong.Node) {
		if tool != "iwx-standby" && flagNamed(verb, "fenced") == nil {
			return
		}
		if yes := flagNamed(verb, "yes"); yes != nil && !yes.Hidden {
			t.Errorf("%s declares -y itself, so it could skip the question whether the manager is off", verb.FullPath())
		}
	})
}

func TestVerbsWithWaitTimeoutTakeWait(t *testing.T) {
	eachVerb(t, func(_ string, verb *kong.Node) {
		if flagNamed(verb, "wait-timeout") != nil && flagNamed(verb, "wait") == nil {
			t.Errorf("%s takes --wait-timeout, but not --wait", verb.FullPath())
		}
	})
}

// A verb with a mistyped tag "group" would be in none of the lists.
func TestHelpListsEachVerbOnce(t *testing.T) {
	for name, parser := range parsers(t) {
		var help strings.Builder
		cli.Main(harness.Tools()[name], []string{"--help"}, strings.NewReader(""), &help, &help)
		for _, verb := range parser.Model.Children {
			count := strings.Count(help.String(), "\n  "+verb.Name+"  ")
			if !verb.Hidden && count != 1 {
				t.Errorf("%s --help lists %s %d times", name, verb.Name, count)
			}
		}
	}
}

func TestVerbsThatWaitTakeWaitTimeout(t *testing.T) {
	eachVerb(t, func(_ string, verb *kong.Node) {
		waits := isOneOf(verb.Name, "wait enable quorum-ip reboot upgrade promote arm") || flagNamed(verb, "ssh") != nil ||
			flagNamed(verb, "wait") != nil || flagNamed(verb, "no-wait") != nil
		if waits && flagNamed(verb, "wait-timeout") == nil {
			t.Errorf("%s does not take --wait-timeout; embed await.Flags", verb.FullPath())
		}
	})
}

func TestOnlyVerbsThatReadSkipTheJournal(t *testing.T) {
	const reading = "list show status get log history diff top traffic check preflight probe wait bans queue failures records tracked"
	others := []string{
		"iwx-dns export", "iwx-lb export", // They print no customer's data.
		"iwx-site apply", "iwx-queue install", "iwx-queue sync", "iwx-queue unpack", "iwx-node alert failed", // Only iwx runs them.
		"iwx-node users apply", "iwx-node users is-done", // Likewise.
	}
	eachVerb(t, func(_ string, verb *kong.Node) {
		reads := isOneOf(verb.Name, reading) || slices.Contains(others, verb.FullPath())
		if skips := verb.Tag.Get("journal") == "no"; skips != reads {
			t.Errorf(`%s: it only reads: %t, but it has the tag journal:"no": %t`, verb.FullPath(), reads, skips)
		}
	})
}

// freeText lists the flags and arguments whose text neither names an existing object nor is secret, by tool.
func freeText() map[string]string {
	return map[string]string{
		"iwx-account":       "--with-path --with-database split:user",
		"iwx-backup":        "--path --from --to --at --until --folder --table --keep name",
		"iwx-cluster-setup": "--name --manager --repository --at",
		"iwx-dns":           "--ttl data adopt:zone",
		"iwx-lb":            "--check-path --check-status --reason --agent ban:network add:ip",
		"iwx-mail":          "--quota --hourly --user --fingerprint --spf --mx --filter-from --until --outside add:domain add:address new host[:port]",
		"iwx-node":          "--ssh --address --reason add:name",
		"iwx-queue":         "--rolling --umask --mode --check --reload --reason --grep",
		"iwx-standby":       "--until",
		"iwx-site": "--user --alias --quota --mail-hourly --docroot --redirect --proxy --cache --cache-ignore --cache-keep " +
			"--login-limit --shield --spread --memory --cpu --tasks --database-connections --query-timeout --index --close --no-close " +
			"--app-dir --dir --env-file --static --program --drop --open --share --month --since --with-path --with-database " +
			"add:domain copy new",
	}
}

// TestTextsAreClassified makes the author of a flag or argument decide whether it completes, and whether the journal may
// have it.
func TestTextsAreClassified(t *testing.T) {
	eachVerb(t, func(tool string, verb *kong.Node) {
		values := slices.Clone(verb.Positional)
		for _, f := range verb.Flags {
			values = append(values, f.Value)
		}
		for _, v := range values {
			name, kind, free := v.Name, v.Tag.Get("complete"), freeText()[tool]
			if v.Flag != nil {
				name = "--" + name
			}
			switch typ := v.Target.Type().String(); {
			case v.Tag.Has("secret"):
				if typ != "string" && (typ != "[]string" || v.Tag.Get("sep") != "none") || v.Tag.Short != 0 {
					t.Errorf(`%s %s: a secret is a string or a list with sep:"none", and has no short flag`, verb.FullPath(), name)
				}
			case !strings.Contains(typ, "string") && v.Target.Kind() != reflect.String, v.Enum != "", !isVisible(verb):
			case kind != "":
				if !knowsKind(t, verb, kind) {
					t.Errorf("%s %s: nothing completes the kind %q", verb.FullPath(), name, kind)
				}
			case !isOneOf(name, free) && !isOneOf(verb.Name+":"+name, free):
				t.Errorf(`%s %s: add the tag complete:"KIND" or secret:"", or list it in freeText`, verb.FullPath(), name)
			}
		}
	})
}

// knowsKind reports whether the code that completes for a verb mentions a kind outside of a tag.
func knowsKind(t *testing.T, verb *kong.Node, kind string) bool {
	files, _ := filepath.Glob(filepath.Base(verb.Target.Type().PkgPath()) + "/*.go")
	return slices.ContainsFunc(append(files, "view/complete.go"), func(name string) bool {
		_, code, _ := strings.Cut(strings.ToLower(string(file(t, name))), "\nfunc complete")
		return isOneOf(kind, "file dir user group column") || strings.Contains(code, ` "`+kind+`"`) || strings.Contains(code, "\t\""+kind+`"`)
	})
}

func TestColumnsComplete(t *testing.T) {
	eachVerb(t, func(tool string, verb *kong.Node) {
		if flagNamed(verb, "columns") == nil || !isVisible(verb) {
			return
		}
		if harness.Tools()[tool].Complete(&cli.Context{Context: t.Context(), Root: t.TempDir()}, "columns of "+verb.Target.Type().String()) == nil {
			t.Errorf("%s -o offers no columns; use view.Completer, and see view/columns.txt", verb.FullPath())
		}
	})
}
