package database

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Prefixes of the databases that a restore creates for itself. No site's database has a dot in its name, and no site
// may create another one, so customers cannot imitate these.
const (
	BusyPrefix    = "iwx.busy." // empty; exists while the database with the rest of the name is half restored
	StagingPrefix = "iwx.load." // holds a dump until it is known to be good
)

// BusyName returns the name of the database that marks another one as half restored.
func BusyName(name string) string { return BusyPrefix + PlainName(name) }

// PlainName returns the name of a database, or a hash of it if it is unfit for a file name or too long for a prefix.
func PlainName(name string) string {
	if plainName().MatchString(name) {
		return name
	}
	return fmt.Sprintf("%.16x", sha256.Sum256([]byte(name)))
}

// Stem returns what the names of a database's copies begin with. It leaves room for their prefixes and suffixes.
func Stem(name string) string {
	if len(name) <= site.ShortDatabaseName {
		return name
	}
	start := strings.ToValidUTF8(name[:20], "")
	return fmt.Sprintf("%s$%.6x", strings.ReplaceAll(start, "_", "-"), sha256.Sum256([]byte(name)))
}

var plainName = input.Pattern(`^[A-Za-z0-9_-]{1,55}$`)

func MarkBusy(name string) string {
	return "CREATE DATABASE IF NOT EXISTS " + QuoteName(BusyName(name))
}

// FormerMark is the table with which earlier versions marked a database as half restored. A customer can have a
// table of that name too.
const FormerMark = "iwx_incomplete"

// Content is a list of the databases and accounts on a server.
type Content struct {
	server     *Server
	Collations map[string]string   // by database
	HasTables  map[string]bool     // by database
	Marked     map[string]bool     // by database: it has the table FormerMark
	Accounts   map[string][]string // by user: the hosts
}

// Inspect is Open followed by Server.Read. The content is never nil, even after an error.
func Inspect(ctx context.Context, here *local.Server, names ...string) (*Server, *Content, error) {
	s, err := Open(ctx, here)
	if err != nil {
		return nil, &Content{}, err
	}
	c, err := s.Read(ctx, names...)
	return s, c, err
}

// Read lists the databases and accounts on the server, and learns its dialect. If names are given, Content.Has knows
// only these databases, and Read does not look at the tables of the others.
func (s *Server) Read(ctx context.Context, names ...string) (*Content, error) {
	// MariaDB answers from directory listings as long as a query names one database, or needs only table names. A join
	// of these tables takes quadratic time.
	const tables, few = "SELECT DISTINCT 'tables', table_schema, table_name = '" + FormerMark + "' FROM information_schema.tables", 50
	statements := []string{"SELECT 'database', schema_name, default_collation_name FROM information_schema.schemata", "SELECT 'account', User, Host FROM mysql.user", dialectQueries}
	if len(names) == 0 || len(names) > few {
		statements, names = append(statements, tables), nil
	}
	for _, name := range names {
		statements = append(statements, tables+" WHERE table_schema = "+QuoteText(name))
	}
	rows, err := s.Query(ctx, statements...)
	c := &Content{server: s, Collations: map[string]string{}, HasTables: map[string]bool{}, Marked: map[string]bool{}, Accounts: map[string][]string{}}
	for _, row := range rows {
		switch f := Columns(row); f[0] {
		case "database":
			c.Collations[f[1]] = f[2]
		case "tables":
			c.HasTables[f[1]], c.Marked[f[1]] = true, c.Marked[f[1]] || f[2] == "1"
		case "account":
			c.Accounts[f[1]] = append(c.Accounts[f[1]], f[2])
		case "version":
			s.Version, s.Mysql = f[1], IsMySQL(f[1])
		case "partial_revokes":
			s.literalGrants = f[1] == "ON"
		case "native":
			s.lacksNative = f[1] == "0"
		}
	}
	return c, err
}

// Comments returns the comments of the databases, by name. Call Read first: MySQL has none.
func (s *Server) Comments(ctx context.Context) (map[string]string, error) {
	if s.Mysql {
		return nil, nil
	}
	rows, err := s.Query(ctx, "SELECT schema_name, schema_comment FROM information_schema.schemata WHERE schema_comment <> ''")
	comments := map[string]string{}
	for _, row := range rows {
		fields := Columns(row)
		comments[fields[0]] = fields[1]
	}
	return comments, err
}

// Names returns the names of databases.
func Names(databases []*site.Database) []string {
	return lists.Map(databases, func(of *site.Database) string { return of.Name })
}

// Has reports whether a database has tables and is not half restored. One without tables may be new, or lost.
func (c *Content) Has(name string) bool { return c.HasTables[name] && !c.Incomplete(name) }

// Incomplete reports whether a restore of the database is running, or was killed after it began to change it.
func (c *Content) Incomplete(name string) bool { return c.Exists(BusyName(name)) }

// Exists reports whether there is a database, with or without tables.
func (c *Content) Exists(name string) bool { return c.Collations[name] != "" }

// CheckFree fails if a database or a user has the name. Its hint destroys nothing, since that may be anybody's.
func (c *Content) CheckFree(name string) error {
	what, show, adopt := "", "", ""
	switch {
	case c.Exists(name):
		what, show = "database", "SHOW TABLES FROM "+QuoteName(name)
		adopt = "\nif it was made for this customer: iwx-database adopt DOMAIN " + name
	case c.Accounts[name] != nil:
		what, show = "user", "SHOW GRANTS FOR "+AccountName(name, c.Accounts[name][0])
	default:
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "%s already has a %s named %s", c.server, what, name),
		"choose another name, or for a new site another user with --user NAME; to inspect that %s: %s%s", what, c.server.ByHand(ClientProgram, "-e", show), adopt)
}

// Kinds of objects, as SQL names them. Routines have several more: PROCEDURE, FUNCTION, PACKAGE, PACKAGE BODY.
const (
	TableKind   = "TABLE" // or a sequence
	ViewKind    = "VIEW"
	TriggerKind = "TRIGGER"
)

// Object is something in a database.
type Object struct {
	Kind, Name string
	Table      string // the table itself, or the one that a trigger belongs to
}

// Objects lists everything in a database.
func (s *Server) Objects(ctx context.Context, name string) (list []Object, err error) {
	in := " = " + QuoteText(name)
	rows, err := s.Query(ctx,
		"SELECT 'TRIGGER', trigger_name, event_object_table FROM information_schema.triggers WHERE event_object_schema"+in,
		"SELECT 'EVENT', event_name, '' FROM information_schema.events WHERE event_schema"+in,
		"SELECT routine_type, routine_name, '' FROM information_schema.routines WHERE routine_schema"+in,
		"SELECT IF(table_type = 'VIEW', 'VIEW', 'TABLE'), table_name, IF(table_type = 'VIEW', '', table_name) FROM information_schema.tables WHERE table_schema"+in)
	for _, row := range rows {
		f := Columns(row)
		list = append(list, Object{f[0], f[1], f[2]})
	}
	return list, err
}

// NamesOf returns the names of the objects of one kind.
func NamesOf(list []Object, kind string) (names []string) {
	for _, o := range list {
		if o.Kind == kind {
			names = append(names, o.Name)
		}
	}
	return names
}

// Drop returns the statement that drops the object from the current database.
func (o Object) Drop() string {
	statement := "DROP " + o.Kind + " IF EXISTS " + QuoteName(o.Name)
	if strings.HasPrefix(o.Kind, "PACKAGE") {
		return "SET sql_mode = ORACLE; " + statement + "; SET sql_mode = DEFAULT"
	}
	return statement
}

var copyName = input.Pattern(`^(.+?)(_before)?_\d{8}_\d{6}(_part\d+)?$`)

// OriginalOf returns the stem of the database beside which a restore has created the named one, or "".
func (c *Content) OriginalOf(name string) string {
	switch m := copyName().FindStringSubmatch(name); {
	case m == nil || c.Accounts[name] != nil:
		return ""
	case c.Accounts[m[1]+m[2]] != nil: // The name of a customer's database may end in _before.
		return m[1] + m[2]
	default:
		return m[1]
	}
}

// Lock keeps other processes from restoring or loading a database.
func (s *Server) Lock(name string) (unlock func(), err error) {
	if err := os.MkdirAll(s.Locks, 0o700); err != nil {
		return nil, err
	}
	file, err := flock.Open(filepath.Join(s.Locks, "restore-"+PlainName(name)+".lock"))
	if err != nil {
		return nil, err
	}
	if flock.TryLock(file) != nil {
		file.Close()
		return nil, fault.Hint(fault.New(fault.Busy, "another restore of database %s is running", name), "try again when it has finished")
	}
	return func() { file.Close() }, nil
}

func DropDatabase(name string) string { return "DROP DATABASE IF EXISTS " + QuoteName(name) }
