package tool_test

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"

	"iwx/lib/cli"
	"iwx/lib/sys/testenv"
	"iwx/testscripts/harness"
)

// rawPhrases match error texts of libraries, which no administrator should see.
func rawPhrases() []*regexp.Regexp {
	var list []*regexp.Regexp
	for _, text := range []string{
		`\bEOL\b`, `<nil>`, `strconv`, `context (deadline exceeded|canceled)`, `\bparsing `, `parse "`, `invalid syntax`,
		`but got`, `valid \d+ bit`, `expecting`, `<arg>`, `^[a-z-]+: <`, `\(type `, `netip\.|ParseAddr|ParsePrefix`,
		`\b(stat|lstat|open|read|chdir) /`, `no such file or directory`, `use of closed`, `signal: `, `i/o timeout`, `goroutine`, `%!`,
		`time: `, `unexpected token`, `missing flags`, `sql`, `internal error`,
	} {
		list = append(list, regexp.MustCompile(text))
	}
	return list
}

// TestWrongCommands passes wrong values to every flag and argument of every tool, on a server
// without a setup and on a manager, and checks that the errors are readable.
func TestWrongCommands(t *testing.T) {
	testenv.Long(t)
	for name, tool := range harness.Tools() {
		t.Run(name, func(t *testing.T) {
			t.Setenv("IWX_ROOT", t.TempDir())
			wrongCommands(t, tool)
		})
	}
	for _, name := range []string{"iwx-account", "iwx-backup", "iwx-database", "iwx-dns", "iwx-lb", "iwx-node", "iwx-queue", "iwx-site"} {
		t.Run(name+" on a manager", func(t *testing.T) {
			t.Setenv("IWX_ROOT", t.TempDir())
			ended(t, harness.Tools()["iwx-cluster-setup"], "manager", "--quorum-ip", "127.0.0.1", "--address", "127.0.0.2", "--name", "c")
			if text := ended(t, harness.Tools()["iwx-cluster-setup"], "status"); !strings.Contains(text, "127.0.0.1") {
				t.Fatalf("no manager: %s", text)
			}
			wrongCommands(t, harness.Tools()[name])
		})
	}
}

func wrongCommands(t *testing.T, tool cli.Tool) {
	t.Helper()
	commands := wrongLines(t, tool)
	if len(commands) < 5 {
		t.Fatalf("%d command lines", len(commands))
	}
	raw := rawPhrases()
	for _, args := range commands {
		if slices.ContainsFunc(args, func(a string) bool { return strings.HasPrefix(a, "--root=") }) {
			continue // the state below this directory, or another one
		}
		if slices.ContainsFunc(args, func(a string) bool { return slices.Contains([]string{"daemon", "endpoint", "--follow", "--watch"}, a) }) {
			continue // it runs until a signal
		}
		text := ended(t, tool, args...)
		for _, phrase := range raw {
			if found := phrase.FindString(text); found != "" {
				t.Errorf("%q: %q in:\n%s", args, found, text)
			}
		}
	}
}

// wrongLines returns wrong command lines of the tool. It passes each flag and argument of
// each visible verb without a value, and with values that are wrong for most. Not every line
// fails: a flag that takes any text accepts nonsense.
func wrongLines(t *testing.T, tool cli.Tool) (lines [][]string) {
	t.Helper()
	var globals struct {
		Root    string
		Version bool
		Help    bool
	}
	parser, err := kong.New(tool.Grammar(), kong.Name(tool.Name), kong.NoDefaultHelp(), kong.Embed(&globals))
	if err != nil {
		t.Fatal(err)
	}
	// These are no addresses, numbers, durations, names or files.
	values := []string{"", "nonsense", "-5x", "99999999999999999999", "/nonexistent/file", "a=b,\xff"}
	var visit func(n *kong.Node, path []string)
	visit = func(n *kong.Node, path []string) {
		add := func(args ...string) { lines = append(lines, slices.Concat(path, args)) }
		add()
		for _, f := range n.Flags {
			name := "--" + f.Name
			add(name)
			add(name, "--no-such-flag")
			for _, value := range values {
				add(name + "=" + value)
			}
		}
		for range n.Positional {
			for _, value := range values {
				add(value)
				add(value, value)
			}
		}
		for _, child := range n.Children {
			if !child.Hidden && child.Type == kong.CommandNode {
				visit(child, slices.Concat(path, []string{child.Name}))
			}
		}
	}
	visit(parser.Model.Node, nil)
	return lines
}

// ended runs a tool, which must end by itself, and returns its output.
func ended(t *testing.T, tool cli.Tool, args ...string) string {
	t.Helper()
	done := make(chan string, 1)
	go func() {
		var out bytes.Buffer
		cli.Main(tool, args, strings.NewReader(""), &out, &out)
		done <- out.String()
	}()
	select {
	case text := <-done:
		return text
	case <-time.After(time.Minute):
		t.Fatalf("%s %q does not end", tool.Name, args)
		return ""
	}
}
