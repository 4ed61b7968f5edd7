package cpanel

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/site"
	"iwx/lib/sys/input"
)

func (t *translator) readDatabases() {
	for _, e := range t.list("mysql") {
		file := "mysql/" + e.Name()
		name, isDump := strings.CutSuffix(strings.TrimSuffix(e.Name(), ".gz"), ".sql")
		dump := path.Join(archive.DatabasesDir, name+".sql")
		switch created, isCreate := strings.CutSuffix(file, ".create"); {
		case isCreate && (t.exists(created+".sql") || t.exists(created+".sql.gz") || t.exists(path.Join(archive.DatabasesDir, path.Base(created)+".sql"))):
		case !isDump || !e.Type().IsRegular():
			t.skip("%.300q is not a database dump, or its dump is missing", file)
		case name == "roundcube" || name == "horde":
			t.skip("%s has the address books and settings of cPanel's webmail, which are not carried over", file)
		case t.exists(dump):
			t.reject("%.300q: the database has two dumps", file)
		case !isUsable(name):
			kept := e.Name()
			for t.exists(path.Join(home, kept)) {
				kept = "_" + kept
			}
			t.rename(file, path.Join(home, kept))
			t.skip("database %.100q is left out: %s; its dump is %.200q in the home, for iwx-database add and load under another name", name, nameRule, kept)
		default:
			t.rename(file, dump)
			if strings.HasSuffix(file, ".gz") {
				if _, err := t.inflate(t.root, dump, archive.MaxBytes); err != nil {
					t.reject("%.300q: %w", file, err)
				}
			}
			t.account.Databases = append(t.account.Databases, site.Database{Name: name, Collation: collationIn(string(t.read("mysql/" + name + ".create")))})
		}
	}
	t.readGrants()
}

const nameRule = "a name may only have up to 64 letters, digits, _ and -, with each _ counting as two"

// isUsable reports whether the name of a database or its user follows nameRule.
func isUsable(name string) bool {
	return archive.IsDatabaseName(name) && (len(name) <= site.ShortDatabaseName || site.CheckDatabaseName(name) == nil)
}

var (
	collate = input.Pattern(`(?i)\bCOLLATE[ =]+(\w{1,64})`)
	charset = input.Pattern(`(?i)\bCHARACTER SET[ =]+(\w{1,20})`)
)

// collationIn returns the collation of a CREATE DATABASE statement, or "".
func collationIn(statement string) string {
	statement = strings.ToLower(statement)
	if m := collate().FindStringSubmatch(statement); m != nil {
		return m[1]
	}
	m := charset().FindStringSubmatch(statement)
	if m == nil || m[1] == "binary" {
		return ""
	}
	language := map[string]string{
		"latin1": "swedish", "latin5": "turkish", "tis620": "thai", "euckr": "korean", "big5": "chinese", "gbk": "chinese", "gb2312": "chinese",
		"sjis": "japanese", "ujis": "japanese", "cp932": "japanese", "eucjpms": "japanese",
	}
	return m[1] + "_" + cmp.Or(language[m[1]], "general") + "_ci"
}

// A login is a database user at one host.
type login struct {
	hash   string
	grants map[string][]string // privileges by database
}

const quotedLogin = "['`\"]([^'`\"]*)['`\"]@['`\"]([^'`\"]*)['`\"](.*)"

var (
	grantStatement = input.Pattern(`(?i)^GRANT (.+?) ON (.+?) TO ` + quotedLogin)
	userStatement  = input.Pattern(`(?i)^(?:CREATE|ALTER) USER (?:IF NOT EXISTS )?` + quotedLogin)
	nativeHash     = input.Pattern(`\*[0-9A-Fa-f]{40}`)
)

func (t *translator) readGrants() {
	users := map[string]map[string]*login{} // by name and host
	at := func(user, host string) *login {
		if users[user] == nil {
			users[user] = map[string]*login{}
		}
		if users[user][host] == nil {
			users[user][host] = &login{grants: map[string][]string{}}
		}
		return users[user][host]
	}
	matches := map[string][]string{} // the databases of each pattern
	reported := map[string]bool{}    // cPanel repeats each grant for every host
	for _, line := range t.lines("mysql.sql") {
		if m := userStatement().FindStringSubmatch(line); m != nil {
			l := at(m[1], m[2])
			l.hash = cmp.Or(nativeHash().FindString(m[3]), l.hash)
			continue
		}
		m := grantStatement().FindStringSubmatch(line)
		if m == nil {
			if !strings.HasPrefix(line, "--") && !strings.HasPrefix(strings.ToUpper(line), "FLUSH ") {
				t.skip("mysql.sql has a statement that is not a grant: %.20q", line) // the rest may be a hash
			}
			continue
		}
		privileges, object, l := privilegesIn(m[1]), m[2], at(m[3], m[4])
		l.hash = cmp.Or(nativeHash().FindString(m[5]), l.hash)
		if _, known := matches[object]; !known {
			matches[object] = t.databasesLike(object)
		}
		for _, name := range matches[object] {
			l.grants[name] = slices.Compact(slices.Sorted(slices.Values(append(l.grants[name], privileges...))))
		}
		ownPattern := object == "`"+t.account.User+`\_%`+"`.*"
		if key := m[3] + " " + object; len(matches[object]) == 0 && !strings.EqualFold(m[1], "USAGE") && !ownPattern && !reported[key] {
			reported[key] = true
			t.skip("database user %.100q loses its grant on %.200s, which is not a whole database of this account", m[3], object)
		}
		const most = 10_000
		if len(matches) > most || len(users) > most || t.ctx.Err() != nil {
			t.refuse("mysql.sql has more than %d users or databases", most)
			return
		}
	}

	var hashes map[string]map[string]struct {
		Hash string `json:"pass_hash"`
	}
	if data := t.read("mysql.sql-auth.json"); len(data) > 0 && json.Unmarshal(data, &hashes) != nil {
		t.skip("mysql.sql-auth.json is damaged, so database passwords may be missing")
	}
	for user, hosts := range hashes {
		for host, auth := range hosts {
			decoded, _ := hex.DecodeString(auth.Hash)
			l := at(user, host)
			l.hash = cmp.Or(nativeHash().FindString(auth.Hash+" "+string(decoded)), l.hash)
		}
	}

	remote := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(users)) {
		if !strings.HasPrefix(name, "cpses_") { // of a session in phpMyAdmin
			t.addDatabaseUser(name, users[name], remote)
		}
	}
	if len(remote) > 0 {
		t.skip("database users can only connect from this cluster, no longer from %s", strings.Join(slices.Sorted(maps.Keys(remote)), ", "))
	}
}

// addDatabaseUser merges the hosts of a user. The sites have connected as localhost, so that one decides.
func (t *translator) addDatabaseUser(name string, logins map[string]*login, remote map[string]bool) {
	u := site.DatabaseUser{Name: name, Grants: map[string]string{}}
	hosts := slices.Sorted(maps.Keys(logins))
	if logins["localhost"] != nil {
		hosts = slices.Insert(hosts, 0, "localhost")
	}
	for _, host := range hosts {
		u.Hash = cmp.Or(u.Hash, logins[host].hash)
		for database, privileges := range logins[host].grants {
			if slices.Contains(privileges, "ALL") {
				privileges = []string{"ALL"}
			}
			if u.Grants[database] == "" && len(privileges) > 0 {
				u.Grants[database] = strings.Join(privileges, ", ")
			}
		}
		if host != "localhost" && host != "127.0.0.1" && host != "::1" && !t.old.has(host) {
			remote[host] = true
		}
	}
	switch {
	case !isUsable(name):
		t.skip("database user %.100q is left out: %s", name, nameRule)
	case u.Hash == "":
		t.skip("database user %s is left out, because it has no mysql_native_password hash; create it again with the password from the site's configuration", name)
	case len(u.Grants) > 0 || name != t.account.User:
		t.account.DatabaseUsers = append(t.account.DatabaseUsers, u)
	}
}

// privilegesIn returns those privileges of a list that can apply to a database.
func privilegesIn(text string) (list []string) {
	for name := range strings.SplitSeq(strings.ToUpper(text), ",") {
		if name = strings.TrimSuffix(strings.TrimSpace(name), " PRIVILEGES"); name == "ALL" || site.IsPrivilege(name) {
			list = append(list, name)
		}
	}
	return list
}

// databasesLike returns the account's databases that the object of a grant matches, such as `ann\_%`.*
func (t *translator) databasesLike(object string) (list []string) {
	pattern, whole := strings.CutSuffix(object, ".*")
	if !whole || pattern == "*" || len(pattern) > 200 {
		return nil
	}
	// A doubled backslash is how mysql(1) prints an escaped underscore.
	wildcards := strings.NewReplacer(`\\\\_`, "_", `\\_`, "_", "_", ".", "%", ".*")
	like, err := regexp.Compile("^" + wildcards.Replace(regexp.QuoteMeta(strings.Trim(pattern, "`\""))) + "$")
	for _, d := range t.account.Databases {
		if err == nil && like.MatchString(d.Name) {
			list = append(list, d.Name)
		}
	}
	return list
}
