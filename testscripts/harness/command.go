package harness

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/testenv"
)

// exits wants an exact exit code.
func exits(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exits CODE CMD...")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	code := 0
	var exit *exec.ExitError
	switch err := ts.Exec(args[1], args[2:]...); {
	case errors.As(err, &exit):
		code = exit.ExitCode()
	case err != nil:
		ts.Fatalf("%v", err)
	}
	if code != want {
		ts.Fatalf("exit code %d, want %d", code, want)
	}
}

// waitFor repeats a command until it succeeds; the script goes on with its last
// output.
func waitFor(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) == 0 {
		ts.Fatalf("usage: wait-for CMD...")
	}
	until(ts, strings.Join(args, " "), func() bool { return ts.Exec(args[0], args[1:]...) == nil })
}

// until waits for done, and checks it at growing intervals: each check takes processor time from
// the programs that it waits for.
func until(ts *testscript.TestScript, what string, done func() bool) {
	began := time.Now()
	for !done() {
		waited := time.Since(began)
		if waited > testenv.Wait() {
			ts.Fatalf("not within %v: %s", testenv.Wait(), what)
		}
		time.Sleep(min(20*time.Millisecond+waited/2, 500*time.Millisecond))
	}
}

// version has the script use the tools of an earlier commit from here on, or this version's again.
// Servers that run go on as they are.
func version(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) > 1 {
		ts.Fatalf("usage: version [COMMIT]")
	}
	tools := toolsDir()
	if len(args) == 1 {
		tools = release(ts, args[0])
	}
	// The helper programs of the scripts stay in PATH, behind the tools.
	path := slices.DeleteFunc(filepath.SplitList(ts.Getenv("PATH")), func(dir string) bool {
		return dir == ts.Getenv("TOOLS") && dir != toolsDir()
	})
	ts.Setenv("TOOLS", tools)
	ts.Setenv("PATH", tools+":"+strings.Join(path, ":"))
}

// release returns a directory of the script with the tools of an earlier commit. They cannot run from the cache, because
// the users of sites may not enter it.
func release(ts *testscript.TestScript, commit string) string {
	dir := filepath.Join(ts.Getenv("WORK"), ".release-"+commit)
	if _, err := os.Stat(dir); err != nil {
		cached, err := testenv.Earlier(commit)
		ts.Check(err)
		ts.Check(ts.Exec("cp", "-a", cached, dir)) // Written by this process, they could be "busy" in a forked child.
	}
	return dir
}

// logsKey is the key under which a script keeps its logs.
type logsKey struct{}

// logs are the logs of the programs that a script has started.
type logs struct {
	failed func() bool // whether the script has failed
	known  []string
}

// showLog prints the last lines of a log if the script fails.
func showLog(ts *testscript.TestScript, name string) {
	l := ts.Value(logsKey{}).(*logs)
	if slices.Contains(l.known, name) {
		return
	}
	l.known = append(l.known, name)
	ts.Defer(func() {
		text, err := os.ReadFile(name)
		if !l.failed() || err != nil {
			return
		}
		lines := strings.Split(strings.TrimSpace(string(text)), "\n")
		ts.Logf("--- the end of %s", name)
		end := max(0, len(lines)-15)
		earlier := lists.Filter(lines[:end], mailTrouble().MatchString)
		for _, line := range slices.Concat(earlier[:min(5, len(earlier))], lines[end:]) {
			ts.Logf("%s", line)
		}
	})
}

// mailTrouble matches the lines of Postfix and Dovecot that showLog prints even if they are not among the last.
var mailTrouble = input.Pattern(`status=(deferred|bounced)|fatal:|Error:`)
