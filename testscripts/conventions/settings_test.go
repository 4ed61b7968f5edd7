package conventions_test

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"iwx/lib/sys/conf"
)

const (
	settingsPage    = "../../man/iwx.toml.5"
	settingsCommand = "go test ./testscripts/conventions -run SettingsPage -update"
	settingsStart   = `.\" The rest of this section is generated from lib/sys/conf/conf.go by:` + "\n" +
		`.\" ` + settingsCommand + "\n"
)

// TestSettingsPage generates the keys in iwx.toml(5) from their definitions, and fails if the page differs.
func TestSettingsPage(t *testing.T) {
	page, err := os.ReadFile(settingsPage)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, hasStart := strings.Cut(string(page), settingsStart)
	_, after, hasEnd := strings.Cut(rest, "\n.Sh ")
	if !hasStart || !hasEnd {
		t.Fatalf("%s needs these lines, and a later section:\n%s", settingsPage, settingsStart)
	}
	want := before + settingsStart + settingsInMdoc(conf.Keys()) + ".Sh " + after
	if *update {
		if err := os.WriteFile(settingsPage, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if string(page) != want {
		t.Errorf("%s is out of date; run: %s", settingsPage, settingsCommand)
	}
}

// settingsInMdoc returns a subsection for each table, with a list of its keys.
func settingsInMdoc(keys []conf.Key) string {
	var b strings.Builder
	for i, key := range keys {
		if i == 0 || keys[i-1].Table != key.Table {
			fmt.Fprintf(&b, ".Ss %s\n%s.Bl -tag -width Ds\n", key.Table, proseInMdoc(key.TableDoc, keys))
		}
		fmt.Fprintf(&b, ".It Cm %s No = %s", key.Name, strings.ReplaceAll(key.Default, `"`, `\(dq`))
		if key.Range != "" {
			fmt.Fprintf(&b, " Pq %s", key.Range)
		}
		fmt.Fprintf(&b, "\n%s", proseInMdoc(key.Description(), keys))
		if i == len(keys)-1 || keys[i+1].Table != key.Table {
			b.WriteString(".El\n")
		}
	}
	return b.String()
}

// proseInMdoc starts each sentence on a new line, as mdoc(7) requires, and marks up references to pages and keys.
func proseInMdoc(text string, keys []conf.Key) string {
	var b strings.Builder
	var line []string
	endLine := func() {
		if len(line) == 0 {
			return
		}
		if strings.ContainsAny(line[0][:1], ".'") { // The line would be taken for a macro.
			b.WriteString(`\&`)
		}
		b.WriteString(strings.ReplaceAll(strings.Join(line, " "), `\`, `\e`) + "\n")
		line = nil
	}
	for word := range strings.FieldsSeq(text) {
		if macro := macroFor(word, keys); macro != "" {
			endLine()
			b.WriteString(macro + "\n")
			continue
		}
		line = append(line, word)
		if strings.HasSuffix(word, ".") {
			endLine()
		}
	}
	endLine()
	return b.String()
}

var pageReference = regexp.MustCompile(`^([a-z][a-z.-]*)\((\d)\)$`)

// macroFor returns the line for a word that names a page or a key, with its punctuation. Other words give "".
func macroFor(word string, keys []conf.Key) string {
	name := strings.TrimRight(word, ".,;:")
	punctuation := word[len(name):]
	if match := pageReference.FindStringSubmatch(name); match != nil {
		return strings.TrimSpace(fmt.Sprintf(".Xr %s %s %s", match[1], match[2], punctuation))
	}
	if slices.ContainsFunc(keys, func(key conf.Key) bool { return key.Name == name }) {
		return strings.TrimSpace(fmt.Sprintf(".Cm %s %s", name, punctuation))
	}
	return ""
}
