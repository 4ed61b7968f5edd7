package tool_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"iwx/testscripts/conventions/manual"
)

// pagesByName returns the text of each page under every name that man(1) finds it by, such as "iwx-api.8".
func pagesByName(t *testing.T) map[string]string {
	t.Helper()
	files, err := os.ReadDir(pagesDir)
	if err != nil {
		t.Fatal(err)
	}
	pages := map[string]string{}
	for _, f := range files {
		text := page(t, f.Name())
		for _, name := range manual.Names(text) {
			name += filepath.Ext(f.Name())
			if pages[name] != "" {
				t.Errorf("two pages have the name %s", name)
			}
			pages[name] = text
		}
		if pages[f.Name()] != text {
			t.Errorf("%s lacks its own name in the section NAME", f.Name())
		}
	}
	return pages
}

// TestPagesReferences checks that each reference to a page of the suite, or to a section of one, has a target.
// It reads the manual, the code with its hints and templates, and the files of the packages.
func TestPagesReferences(t *testing.T) {
	pages := pagesByName(t)
	macro := regexp.MustCompile(`\s\.(?:It |Pq )?Xr (\S+) (\d)`)
	reference := regexp.MustCompile(`(?:\b([A-Z]{3}[A-Z -]*) in )?\b(iwx[a-z.-]*)\((\d)\)`)
	found := 0
	check := func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.HasSuffix(path, "_test.go") {
			return err
		}
		text := macro.ReplaceAllString(string(file(t, path)), " $1($2)")
		for line := range strings.Lines(text) {
			if !strings.Contains(line, "iwx") { // This is much faster than the pattern.
				continue
			}
			for _, m := range reference.FindAllStringSubmatch(line, -1) {
				found++
				section, target := m[1], pages[m[2]+"."+m[3]]
				if target == "" || !hasSection(target, section) {
					t.Errorf("%s refers to %s, which is not there", path, m[0])
				}
			}
		}
		return nil
	}
	for _, dir := range []string{pagesDir, "..", "../../cmd", "../../packaging", "../../README.md", "../../CONTRIBUTING.md"} {
		if err := filepath.WalkDir(dir, check); err != nil {
			t.Fatal(err)
		}
	}
	if found < 500 {
		t.Errorf("found only %d references", found)
	}
}

// hasSection reports whether a section's title ends with these words, which may be none.
func hasSection(page, words string) bool {
	for line := range strings.Lines(page) {
		isTitle := strings.HasPrefix(line, ".Sh ") || strings.HasPrefix(line, ".Ss ")
		if isTitle && strings.HasSuffix(line, words+"\n") {
			return true
		}
	}
	return false
}
