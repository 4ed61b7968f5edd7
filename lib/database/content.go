package database

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Prefixes of the databases that a restore creates for itself. No site's database has a dot in its name, and no site
// may create another one, so customers cannot imitate these.
const (
	busyPrefix    = "iwx.busy." // empty; exists while the database with the rest of the name is half restored
	stagingPrefix = "iwx.load." // holds a dump until it is known to be good
)

// busyName returns the name of the database that marks another one as half restored.
func busyName(name string) string {
	if !plainName().MatchString(name) { // not a site's, and perhaps too long for a prefix
		name = fmt.Sprintf("%.16x", sha256.Sum256([]byte(name)))
	}
	return busyPrefix + name
}

// stem returns what the names of a database's copies begin with. It leaves room for their prefixes and suffixes.
func stem(name string) string {
	if len(name) <= site.ShortDatabaseName {
		return name
	}
	return fmt.Sprintf("%s$%.6x", strings.ReplaceAll(name[:20], "_", "-"), sha256.Sum256([]byte(name)))
}

var plainName = input.Pattern(`^[A-Za-z0-9_-]{1,55}$`)

func markBusy(name string) string {
	return "CREATE DATABASE IF NOT EXISTS " + quoteName(busyName(name))
}

// formerMark is the table with which earlier versions marked a database as half restored. A customer can have a
// table of that name too.
const formerMark = "iwx_incomplete"

// Content is a list of the databases and accounts on a server.
type Content struct {
	server     *Server
	collations map[string]string   // by database
	hasTables  map[string]bool     // by database
	marked     map[string]bool     // by database: it has the table formerMark
	accounts   map[string][]string // by user: the hosts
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
	const tables, few = "SELECT DISTINCT 'tables', table_schema, table_name = '" + formerMark + "' FROM information_schema.tables", 50
	statements := []string{"SELECT 'database', schema_name, default_collation_name FROM information_schema.schemata", "SELECT 'account', User, Host FROM mysql.user", dialectQueries}
	if len(names) == 0 || len(names) > few {
		statements, names = append(statements, tables), nil
	}
	for _, name := range names {
		statements = append(statements, tables+" WHERE table_schema = "+quoteText(name))
	}
	rows, err := s.query(ctx, statements...)
	c := &Content{server: s, collations: map[string]string{}, hasTables: map[string]bool{}, marked: map[string]bool{}, accounts: map[string][]string{}}
	for _, row := range rows {
		switch f := columns(row); f[0] {
		case "database":
			c.collations[f[1]] = f[2]
		case "tables":
			c.hasTables[f[1]], c.marked[f[1]] = true, c.marked[f[1]] || f[2] == "1"
		case "account":
			c.accounts[f[1]] = append(c.accounts[f[1]], f[2])
		case "version":
			s.version, s.mysql = f[1], isMySQL(f[1])
		case "partial_revokes":
			s.literalGrants = f[1] == "ON"
		case "native":
			s.lacksNative = f[1] == "0"
		}
	}
	return c, err
}

// Names returns the names of databases.
func Names(databases []*site.Database) []string {
	return lists.Map(databases, func(of *site.Database) string { return of.Name })
}

// Has reports whether a database has tables and is not half restored. One without tables may be new, or lost.
func (c *Content) Has(name string) bool { return c.hasTables[name] && !c.Incomplete(name) }

// Incomplete reports whether a restore of the database is running, or was killed after it began to change it.
func (c *Content) Incomplete(name string) bool { return c.Exists(busyName(name)) }

// Exists reports whether there is a database, with or without tables.
func (c *Content) Exists(name string) bool { return c.collations[name] != "" }

// CheckFree fails if a database or a user has the name. Its hint destroys nothing, since that may be anybody's.
func (c *Content) CheckFree(name string) error {
	what, show := "", ""
	switch {
	case c.Exists(name):
		what, show = "database", "SHOW TABLES FROM "+quoteName(name)
	case c.accounts[name] != nil:
		what, show = "user", "SHOW GRANTS FOR "+accountName(name, c.accounts[name][0])
	default:
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "%s already has a %s named %s", c.server, what, name),
		"choose another name, or for a new site another user with --user NAME; to inspect that %s: %s", what, c.server.ByHand(shell, "-e", show))
}

// Lost returns the databases that are missing in c, and that have a dump on the shared storage.
func Lost(root string, databases []*site.Database, c *Content) []*site.Database {
	return slices.DeleteFunc(slices.Clone(databases), func(of *site.Database) bool {
		_, err := os.Stat(filepath.Join("/", root, DumpOf(of)))
		return c.Has(of.Name) || errors.Is(err, fs.ErrNotExist)
	})
}

// Kinds of objects, as SQL names them. Routines have several more: PROCEDURE, FUNCTION, PACKAGE, PACKAGE BODY.
const (
	tableKind   = "TABLE" // or a sequence
	viewKind    = "VIEW"
	triggerKind = "TRIGGER"
)

// object is something in a database.
type object struct {
	kind, name string
	table      string // the table itself, or the one that a trigger belongs to
}

// objects lists everything in a database.
func (s *Server) objects(ctx context.Context, name string) (list []object, err error) {
	in := " = " + quoteText(name)
	rows, err := s.query(ctx,
		"SELECT 'TRIGGER', trigger_name, event_object_table FROM information_schema.triggers WHERE event_object_schema"+in,
		"SELECT 'EVENT', event_name, '' FROM information_schema.events WHERE event_schema"+in,
		"SELECT routine_type, routine_name, '' FROM information_schema.routines WHERE routine_schema"+in,
		"SELECT IF(table_type = 'VIEW', 'VIEW', 'TABLE'), table_name, IF(table_type = 'VIEW', '', table_name) FROM information_schema.tables WHERE table_schema"+in)
	for _, row := range rows {
		f := columns(row)
		list = append(list, object{f[0], f[1], f[2]})
	}
	return list, err
}

// namesOf returns the names of the objects of one kind.
func namesOf(list []object, kind string) (names []string) {
	for _, o := range list {
		if o.kind == kind {
			names = append(names, o.name)
		}
	}
	return names
}

// drop returns the statement that drops the object from the current database.
func (o object) drop() string {
	statement := "DROP " + o.kind + " IF EXISTS " + quoteName(o.name)
	if strings.HasPrefix(o.kind, "PACKAGE") {
		return "SET sql_mode = ORACLE; " + statement + "; SET sql_mode = DEFAULT"
	}
	return statement
}
