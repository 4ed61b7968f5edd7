package account

import (
	"fmt"
	"path/filepath"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Database holds the entries of passwd(5), group(5) and shadow(5).
type Database struct {
	users, groups, shadows map[string][]string // fields by name; of two lines, the first counts
	owners                 map[string][]owner  // users and groups by id
}

type owner struct{ kind, name string } // "user" or "group"

// Database reads passwd(5), group(5) and shadow(5) below a.Root. A file that cannot be read counts as empty.
func (a Accounts) Database() *Database { return a.database(func(host.Entry) bool { return true }) }

// databaseOf is Database with only the entries that have the name or the id of a site's user.
func (a Accounts) databaseOf(specs []site.Spec) *Database {
	names, ids := map[string]bool{}, map[string]bool{}
	for i := range specs {
		names[specs[i].User], ids[fmt.Sprint(specs[i].UID)] = true, true
	}
	return a.database(func(e host.Entry) bool { return names[e[0]] || len(e) >= 3 && ids[e[2]] })
}

// database is Database with only the entries that want accepts.
func (a Accounts) database(want func(host.Entry) bool) *Database {
	db := &Database{owners: map[string][]owner{}}
	read := func(file, kind string) map[string][]string {
		byName := map[string][]string{}
		entries, _ := host.ReadEntries(filepath.Join(a.Root, "/etc", file))
		for _, fields := range entries {
			if !want(fields) {
				continue
			}
			if _, has := byName[fields[0]]; !has {
				byName[fields[0]] = fields
			}
			if kind != "" && len(fields) >= 3 {
				db.owners[fields[2]] = append(db.owners[fields[2]], owner{kind, fields[0]})
			}
		}
		return byName
	}
	db.users, db.groups, db.shadows = read("passwd", "user"), read("group", "group"), read("shadow", "")
	return db
}

// passwdEntry is the account with the name of a site's user: the fields of passwd(5), and the expiry
// in shadow(5).
type passwdEntry struct {
	found           bool
	uid, gid        string
	home, shell     string
	expires         string
	group, groupGID string // the group with the name of the user, "" for none
}

// Differences lists what Ensure would repair, a sentence each. It fails like Ensure if the name or
// the id belongs to somebody else.
func (db *Database) Differences(spec *site.Spec) (what []string, err error) {
	e, err := db.find(spec)
	switch {
	case err != nil:
		return nil, err
	case !e.found:
		return []string{fmt.Sprintf("user %s is missing", spec.User)}, nil
	case e.group == "":
		what = append(what, fmt.Sprintf("group %s is missing", spec.User))
	}
	for _, d := range e.differences(spec) {
		what = append(what, "user "+spec.User+" "+d.what)
	}
	return what, nil
}

// find returns the account of a site's user. It fails if the name or the id belongs to somebody
// else.
func (db *Database) find(spec *site.Spec) (passwdEntry, error) {
	e, id := db.read(spec.User), fmt.Sprint(spec.UID)
	switch other := db.otherWithID(spec.User, id); {
	case e.found && (e.uid != id || e.gid != id):
		return e, errForeign("user %s already exists with id %s:%s instead of %s", spec.User, e.uid, e.gid, id)
	case e.group != "" && e.groupGID != id:
		return e, errForeign("group %s already exists with id %s instead of %s", spec.User, e.groupGID, id)
	case other != "":
		return e, errForeign("id %s of user %s already belongs to %s", id, spec.User, other)
	}
	return e, nil
}

func errForeign(format string, args ...any) error {
	return fault.Hint(fault.New(fault.Failed, format, args...), "if possible, rename the conflicting account or change its ID")
}

// read returns the account with a name, and the group with that name, without checking their ids: find does
// that.
func (db *Database) read(user string) (e passwdEntry) {
	if f := db.users[user]; len(f) >= 7 {
		e = passwdEntry{found: true, uid: f[2], gid: f[3], home: f[5], shell: f[6]}
	}
	if f := db.shadows[user]; len(f) >= 8 {
		e.expires = f[7]
	}
	if f := db.groups[user]; len(f) >= 3 {
		e.group, e.groupGID = f[0], f[2]
	}
	return e
}

// Account is a user of the server.
type Account struct {
	Name, Home, Shell string
	UID               uint32
	Alone             bool // only its own group has its name and id
	Expires           bool
}

// ByID returns the user with an id, or nil.
func (db *Database) ByID(uid uint32) *Account {
	id := fmt.Sprint(uid)
	for _, o := range db.owners[id] {
		if e := db.read(o.name); o.kind == "user" && e.uid == id {
			return &Account{Name: o.name, UID: uid, Home: e.home, Shell: e.shell, Expires: e.expires != "",
				Alone: e.gid == id && e.groupGID == id && db.otherWithID(o.name, id) == ""}
		}
	}
	return nil
}

// otherWithID returns "user NAME" or "group NAME" if one with another name has the id, else "".
func (db *Database) otherWithID(name, id string) string {
	for _, o := range db.owners[id] {
		if o.name != name {
			return o.kind + " " + o.name
		}
	}
	return ""
}

// difference is a flag of usermod(8) that repairs an account, and why it is needed.
type difference struct{ flag, value, what string }

// differences compares the home, shell and expiry of an account with those that the site needs. It returns
// each difference with the flag of usermod(8) that repairs it.
func (e *passwdEntry) differences(spec *site.Spec) (list []difference) {
	if e.home != spec.Home {
		list = append(list, difference{"--home", spec.Home, fmt.Sprintf("has home %s instead of %s", e.home, spec.Home)})
	}
	if e.shell != spec.Shell {
		list = append(list, difference{"--shell", spec.Shell, fmt.Sprintf("has shell %s instead of %s", e.shell, spec.Shell)})
	}
	if want := expiry(spec); e.expires != want {
		what := "is not locked, although its site is suspended"
		if !spec.Locked() {
			what = fmt.Sprintf("expires on day %s in shadow(5), although its site is not suspended", e.expires)
		}
		list = append(list, difference{"--expiredate", want, what})
	}
	return list
}

// expiry returns the field of shadow(5). Day 1 locks an account: nobody can log in, not even with
// a key.
func expiry(spec *site.Spec) string {
	if spec.Locked() {
		return "1"
	}
	return ""
}
