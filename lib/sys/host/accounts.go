package host

import (
	"bufio"
	"os"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/atomicfile"
)

// Entry holds the fields of a line of passwd(5), group(5) or shadow(5). The first is the
// name, and never empty.
type Entry []string

// parseEntry splits a line. ok is false for a line without an entry: an empty one, a
// comment, or a line that includes or excludes entries of NIS ("+", "-name", see
// nsswitch.conf(5), compat mode).
func parseEntry(line string) (e Entry, ok bool) {
	line = strings.TrimLeft(strings.TrimRight(line, "\n"), " \t") // as getpwent(3) does
	e = strings.Split(line, ":")
	return e, e[0] != "" && !strings.ContainsAny(e[0][:1], "#+-")
}

// ReadEntries returns the entries of a file such as passwd(5), in its order. Lines
// without an entry are skipped. A missing file has no entries.
func ReadEntries(path string) (list []Entry, err error) {
	text, err := atomicfile.ReadText(path)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(text) {
		if e, ok := parseEntry(line); ok {
			list = append(list, e)
		}
	}
	return list, nil
}

// LookUpID returns the id of a name in a file such as passwd(5). A file that cannot be read has no names.
func LookUpID(path, name string) (id uint32, found bool) {
	file, err := os.Open(path)
	if err != nil {
		return 0, false
	}
	defer file.Close()
	// System accounts come first, so the thousands of sites' users are rarely read.
	for lines := bufio.NewReader(file); err == nil; {
		var line string
		line, err = lines.ReadString('\n')
		if !strings.Contains(line, name+":") {
			continue
		}
		if e, ok := parseEntry(line); ok && e[0] == name {
			if id, found = e.ID(); found {
				break
			}
		}
	}
	return id, found
}

// ID returns the id of a user or group, the third field. ok is false if it is missing
// or not a number of 32 bits.
func (e Entry) ID() (id uint32, ok bool) { return e.number(2) }

func (e Entry) number(field int) (n uint32, ok bool) {
	if len(e) <= field {
		return 0, false
	}
	wide, err := strconv.ParseUint(e[field], 10, 32)
	return uint32(wide), err == nil
}

// Accounts holds the names and the ids that users and groups of a server have.
type Accounts struct {
	Names map[string]bool
	IDs   map[uint32]bool
}

// ReadAccounts returns the accounts in passwd(5) and group(5) of the server of
// the paths. A missing file has none; entries without an id are skipped.
func ReadAccounts(p Paths) (*Accounts, error) {
	a := &Accounts{Names: map[string]bool{}, IDs: map[uint32]bool{}}
	for _, path := range []string{p.Passwd, p.Group} {
		entries, err := ReadEntries(path)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if id, ok := e.ID(); ok {
				a.Names[e[0]], a.IDs[id] = true, true
			}
		}
	}
	return a, nil
}

// The uids of ordinary users: Debian Policy §9.2.2 and login.defs(5). Those
// below belong to the system, and those above to containers and "nobody".
const (
	FirstUID = 1000
	LastUID  = 64999
)

// User is a local account.
type User struct {
	Name string `json:"name"`
	UID  uint32 `json:"uid"`
	GID  uint32 `json:"gid"`
}

// readUsers returns the ordinary users in a passwd file, and the system accounts that may own files on the shared
// storage. A missing file has none.
func readUsers(path string) (ordinary, services []User, err error) {
	// Some of these get their IDs in the order of installation, adduser.conf(5). So do the accounts of Postfix,
	// Dovecot, rspamd and BIND, but those only own files on their own server.
	names := []string{"apache", "courier", "exim", "Debian-exim", "ftp", "mail", "mailman", "list", "nginx", "proftpd", "vmail", "www-data"}
	entries, err := ReadEntries(path)
	for _, e := range entries {
		u, ok := e.user()
		switch {
		case !ok:
		case u.UID >= FirstUID && u.UID <= LastUID:
			ordinary = append(ordinary, u)
		case slices.Contains(names, u.Name):
			services = append(services, u)
		}
	}
	return ordinary, services, err
}

// user returns the user of an entry of passwd(5), whose fourth field is the primary
// group. ok is false if an id is missing or not a number.
func (e Entry) user() (u User, ok bool) {
	uid, ok := e.ID()
	gid, ok2 := e.number(3)
	return User{Name: e[0], UID: uid, GID: gid}, ok && ok2
}
