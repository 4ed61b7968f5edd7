package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// test names a test, or a whole package if Test is empty.
type test struct{ Package, Test string }

func (t test) String() string {
	return strings.TrimSpace(strings.TrimPrefix(t.Package, "iwx/") + " " + t.Test)
}

// pattern returns the argument of go test -run that selects just this test.
func (t test) pattern() string {
	return "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Test), "/", "$/^") + "$"
}

// contains reports whether another test is one of this package's tests, or one of this test's subtests.
func (t test) contains(other test) bool {
	return t != other && t.Package == other.Package && (t.Test == "" || strings.HasPrefix(other.Test, t.Test+"/"))
}

// event is a line of go test -json; see go doc test2json.
type event struct {
	test
	Action, Output          string
	ImportPath, FailedBuild string
	Elapsed                 float64
}

// result is a test that has ended.
type result struct {
	test
	output  string
	seconds float64
}

// report collects the results of one run of a tier.
type report struct {
	progress  io.Writer // gets a line per package
	quick     bool      // whether this is the quick tier, in which skips are expected
	skipsFail bool

	mu                      sync.Mutex
	passed, failed, skipped []result
}

// read adds the events of one go test command, and reports whether any of them was a failure.
func (r *report) read(events io.Reader) (failed bool, err error) {
	output := map[test][]string{}
	end := func(action string, t test, seconds float64) {
		r.add(action, result{t, strings.Join(output[t], ""), seconds})
		delete(output, t)
	}
	for decoder := json.NewDecoder(events); decoder.More(); {
		var e event
		if err := decoder.Decode(&e); err != nil {
			return failed, err
		}
		switch e.Action {
		case "output", "build-output":
			e.Package = cmp.Or(e.Package, e.ImportPath)
			if !strings.HasPrefix(e.Output, "=== ") {
				output[e.test] = append(output[e.test], e.Output)
			}
		case "fail":
			failed = true
			if e.FailedBuild != "" {
				output[e.test] = output[test{Package: e.FailedBuild}]
			}
			for t := range output { // After a timeout or a crash, the running tests get no verdict of their own.
				if e.Test == "" && e.contains(t) {
					end("fail", t, 0)
				}
			}
			fallthrough
		case "pass", "skip":
			end(e.Action, e.test, e.Elapsed)
		}
	}
	return failed, nil
}

// add records that a test or a package has ended with "pass", "fail" or "skip".
func (r *report) add(action string, t result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case action == "fail" || action == "skip" && r.skipsFail && t.Test != "":
		// A parent fails along with its subtest, and only adds its output to that failure.
		if i := slices.IndexFunc(r.failed, func(f result) bool { return t.contains(f.test) }); i >= 0 {
			r.failed[i].output += t.output
			return
		}
		fmt.Fprintf(r.progress, "FAIL  %s\n%s", t.test, whereScriptFailed(t.output))
		r.failed = append(r.failed, t)
	case t.Test == "":
		if action == "pass" {
			fmt.Fprintf(r.progress, "ok    %-36s %5.1f s\n", t.test, t.seconds)
		}
	case action == "skip":
		r.skipped = append(r.skipped, t)
	default:
		r.passed = append(r.passed, result{test: t.test, seconds: t.seconds})
	}
}

// summarize prints the output of the failed tests, then their names, then the counts.
func (r *report) summarize(w io.Writer) {
	for _, t := range r.failed {
		// The failing line comes first, because the output of a script is long and CI may show only its beginning.
		fmt.Fprintf(w, "\n=== %s\n", t.test)
		if where := whereScriptFailed(t.output); where != "" {
			fmt.Fprintf(w, "%s\n--- the whole output:\n", where)
		}
		fmt.Fprint(w, t.output)
	}
	fmt.Fprintln(w)
	slices.SortFunc(r.passed, func(a, b result) int { return cmp.Compare(b.seconds, a.seconds) })
	if !r.quick {
		for _, t := range r.passed[:min(10, len(r.passed))] {
			fmt.Fprintf(w, "%5.0f s  %s\n", t.seconds, t.test)
		}
		for _, t := range r.skipped {
			fmt.Fprintf(w, "SKIP  %s\n%s", t.test, t.output)
		}
	}
	for _, t := range r.failed {
		fmt.Fprintf(w, "FAIL  %s\n%s", t.test, whereScriptFailed(t.output))
	}
	fmt.Fprintf(w, "%d passed, %d failed, %d skipped\n", len(r.passed), len(r.failed), len(r.skipped))
	if r.quick {
		fmt.Fprintln(w, "make check-services (as root) adds the skipped tests: real servers, the latest release and long runs")
	}
}

// whereScriptFailed returns the line at which a script failed, with the few before it. For other tests, it is empty.
func whereScriptFailed(output string) string {
	lines := slices.Collect(strings.Lines(output))
	end := 1 + slices.IndexFunc(lines, func(line string) bool {
		return strings.HasPrefix(strings.TrimSpace(line), "FAIL: ")
	})
	return strings.Join(lines[max(0, end-12):end], "")
}
