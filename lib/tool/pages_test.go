package tool_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/cluster/prereq"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/testenv"
	"iwx/testscripts/harness"
)

const pagesDir = "../../man"

// page returns a manual page without the escapes of mdoc(7).
func page(t *testing.T, name string) string {
	t.Helper()
	return strings.NewReplacer(`\(dq`, `"`, `\-`, "-").Replace(string(file(t, filepath.Join(pagesDir, name))))
}

func file(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// TestPagesAreOfThisSuite reports pages without a program, programs without a page, and tools
// without completion.
func TestPagesAreOfThisSuite(t *testing.T) {
	pages := []string{"iwx-helpers.8"}
	for name := range harness.Tools() {
		pages = append(pages, name+".8")
		for _, script := range []string{"iwx.bash", "_iwx", "iwx.fish"} {
			if !regexp.MustCompile(name + `\b`).Match(file(t, filepath.Join("../../completions", script))) {
				t.Errorf("completions/%s is not for %s", script, name)
			}
		}
	}
	sameFiles(t, pagesDir+"/*.8", pages)
	programs, err := filepath.Glob("../../cmd/*")
	if err != nil || len(programs) == 0 {
		t.Fatalf("no programs: %v", err)
	}
	named := pagesByName(t)
	for _, program := range programs {
		if named[filepath.Base(program)+".8"] == "" {
			t.Errorf("%s has no manual page", filepath.Base(program))
		}
	}
}

func sameFiles(t *testing.T, pattern string, want []string) {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	if err != nil {
		t.Fatal(err)
	}
	var have []string
	for _, path := range paths {
		have = append(have, filepath.Base(path))
	}
	slices.Sort(want)
	if !slices.Equal(have, want) {
		t.Errorf("%s has\n  %s\nand should have\n  %s", pattern, strings.Join(have, " "), strings.Join(want, " "))
	}
}

// TestPagesLint checks the pages with mandoc(1).
func TestPagesLint(t *testing.T) {
	testenv.Need(t, "mandoc")
	pages, err := filepath.Glob(pagesDir + "/*")
	if err != nil || len(pages) == 0 {
		t.Fatalf("no pages: %v", err)
	}
	out, err := exec.Command("mandoc", append([]string{"-T", "lint", "-W", "warning"}, pages...)...).CombinedOutput()
	if err != nil || len(out) > 0 {
		t.Errorf("mandoc: %v\n%s", err, out)
	}
}

// items returns the text of each ".It Cm NAME" of a section of a page.
func items(text, section string) map[string]string {
	list := map[string]string{}
	in, name := section == "", ""
	for line := range strings.Lines(text) {
		if title, found := strings.CutPrefix(line, ".Sh "); found {
			in, name = section == "" || strings.TrimSpace(title) == section, ""
		}
		if title, found := strings.CutPrefix(line, ".It Cm "); found && in {
			name, _, _ = strings.Cut(strings.TrimSpace(title), " No = ")
		}
		if name != "" {
			list[name] += line
		}
	}
	return list
}

// TestOverviewPage compares iwx(7) with the states and exit codes of the suite.
func TestOverviewPage(t *testing.T) {
	text := page(t, "iwx.7")
	words := []string{
		cluster.StateCurrent, cluster.StateReplaying, cluster.StateHalted, cluster.StateUnknown, cluster.StatePaused,
		cluster.TroubleDiverged, cluster.TroubleRewound, cluster.TroubleResync, cluster.StateNeedsUpgrade,
		cluster.StateUnreachable, cluster.StateLeaving, cluster.StateFetching, cluster.StateWaiting,
	}
	sameWords(t, "iwx.7: state", items(text, "STATES OF A NODE"), words)
	var codes []string
	for _, code := range []fault.Code{fault.OK, fault.Failed, fault.Usage, fault.Unhealthy, fault.Busy, fault.Config, fault.TimedOut, fault.Internal} {
		codes = append(codes, strconv.Itoa(int(code)))
	}
	sameWords(t, "iwx.7: exit code", items(text, "EXIT STATUS"), codes)
}

// TestChecksOnPage compares the list of checks in iwx-cluster-setup(8) with the code.
func TestChecksOnPage(t *testing.T) {
	sameWords(t, "iwx-cluster-setup.8: check", items(page(t, "iwx-cluster-setup.8"), "CHECKS"), prereq.Names())
}

// TestFieldsOnPage compares the list of template fields in iwx-vhosts(7) with the code.
func TestFieldsOnPage(t *testing.T) {
	var fields []string
	for field := range reflect.TypeFor[vhost.Fields]().Fields() {
		fields = append(fields, "."+field.Name)
	}
	sameWords(t, "iwx-vhosts.7: field", items(page(t, "iwx-vhosts.7"), "TEMPLATES"), fields)
}

func sameWords(t *testing.T, what string, described map[string]string, want []string) {
	t.Helper()
	for _, word := range want {
		if described[word] == "" {
			t.Errorf("%s %q is not described", what, word)
		}
		delete(described, word)
	}
	for word := range described {
		t.Errorf("%s %q does not exist", what, word)
	}
}
