package replication

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"

	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
)

// This file is the manager's side of the replica's first copy. The standby loads each database in a session of its
// own, so the copy must say whose SQL each part is. That cannot be read from a dump with stored programs, whose text
// can imitate any other. So the dump has only the tables, and each program is sent as one opaque statement.

// label says how the standby runs the SQL of a part. The zero value is for the administrator's own statements.
type label struct {
	Database string `json:"database,omitempty"`
	Definer  string `json:"definer,omitempty"` // user@host, if the SQL creates views or stored programs
	Views    bool   `json:"views,omitempty"`
}

// part is a part of a first copy.
type part struct {
	wireError
	label
	Databases []database.Schema `json:"databases,omitempty"` // in the first part
	Readable  []string          `json:"readable,omitempty"`  // with Views: what the definer may read, as GRANT takes it
	SQL       []byte            `json:"sql,omitempty"`
	Password  string            `json:"password,omitempty"` // in the last part
	Size      int64             `json:"size,omitempty"`     // likewise, in bytes
	Done      bool              `json:"done,omitempty"`     // marks the last part
}

// sendCopy sends the standby all accounts and a consistent dump of all databases, with its position in the
// binary log.
func sendCopy(ctx context.Context, s *database.Server, out *json.Encoder) error {
	list, system, err := s.Schemas(ctx)
	if err != nil {
		return err
	}

	// Leave out the system databases, and broken views, at which the dump would stop.
	ignore := lists.Map(system, func(name string) string { return "--ignore-database=" + name })
	broken := map[string][]string{}
	for _, d := range list {
		if broken[d.Name], _, err = sqldump.FindUnreadable(ctx, s, d.Name, d.Views); err != nil {
			return err
		}
		ignore = append(ignore, sqldump.IgnoreTables(d.Name, broken[d.Name])...)
	}

	accounts, err := dumpAccounts(ctx, s)
	if err != nil {
		return err
	}
	if err := out.Encode(part{Databases: list, SQL: accounts}); err != nil {
		return err
	}

	// Programs are read first, close to the position of the dump, and created last, when their tables exist.
	programs, err := programParts(ctx, s, list, broken)
	if err != nil {
		return err
	}
	if err := sendTables(ctx, s, out, list, ignore); err != nil {
		return err
	}
	for _, p := range programs {
		if err := out.Encode(p); err != nil {
			return err
		}
	}
	return nil
}

// createReplicaUser replaces the replica's account with one that can connect from wherever the sites do. It is in
// no dump or log, so a replica cannot follow a server that was set up again.
func createReplicaUser(ctx context.Context, here *local.Server) (password string, err error) {
	s := database.AtSocket(here)
	sites, err := database.Open(ctx, here)
	statements, listErr := s.Query(ctx, "SELECT CONCAT('DROP USER ', QUOTE(User), '@', QUOTE(Host)) FROM mysql.user WHERE User = '"+database.ReplicaUser+"'")
	if err = cmp.Or(err, listErr); err != nil {
		return "", err
	}
	password = "Iwx-" + rand.Text()
	for _, from := range sites.From {
		user := database.AccountName(database.ReplicaUser, from)
		statements = append(statements, "CREATE USER "+user+" IDENTIFIED BY '"+password+"'", "GRANT REPLICATION SLAVE ON *.* TO "+user)
	}
	return password, s.ExecLocally(ctx, statements...)
}

// sendTables sends the tables of all databases, with placeholders for their views, and the position in the binary log.
func sendTables(ctx context.Context, s *database.Server, out *json.Encoder, list []database.Schema, ignore []string) error {
	t := &tableSender{out: out, pending: map[string]bool{}}
	t.buffer = bufio.NewWriterSize(t, 1<<16)
	var names []string
	for _, d := range list {
		t.pending[d.Name] = true
		names = append(names, d.Name)
	}
	dump, toDump := io.Pipe()
	var position string
	dumped := panics.Start(func() (err error) {
		defer toDump.Close()
		position, err = sqldump.WriteAllTables(ctx, s, toDump, names, ignore)
		return err
	})
	_, scanErr := sqldump.Scan(dump, t.send)
	dump.CloseWithError(scanErr)
	if err := <-dumped; err != nil {
		return err
	}
	if scanErr != nil {
		return scanErr
	}
	if err := t.buffer.Flush(); err != nil {
		return err
	}
	return out.Encode(part{SQL: fmt.Appendf(nil, "SET GLOBAL gtid_slave_pos = %s;\n", database.QuoteText(position))})
}

// tableSender labels the statements of a dump of all databases.
type tableSender struct {
	out      *json.Encoder
	buffer   *bufio.Writer   // writes to the tableSender
	pending  map[string]bool // by database: whether it is still to come
	header   []byte          // the settings that each session begins with
	database string
	done     bool // the dump has begun its second round, for the views
}

func (t *tableSender) send(st *sqldump.Statement) error {
	name, use := bytes.CutPrefix(st.Text, []byte("USE "))
	switch {
	case t.done:
	case use:
		pending, listed := t.pending[sqldump.UnquoteName(name)]
		if !listed {
			return fault.New(fault.Busy, "database %s was created while the first copy was starting", name)
		}
		if t.done = !pending; t.done {
			return nil
		}
		if err := t.buffer.Flush(); err != nil {
			return err
		}
		t.database = sqldump.UnquoteName(name)
		t.pending[t.database] = false
		return sqldump.WriteStatement(t.buffer, slices.Concat(t.header, st.Text), ";")
	case t.database != "":
		return sqldump.WriteStatement(t.buffer, st.Text, ";")
	case st.Role == sqldump.SettingRole:
		t.header = slices.Concat(t.header, st.Text, []byte(";\n"))
	}
	return nil
}

// Write implements io.Writer.
func (t *tableSender) Write(data []byte) (int, error) {
	for chunk := range slices.Chunk(data, 1<<20) {
		if err := t.out.Encode(part{label: label{Database: t.database}, SQL: chunk}); err != nil {
			return 0, err
		}
	}
	return len(data), nil
}

// programParts returns the parts that create all routines, triggers, events and views, except for the broken ones.
func programParts(ctx context.Context, s *database.Server, list []database.Schema, broken map[string][]string) (parts []part, err error) {
	programs, err := sqldump.ListPrograms(ctx, s, "")
	if err != nil {
		return nil, err
	}
	schemas := lists.ByKey(list, func(d database.Schema) string { return d.Name })
	programs = slices.DeleteFunc(programs, func(p sqldump.Program) bool {
		return schemas[p.Database].Collation == "" || p.Kind == database.ViewKind && slices.Contains(broken[p.Database], p.Name)
	})
	if err := sqldump.ReadDefinitions(ctx, s, programs); err != nil {
		return nil, err
	}
	readable, err := readableDatabases(ctx, s)
	if err != nil {
		return nil, err
	}
	for _, program := range programs {
		p := part{label: label{Database: program.Database, Definer: cmp.Or(program.Definer, "@"), Views: program.Kind == database.ViewKind}}
		p.SQL = program.Recreate(program.Database, schemas[program.Database].Collation)
		if p.Views {
			p.Readable = readable[p.Definer]
		}
		parts = append(parts, p)
	}
	return parts, nil
}

// readableDatabases returns the databases that each account may read, by user@host.
func readableDatabases(ctx context.Context, s *database.Server) (map[string][]string, error) {
	rows, err := s.Query(ctx, "SELECT CONCAT(User, '@', Host), '' FROM mysql.user WHERE Select_priv = _binary'Y'",
		"SELECT CONCAT(User, '@', Host), Db FROM mysql.db WHERE Select_priv = _binary'Y'")
	readable := map[string][]string{}
	for _, row := range rows {
		f, on := database.Columns(row), "*.*"
		if f[1] != "" {
			on = database.QuoteName(f[1]) + ".*"
		}
		readable[f[0]] = append(readable[f[0]], on)
	}
	return readable, err
}

// dumpAccounts returns the statements that create the accounts of the server. It leaves out local system
// accounts such as root@localhost, of which each machine has its own, and the replica's.
func dumpAccounts(ctx context.Context, s *database.Server) ([]byte, error) {
	var dump bytes.Buffer
	cmd := s.AsAdmin(ctx, database.DumpProgram, "--system=users", "--insert-ignore")
	cmd.Stdout = &dump
	err := s.RunClient(ctx, cmd, nil)
	machines := regexp.MustCompile("(?m)^.*[`'](root|mysql|mariadb\\.sys|debian-sys-maint)[`']@[`']localhost[`'].*\n|^.*[`']iwx\\.replica[`']@.*\n")
	return machines.ReplaceAll(dump.Bytes(), nil), err
}
