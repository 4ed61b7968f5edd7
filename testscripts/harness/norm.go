package harness

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
)

// replacement is something that differs from run to run, and what stands for it.
type replacement struct {
	pattern *regexp.Regexp
	text    string
}

// replacements are made in this order.
func replacements(ts *testscript.TestScript) []replacement {
	list := []replacement{
		{regexp.MustCompile(regexp.QuoteMeta(ts.Getenv("WORK"))), `$$WORK`},
		{regexp.MustCompile(regexp.QuoteMeta(ts.Getenv("BLOCK"))), `127.0.0.`},
	}
	for _, r := range [][2]string{
		{`(?m)^iwx-cluster-setup: warning: clock-sync: .*\n`, ``}, // the machine's own clock
		{`(?m)^in progress: .*\n`, ``},                            // on a slow machine
		{`\biwx1-[0-9a-z]{100,}`, `iwx1-TOKEN`},
		{`AGE-SECRET-KEY-1[0-9A-Z]+`, `AGE-SECRET-KEY-1RECOVERY`},
		{`\bage1[0-9a-z]{50,}`, `age1RECIPIENT`},
		{`\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)`, `TIME`},
		{`\b\d{4}-\d\d-\d\d \d\d:\d\d:\d\d`, `TIME`},
		{`\b[0-9a-f]{64}\b`, `SHA256`},
		{`\b[0-9a-f]{32}\b`, `MACHINE-ID`},
		{`\b[0-9a-z]{26}\b`, `ID26`},
		{`\b[0-9a-f]{16}\b`, `ID16`},
		{`(profile[ _](?:desired|reached)"?[: ]"? *)[0-9a-f]{12}\b`, `${1}PROFILE`},
		{`\bprocess \d+`, `process PID`},
		{`\bpid \d+`, `pid PID`},
		{`\b\d+[smhd] ago`, `AGO`},
		{`(: [a-z ]+ for )\d+[smhd]\b`, `${1}AGE`}, // of a condition
	} {
		list = append(list, replacement{regexp.MustCompile(r[0]), r[1]})
	}
	return list
}

// normalise rewrites the last output for a comparison.
func normalise(ts *testscript.TestScript, neg bool, args []string) {
	if neg {
		ts.Fatalf("usage: norm [RE=TEXT...]")
	}
	list := replacements(ts)
	for _, arg := range args {
		pattern, text, found := strings.Cut(arg, "=")
		re, err := regexp.Compile("(?m)" + pattern)
		if !found || err != nil {
			ts.Fatalf("norm: %q is not RE=TEXT: %v", arg, err)
		}
		list = append(list, replacement{re, text})
	}
	out, errs := ts.ReadFile("stdout"), ts.ReadFile("stderr")
	for _, r := range list {
		out, errs = r.replace(out), r.replace(errs)
	}
	fmt.Fprint(ts.Stdout(), out)
	fmt.Fprint(ts.Stderr(), errs)
}

// replace makes the replacement wherever it is to be. In a column, before two spaces
// or more, a shorter text is filled up to the length of what it stands for: "9s" and
// "12s" come to the same.
func (r replacement) replace(s string) string {
	var b strings.Builder
	end := 0
	for _, at := range r.pattern.FindAllStringSubmatchIndex(s, -1) {
		text := r.pattern.ExpandString(nil, r.text, s, at)
		b.WriteString(s[end:at[0]])
		b.Write(text)
		end = at[1]
		if short := end - at[0] - len(text); short > 0 && s[end-1] != '\n' && strings.HasPrefix(s[end:], "  ") {
			b.WriteString(strings.Repeat(" ", short))
		}
	}
	b.WriteString(s[end:])
	return b.String()
}
