package cpanel

import (
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/sys/input"
)

var (
	phpDirective = input.Pattern(`^\s*\w+\s+"?([\w.]+)"?\s+(?:"([^"\\\n]*)"|'([^"'\\\n]*)'|([^"'\\\s]+))\s*$`)
	bareValue    = input.Pattern(`^[\w-]+$|^E_\w+( *[&|^] *~?E_\w+)*$`)
	selected     = input.Pattern(`(?m)^php\s*=\s*(\d\.\d)\s*$`)
	localPort    = input.Pattern(`(?i)["'=\s]((?:localhost|127\.0\.0\.1):3306)\b|(?:mysqli?(?:_p?connect)?\s*\(\s*["']|mysql:host=)(127\.0\.0\.1)`)
)

// moveSetting remembers a php_value or php_flag line for the .user.ini in dir, and reports whether it can go there.
func (t *translator) moveSetting(dir, line string) bool {
	m := phpDirective().FindStringSubmatch(line)
	if m == nil {
		return false
	}
	value := m[2] + m[3] + m[4]
	if !bareValue().MatchString(value) {
		value = `"` + value + `"`
	}
	t.moved[dir] = append(t.moved[dir], [2]string{m[1], value})
	return true
}

// writeMovedSettings adds to each .user.ini the moved settings that it lacks. cPanel's editor writes to both files.
func (t *translator) writeMovedSettings() {
	for _, dir := range slices.Sorted(maps.Keys(t.moved)) {
		name, added := dir+"/.user.ini", ""
		old, _ := t.root.ReadFile(name) // adaptFiles has checked its size.
		for _, s := range t.moved[dir] {
			if !regexp.MustCompile(`(?m)^\s*` + regexp.QuoteMeta(s[0]) + `\s*=`).Match(old) {
				added += s[0] + " = " + s[1] + "\n"
			}
		}
		if added != "" && !t.isDir(name) {
			t.write(name, append(old, t.adaptUserINI(name, "\n; Moved from .htaccess by iwx-site import.\n"+added)...), 0o644)
		}
	}
}

// readSelector applies the version from CloudLinux's PHP Selector to the sites that name none themselves.
func (t *translator) readSelector() {
	data, _ := archive.ReadFile(t.root, home+"/.cl.selector/defaults.cfg", maxFile)
	m := selected().FindStringSubmatch(string(data))
	if m == nil {
		return
	}
	for i := range t.account.Sites {
		if s := &t.account.Sites[i]; s.PHP == "yes" {
			s.PHP = m[1]
		} else if s.PHP != m[1] {
			t.skip("%s has PHP %s in cPanel, but %s in the PHP Selector; if it ran that one: iwx-site edit %[1]s --php %[3]s", s.Domain, s.PHP, m[1])
		}
	}
}

// noteLocalPort reports a script that connects to the database over TCP, which a port after localhost also causes.
func (t *translator) noteLocalPort(in *os.Root, name string) {
	data, _ := archive.ReadFile(in, path.Base(name), 256<<10)
	if text := string(data); strings.Contains(text, ":3306") || strings.Contains(text, "127.0.0.1") {
		if m := localPort().FindStringSubmatch(text); m != nil {
			t.skip(wrongHost, shown(name), m[1]+m[2])
		}
	}
}

const wrongHost = "%.300q: the database host %.100s does not work here; change it to localhost"
