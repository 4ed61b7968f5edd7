package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"iwx/lib/sys/testenv"
)

// shellDir returns a directory, first in PATH, with the sample tool, a file to complete, and the
// completion scripts, in which the tool replaces iwx-node.
func shellDir(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	wrapper := "#!/bin/sh\nSAMPLE_TOOL=1 " + noRaceSleep + " exec '" + self + "' \"$@\"\n"
	files := map[string]string{"sample": wrapper, "payload.txt": "x"}
	for _, name := range []string{"iwx.bash", "_iwx", "iwx.fish"} {
		script, err := os.ReadFile(filepath.Join("../../completions", name))
		if err != nil {
			t.Fatal(err)
		}
		files[name] = strings.ReplaceAll(string(script), "iwx-node", "sample")
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	t.Setenv("HOME", dir)
	return dir
}

// completer returns the completions of a real shell at the end of a line.
type completer func(t *testing.T, dir, line string) []string

func bashOffers(t *testing.T, dir, line string) []string {
	return shellOutput(t, dir, "bash", "--norc", testdata(t, "complete.bash"), "iwx.bash", "9", line)
}

func zshOffers(t *testing.T, dir, line string) []string {
	return shellOutput(t, dir, "zsh", "-f", testdata(t, "complete.zsh"), line)
}

func fishOffers(t *testing.T, dir, line string) []string {
	return shellOutput(t, dir, "fish", "--no-config", "-c", "source iwx.fish; complete --do-complete='"+line+"'")
}

func testdata(t *testing.T, name string) string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func shellOutput(t *testing.T, dir, shell string, args ...string) []string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), shell, args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", shell, err, out)
	}
	return strings.Split(strings.Trim(string(out), "\n"), "\n")
}

// completions are lines with the completions that every shell must offer. Exceptions of one shell
// are in a list of its own.
var completions = []struct {
	line string
	want []string // without descriptions; nil is nothing
}{
	{"sample ", []string{"add", "fail", "list", "token"}},
	{"sample li", []string{"list"}},
	{"sample token ", []string{"list", "revoke"}},
	{"sample token re", []string{"revoke"}},
	{"sample add --node ", []string{"db:1", "web1", "web2"}},
	{"sample add -n web", []string{"web1", "web2"}},
	{"sample add --order ", []string{"first", "last"}},
	{"sample --root /tmp add --nod", []string{"--node"}},
	{"sample add --node web1 --ti", []string{"--timeout"}},
	{"sample add --node web1 --no", []string{"--node"}}, // --node can be repeated
	{"sample list -H --json --", []string{"--columns", "--empty", "--exact", "--help", "--root", "--version"}},
	{"sample token list ", []string{"--columns", "--exact", "--help", "--json", "--no-header", "--root", "--version", "-H", "-h", "-o", "-p"}},
	{"sample --root /tmp add --node ", []string{"below"}},
	{"sample add --root=/tmp --node ", []string{"below"}},
	{"sample token revoke ", []string{"t7", "t8"}},
	{"sample token revoke t7 pay", []string{"payload.txt"}},
	{"sample add --stdin pay", []string{"payload.txt"}},
	{"sample add -- sampl", []string{"sample"}},
	{"sample add -- cat pay", []string{"payload.txt"}},
	{"sample add -y cat pay", []string{"payload.txt"}},
	{"sample add cat --nod", nil},
	{"sample list -Ho ", []string{"name", "state"}},
	{"sample inn", nil},
}

func TestCompletionInRealShells(t *testing.T) {
	shells := map[string]completer{"bash": bashOffers, "zsh": zshOffers, "fish": fishOffers}
	for shell, offers := range shells {
		t.Run(shell, func(t *testing.T) {
			testenv.Need(t, shell)
			dir := shellDir(t)
			for _, tt := range completions {
				got := offers(t, dir, tt.line)
				for i, one := range got {
					one, _, _ = strings.Cut(one, "\t")
					got[i], _, _ = strings.Cut(one, " --")
				}
				slices.Sort(got)
				if strings.Join(got, "\n") != strings.Join(tt.want, "\n") {
					t.Errorf("%q: got %q, want %q", tt.line, got, tt.want)
				}
			}
		})
	}
}

func TestCompletionWithinAWord(t *testing.T) {
	tests := []struct {
		shell  string
		offers completer
		line   string
		want   []string
	}{
		// readline replaces only what follows = or :
		{"bash", bashOffers, "sample add --node=we", []string{"web1", "web2"}},
		{"bash", bashOffers, "sample add --node db:", []string{"1"}},
		{"bash", bashOffers, "sample add --stdin=pay", []string{"payload.txt"}},
		{"bash", bashOffers, "sample add -n web1,", []string{"web1,db:1", "web1,web2"}},
		{"bash", bashOffers, "sample list --columns=name,s", []string{"name,state"}},
		{"zsh", zshOffers, "sample add -n web2,w", []string{"web1 -- current"}},
		{"zsh", zshOffers, "sample list -o name,", []string{"state"}},
		{"fish", fishOffers, "sample add -n web2,w", []string{"web2,web1\tcurrent"}},
		{"fish", fishOffers, "sample list -o name,", []string{"name,state"}},
		{"zsh", zshOffers, "sample add --order=", []string{"first", "last"}},
		{"fish", fishOffers, "sample add --node=web1", []string{"--node=web1\tcurrent"}},
	}
	for _, tt := range tests {
		t.Run(tt.shell, func(t *testing.T) {
			testenv.Need(t, tt.shell)
			if got := tt.offers(t, shellDir(t), tt.line); !slices.Equal(got, tt.want) {
				t.Errorf("%q: got %q, want %q", tt.line, got, tt.want)
			}
		})
	}
}

func TestCompletionDescriptions(t *testing.T) {
	wants := map[string]string{
		"zsh":  "web2 -- halted at 9: it's \"bad\"",
		"fish": "web2\thalted at 9: it's \"bad\"",
		"bash": "web2  halted at 9: it's \"bad\"",
	}
	offers := map[string]completer{"zsh": zshOffers, "fish": fishOffers, "bash": func(t *testing.T, dir, line string) []string {
		const listing = "63" // COMP_TYPE of the second tab, "?"
		return shellOutput(t, dir, "bash", "--norc", testdata(t, "complete.bash"), "iwx.bash", listing, line)
	}}
	for shell, want := range wants {
		t.Run(shell, func(t *testing.T) {
			testenv.Need(t, shell)
			if got := offers[shell](t, shellDir(t), "sample add --node "); !slices.Contains(got, want) {
				t.Errorf("got %q, want %q among them", got, want)
			}
		})
	}
}

func TestCompleteCall(t *testing.T) {
	tests := []struct{ line, want string }{
		{"token revoke ", "values 0 ID\nt7\tfor web3\nt8\tfor web4 $(touch x)\n"},
		{"token revoke t7 ", "file 0 FILE\n"},
		{"token revoke -- t7 x ", ""},
		{"add --order=l", "values 8 ORDER\nfirst\nlast\n"},
		{"add -yn web1 -yndb", "values 3 NODE\nweb1\tcurrent\nweb2\thalted at 9: it's \"bad\"\ndb:1\n"},
		{"add --timeout ", "values 0 TIME\n"},
		{"add -y cat -y ", "command 3 command\n"},
		{"add -y ", "command 3 command\n"},
		{"list --root ", "dir 0 DIR\n"},
		{"inner --what ", "values 0 verb\nlist\tList the nodes\nadd\tQueue a command for the nodes\nfail\tFail in a chosen way\ntoken\tJoin tokens\n"},
	}
	for _, tt := range tests {
		code, stdout, stderr := runSample(append([]string{"__complete"}, strings.Split(tt.line, " ")...)...)
		if code != 0 || stderr != "" {
			t.Errorf("%s: exit code %d, stderr %q", tt.line, code, stderr)
		}
		check(t, tt.line, stdout, tt.want)
	}
}

func TestCompleteCallIsSilentWhenItBreaks(t *testing.T) {
	hang := make(chan struct{})
	defer close(hang)
	for name, complete := range map[string]func(*Context, string) []Candidate{
		"panics": func(*Context, string) []Candidate { panic("no state") },
		"hangs":  func(*Context, string) []Candidate { <-hang; return []Candidate{{"late", ""}} },
	} {
		tool := sampleTool()
		tool.Complete, tool.completeWithin = complete, 0
		var out, err strings.Builder
		if code := Main(tool, []string{"__complete", "add", "--node", ""}, nil, &out, &err); code != 0 {
			t.Errorf("%s: exit code %d", name, code)
		}
		if out.Len() > 0 || err.Len() > 0 {
			t.Errorf("%s: stdout %q, stderr %q", name, out.String(), err.String())
		}
	}
}
