package appurl

import (
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/sys/input"
)

// This file keeps the address of an existing site whose files a clone replaces.

var (
	// wholeSetting matches a line that sets an address and does nothing else. Its groups are the name in PHP or in .env.
	wholeSetting = input.Pattern(`^\s*(?:(?:defined\('\w+'\) \|\| )?define\(\s*['"]|const\s+)(WP_HOME|WP_SITEURL|WP_CONTENT_URL)\b[^;]*://[^;]*;\s*(?://.*\s*)?$|` +
		`^(WP_HOME|WP_SITEURL|APP_URL)=.*://`)
)

// settingIn returns the name of the address that a line sets, or "".
func settingIn(line string) string {
	m := wholeSetting().FindStringSubmatch(line)
	if m == nil {
		return ""
	}
	return m[1] + m[2]
}

// Keep returns a result of SetInWordPress or SetInEnv with the address lines of own, the file that it replaces. source is
// the site that the text came from. With inDatabase, WordPress finds its address in its database, so it gets no
// definition that own lacks.
func Keep(text, own []byte, source *site.Site, inDatabase bool) []byte {
	ownLines, ofSource := map[string][]string{}, Pattern(source)
	for line := range strings.Lines(string(own)) {
		if name := settingIn(line); name != "" && !ofSource.MatchString(line) {
			ownLines[name] = append(ownLines[name], strings.TrimSuffix(line, "\n")+"\n")
		}
	}
	var lines []string
	isOwn := true // Every address line is one of own.
	for line := range strings.Lines(string(text)) {
		name := settingIn(line)
		switch {
		case len(ownLines[name]) > 0:
			line, ownLines[name] = ownLines[name][0], ownLines[name][1:]
		case inDatabase && (name == "WP_HOME" || name == "WP_SITEURL") && strings.HasPrefix(line, "define"):
			continue
		case name != "":
			isOwn = false
		}
		lines = append(lines, line)
	}
	if isOwn && !strings.Contains(string(own), addressMark) {
		lines = slices.DeleteFunc(lines, func(line string) bool { return strings.HasSuffix(line, " "+addressMark+"\n") })
	}
	return []byte(strings.Join(lines, ""))
}
