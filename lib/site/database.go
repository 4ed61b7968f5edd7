package site

import (
	"cmp"
	"crypto/rand"
	"crypto/sha1"
	"fmt"
	"maps"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Database is a database of an account. It has a login of the same name.
type Database struct {
	Name     string `json:"name"`
	Password string `json:"password,omitempty"` // of that login, unless a DatabaseUser has its name; "" if it is derived

	// Collation is the default for new tables, such as utf8mb4_general_ci; "" for that of the server.
	Collation string `json:"collation,omitempty"`

	// OwnDatabase, EachDatabase and AllDatabases set these. They are not stored.
	Site *Site `json:"-"` // a site of its account
	Own  bool  `json:"-"` // it belongs to Site, and is dropped with it
}

// BelongsTo reports whether the database is the site's own.
func (d *Database) BelongsTo(s *Site) bool { return d.Own && d.Site.Domain == s.Domain }

// IsMain reports whether the database belongs to the first site of its account. The dumps and login files of all
// others have the database's name in theirs.
func (d *Database) IsMain() bool { return d.Own && !d.Site.Additional }

// DatabaseUser is an account on the database server whose name and password the customer has chosen.
type DatabaseUser struct {
	Name string `json:"name"`
	Hash string `json:"hash"` // of mysql_native_password: * and 40 hex digits

	// SHA2 is the hash of caching_sha2_password as a hexadecimal literal, if the password was set on MySQL.
	SHA2 string `json:"sha2,omitempty"`

	// Grants has the privileges on each database, by its name: "ALL", or a list such as "SELECT, INSERT".
	Grants map[string]string `json:"grants,omitempty"`
}

// SameLogin reports whether two users have the same name and hashes.
func (u DatabaseUser) SameLogin(other DatabaseUser) bool {
	return u.Name == other.Name && u.Hash == other.Hash && u.SHA2 == other.SHA2
}

// WithHash returns the user with the hash that a server has for it, which may be of either kind, or "" if it is not
// known. If the password has changed, the hash of the other kind is dropped.
func (u DatabaseUser) WithHash(hash string) DatabaseUser {
	switch {
	case hash == "" || hash == u.Hash || hash == u.SHA2:
	case IsSHA2(hash):
		u.Hash, u.SHA2 = UnknownHash, hash
	default:
		u.Hash, u.SHA2 = hash, ""
	}
	return u
}

// Limits on the databases of a user.
const (
	MaxDatabases    = 500 // and as many DatabaseUsers
	maxDatabaseName = 64  // in a grant, where each _ is escaped

	// ShortDatabaseName is the longest name that leaves room for the 23 characters which a restore adds to it.
	ShortDatabaseName = 40
)

var (
	databaseName     = input.Pattern(`^[A-Za-z0-9_][A-Za-z0-9_-]*$`)
	reservedDatabase = input.Pattern(`(?i)^(mysql|mariadb|sys|root|public|debian-sys-maint|(information|performance)_schema|(test|iwx)([_-].*)?|.*_\d{8}_\d{6}(_part\d+)?)$`)
	nativeHash       = input.Pattern(`^\*[0-9A-F]{40}$`)
)

// CheckDatabaseName fails if a customer cannot have a database or a database user with this name.
func CheckDatabaseName(name string) error {
	switch {
	case !databaseName().MatchString(name) || len(name) > ShortDatabaseName && len(name)+strings.Count(name, "_") > maxDatabaseName:
		return fault.New(fault.Usage, "the name %.100q may only contain up to %d letters, digits, _ and -, with each _ counting as two", name, maxDatabaseName)
	case reservedDatabase().MatchString(name):
		return fault.New(fault.Usage, "the name %s is reserved on the database server", name)
	}
	return nil
}

// HashDatabasePassword returns the Hash of a DatabaseUser with this password.
func HashDatabasePassword(password string) string {
	first := sha1.Sum([]byte(password))
	return fmt.Sprintf("*%X", sha1.Sum(first[:]))
}

// AllPrivileges is the value in Grants for every privilege.
const AllPrivileges = "ALL"

// privileges are those that can be granted on one database, besides ALL.
const privileges = "ALTER,ALTER ROUTINE,CREATE,CREATE ROUTINE,CREATE TEMPORARY TABLES,CREATE VIEW,DELETE,DELETE HISTORY," +
	"DROP,EVENT,EXECUTE,INDEX,INSERT,LOCK TABLES,REFERENCES,SELECT,SHOW VIEW,TRIGGER,UPDATE"

// IsPrivilege reports whether name is a single privilege on a database, in upper case.
func IsPrivilege(name string) bool { return slices.Contains(strings.Split(privileges, ","), name) }

// CheckPrivileges fails unless list is a value for Grants.
func CheckPrivileges(list string) error {
	for privilege := range strings.SplitSeq(list, ",") {
		if privilege = strings.TrimSpace(privilege); privilege != AllPrivileges && privilege != "ALL PRIVILEGES" && !IsPrivilege(privilege) {
			return fault.Hint(fault.New(fault.Usage, "%.50q is not a privilege on a database", privilege), "use ALL, or a list such as SELECT,INSERT")
		}
	}
	return nil
}

// checkDatabases validates the databases and database users of a site's user, which end up in SQL and in PHP.
func (s *Site) checkDatabases() error {
	if n := max(len(s.Databases), len(s.DatabaseUsers)); n > MaxDatabases {
		return fault.New(fault.Usage, "too many databases or database users: %d; the limit is %d of each", n, MaxDatabases)
	}
	for _, d := range s.Databases {
		if err := cmp.Or(CheckDatabaseName(d.Name), checkDatabasePassword(d.Password)); err != nil {
			return fault.Errorf("database: %w", err)
		}
	}
	for _, u := range s.DatabaseUsers {
		err := CheckDatabaseName(u.Name)
		if err == nil && !nativeHash().MatchString(u.Hash) {
			err = fault.New(fault.Usage, "the password hash of %s is not * followed by 40 hex digits", u.Name)
		}
		if err == nil && u.SHA2 != "" && !IsSHA2(u.SHA2) {
			err = fault.New(fault.Usage, "the sha2 of %s is not a hash of caching_sha2_password", u.Name)
		}
		for _, list := range u.Grants {
			err = cmp.Or(err, CheckPrivileges(list))
		}
		if err != nil {
			return fault.Errorf("database user: %w", err)
		}
	}
	return checkDatabasePassword(s.DatabasePassword)
}

// IsDatabasePassword reports whether a Database can have this password. It needs no quoting anywhere.
func IsDatabasePassword(password string) bool {
	return databaseName().MatchString(password) && len(password) <= 100
}

func checkDatabasePassword(password string) error {
	if password != "" && !IsDatabasePassword(password) {
		return fault.New(fault.Usage, "a database's own password may only contain up to 100 letters, digits, _ and -")
	}
	return nil
}

// NewDatabase returns a database with a random password.
func NewDatabase(name string) Database {
	var secret [20]byte
	rand.Read(secret[:])
	return Database{Name: name, Password: GeneratedPassword(secret)}
}

// GeneratedPassword returns a database password in the form that iwx recognizes in applications' files, and replaces
// when it changes. Some servers require several kinds of characters.
func GeneratedPassword(secret [20]byte) string { return fmt.Sprintf("Iwx-%x", secret) }

// OwnDatabase returns the database that belongs to the site, or nil.
func (s *Site) OwnDatabase() *Database {
	if s.Database == "" {
		return nil
	}
	return &Database{Name: s.Database, Password: s.DatabasePassword, Site: s, Own: true}
}

// EachDatabase returns the site's own database, and those that belong to its account as a whole.
func (s *Site) EachDatabase() (list []*Database) {
	if own := s.OwnDatabase(); own != nil {
		list = append(list, own)
	}
	for _, d := range s.Databases {
		d.Site, d.Own = s, false
		list = append(list, &d)
	}
	return list
}

// AllDatabases is EachDatabase for several sites. A database that they share is listed once.
func AllDatabases(sites []*Site) (list []*Database) {
	seen := map[string]bool{}
	for _, s := range sites {
		for _, of := range s.EachDatabase() {
			if !seen[of.Name] {
				seen[of.Name], list = true, append(list, of)
			}
		}
	}
	return list
}

// DatabaseNames returns the names of the site's own database and of its user's Databases.
func (s *Site) DatabaseNames() []string {
	return lists.Map(s.EachDatabase(), func(of *Database) string { return of.Name })
}

// DatabaseUser returns the database user with this name, or nil.
func (a *Account) DatabaseUser(name string) *DatabaseUser {
	return lists.Find(a.DatabaseUsers, func(u DatabaseUser) bool { return u.Name == name })
}

// KeepGrants removes the privileges of the DatabaseUsers on all but these databases.
func (a *Account) KeepGrants(databases []string) {
	a.DatabaseUsers = slices.Clone(a.DatabaseUsers)
	for i := range a.DatabaseUsers {
		u := &a.DatabaseUsers[i]
		u.Grants = maps.Clone(u.Grants)
		maps.DeleteFunc(u.Grants, func(name, _ string) bool { return !slices.Contains(databases, name) })
	}
}
