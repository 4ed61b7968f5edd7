package appurl

import (
	"regexp"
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

	tablePrefix = input.Pattern(`(?m)^\s*(?:\$table_prefix|DB_PREFIX)\s*=\s*['"]?(\w*)`)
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

// TablePrefix returns the prefix of the tables that a wp-config.php or .env sets, or "".
func TablePrefix(text []byte) string {
	match := tablePrefix().FindSubmatch(text)
	if match == nil {
		return ""
	}
	return string(match[1])
}

// IsSettingsFile reports whether a file has the settings of a common application.
func IsSettingsFile(name string) bool { return settingsFile().MatchString(name) }

// KeepURL gives the URLs of source in a text the scheme and host that own, the file that it replaces, has for target.
// The text stays as it is if own has no such URL, or leads to source on purpose.
func KeepURL(text, own []byte, source, target *site.Site) []byte {
	ofSource := regexp.MustCompile(`https?` + Pattern(source).String())
	ofTarget := regexp.MustCompile(`(https?` + Pattern(target).String() + `)`)
	match := ofTarget.FindSubmatch(own)
	if match == nil || ofSource.Match(own) {
		return text
	}
	url := strings.TrimSuffix(string(match[1]), string(match[2]))
	return ofSource.ReplaceAll(text, []byte(url+"${1}"))
}
