package migrate

import (
	"bytes"
	"maps"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// logins finds the original's database logins in the files of a clone, and replaces them with the clone's.
type logins struct {
	passwords map[string]string        // that iwx has generated, for each database of the original's user
	hashes    map[string]string        // of the passwords that the customer has chosen, by database user
	copies    map[string]site.Database // by the name of the original; those of other sites have none. A password may be unknown.
}

// span is a part of a text.
type span struct{ from, to int }

var (
	// values match the ways to write a password: quoted, after a key, in a URL or XML, as an option, or on its own line.
	values = []func() *regexp.Regexp{
		input.Pattern(`'((?:[^'\\\n]|\\.)*)'`), input.Pattern(`"((?:[^"\\\n]|\\.)*)"`), input.Pattern(`(?m)[=:][ \t]*(\S.*?)\s*$`),
		input.Pattern(`=([^;\s'"]+)`), input.Pattern(`:([^:@\s]+)@`), input.Pattern(`>(?:<!\[CDATA\[)?([^<\n]+?)(?:\]\]>)?</`),
		input.Pattern(`\s-p(\S+)`), input.Pattern(`(?m)^(\S+)\r?$`),
	}
	mysqlClient = input.Pattern(`mysql(i|:|_p?connect)`)
	escaped     = input.Pattern(`\\([\\'"$/])`)
	plainWord   = input.Pattern(`^(.{0,7}|[A-Za-z][a-z]*)$`)
)

// findPasswords returns the places of live passwords in a text, by database user.
func (l *logins) findPasswords(text []byte) map[string][]span {
	// A password or a user can be an ordinary word, which only counts in a file that may have a login.
	const small = 2 << 10
	likely := len(text) <= small || mysqlClient().Match(text)
	names := func(user string) bool {
		return slices.ContainsFunc(ownership.Mentions(text, user), func(m ownership.Mention) bool { return likely || m.Role != ownership.Unknown })
	}
	found := map[string][]span{}
	for user, password := range l.passwords {
		if plainWord().MatchString(password) && !names(user) {
			continue
		}
		for at := 0; bytes.Contains(text[at:], []byte(password)); {
			at += bytes.Index(text[at:], []byte(password)) + len(password)
			found[user] = append(found[user], span{at - len(password), at})
		}
	}

	// A password of which only the hash is known is found by hashing each value.
	named := lists.Set(lists.Filter(slices.Collect(maps.Keys(l.hashes)), names))
	if len(l.hashes) == 0 || len(named) == 0 && !likely {
		return found
	}
	for _, pattern := range values {
		for _, m := range pattern().FindAllSubmatchIndex(text, -1) {
			at, value := span{m[2], m[3]}, string(text[m[2]:m[3]])
			decoded, _ := url.PathUnescape(value)
			for _, password := range slices.Compact([]string{value, escaped().ReplaceAllString(value, "$1"), decoded}) {
				hash := site.HashDatabasePassword(password)
				for user := range l.hashes {
					matches := l.hashes[user] == hash || named[user] && site.MatchesDatabaseHash(l.hashes[user], password)
					if matches && (named[user] || len(named) == 0 && !plainWord().MatchString(value)) && !slices.Contains(found[user], at) {
						found[user] = append(found[user], at)
					}
				}
			}
		}
	}
	return found
}

// mask returns a text in which the live passwords are overwritten. They keep their length, which serialized data needs.
func (l *logins) mask(text []byte) []byte {
	masked := slices.Clone(text)
	for _, places := range l.findPasswords(text) {
		for _, at := range places {
			copy(masked[at.from:at.to], strings.Repeat("x", at.to-at.from))
		}
	}
	return masked
}

// named returns the live databases that a text names.
func (l *logins) named(text []byte) []string {
	return slices.DeleteFunc(slices.Collect(maps.Keys(l.passwords)), func(name string) bool { return !ownership.NamesDatabase(text, name) })
}

// replace returns a text with the clone's logins. That is only safe if each login is complete, with a user, its
// password and one database. Otherwise it returns the text as it is, and false.
func (l *logins) replace(text []byte) (_ []byte, clean bool) {
	named, edits := l.named(text), map[span]string{}
	for user, passwords := range l.findPasswords(text) {
		name := user
		if len(named) == 1 && l.hashes[user] != "" {
			name = named[0]
		}
		copied := l.copies[name]
		isWord := plainWord().Match(text[passwords[0].from:passwords[0].to]) // its other occurrences may mean something else
		if copied.Password == "" || !slices.Contains(named, name) || len(passwords) > 1 && isWord {
			return text, false
		}
		names := slices.Compact([]string{user, name})
		for _, old := range names {
			mentions := slices.DeleteFunc(ownership.Mentions(text, old), func(m ownership.Mention) bool {
				return m.Role == ownership.Unknown && !strings.Contains(old, "_")
			})
			if len(mentions)*len(names) < 2 { // one name has to appear as both user and database
				return text, false
			}
			for _, m := range mentions {
				edits[span{m.At, m.At + len(old)}] = copied.Name
			}
		}
		for _, at := range passwords {
			edits[at] = copied.Password
		}
	}
	if len(edits) == 0 {
		return text, len(named) == 0
	}
	var result []byte
	done := 0
	for _, at := range slices.SortedFunc(maps.Keys(edits), func(a, b span) int { return a.from - b.from }) {
		if at.from < done {
			return text, false
		}
		result, done = append(append(result, text[done:at.from]...), edits[at]...), at.to
	}
	if result = append(result, text[done:]...); len(l.named(result)) > 0 {
		return text, false
	}
	return result, true
}

// replaceIn is replace for a file with a name, which may say more about its format.
func (l *logins) replaceIn(name string, text []byte) (_ []byte, clean bool) {
	if path.Base(name) == appurl.WordPressFile {
		text = l.replaceInWordPress(text)
	}
	return l.replace(text)
}

// replaceInWordPress sets the login in a wp-config.php that names a copied database, whatever its user and password.
func (l *logins) replaceInWordPress(text []byte) []byte {
	if named := l.named(text); len(named) == 1 && l.copies[named[0]].Password != "" {
		d, result := l.copies[named[0]], text
		for name, value := range map[string]string{"DB_NAME": d.Name, "DB_USER": d.Name, "DB_PASSWORD": d.Password} {
			define := regexp.MustCompile(`(define\(\s*['"]` + name + `['"]\s*,\s*)(?:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")(\s*\))`)
			if !define.Match(text) {
				return text
			}
			result = define.ReplaceAll(result, []byte("${1}'"+value+"'${2}"))
		}
		return result
	}
	return text
}

var databaseSetting = input.Pattern(`(?m)^\s*(?:define\(\s*['"]DB_NAME['"]\s*,\s*['"]|DB_(?:NAME|DATABASE)=['"]?)([\w-]+)(?:['"]|\s*$)`)

// namesOther reports whether a wp-config.php or .env names a database that was not copied, such as on another server.
func (l *logins) namesOther(text []byte) bool {
	m := databaseSetting().FindSubmatch(text)
	return m != nil && !slices.ContainsFunc(slices.Collect(maps.Values(l.copies)), func(d site.Database) bool { return d.Name == string(m[1]) })
}
