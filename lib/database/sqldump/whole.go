package sqldump

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"

	"iwx/lib/database"
	"iwx/lib/sys/fault"
)

// WriteAllTables writes the tables of a MariaDB as mariadb-dump --all-databases does, but with exact rows and without
// stored programs. names are the databases that the options ignore do not leave out. It returns the GTID position of the
// rows. It locks nothing, so tables without transactions can have later rows.
func WriteAllTables(ctx context.Context, s *database.Server, to io.Writer, names, ignore []string) (gtid string, err error) {
	r := &rowCopier{server: s, out: bufio.NewWriterSize(to, 1<<16)}
	err = converse(ctx, s, "mysql", func(d *dialogue) (err error) {
		if err := d.run(beginSnapshot); err != nil {
			return err
		}
		gtid, err = snapshotGTID(d)
		if err != nil {
			return err
		}
		r.definitions, err = allDefinitions(ctx, s, ignore)
		if err != nil {
			return err
		}
		tables, err := describeTables(ctx, s, names...)
		if err != nil {
			return err
		}
		return r.copyDatabases(d, tables)
	})
	return gtid, r.blame(err)
}

// snapshotGTID returns the GTID position of the dialogue's transaction.
func snapshotGTID(d *dialogue) (string, error) {
	log, offset, err := snapshotOffset(d)
	if err != nil {
		return "", err
	}
	gtid, err := d.value(fmt.Sprintf("SELECT BINLOG_GTID_POS(%s, %d)", database.QuoteText(log), offset))
	if err == nil && gtid == "NULL" {
		return "", fault.Errorf("MariaDB did not report its position in the binary log")
	}
	return gtid, err
}

// allDefinitions returns a dump of all databases without rows and stored programs.
func allDefinitions(ctx context.Context, s *database.Server, ignore []string) ([]byte, error) {
	options := []string{"--all-databases", "--no-data", "--skip-routines", "--skip-triggers", "--skip-events", "--no-create-db"}
	var definitions bytes.Buffer
	cmd := s.AsAdmin(ctx, database.DumpProgram, slices.Concat(Options(), ignore, options)...)
	cmd.Stdout = &definitions
	err := s.RunClient(ctx, cmd, nil)
	return withDumpMode(definitions.Bytes()), err
}

// copyDatabases writes the definitions of several databases with their rows. tables has the tables by database.
func (r *rowCopier) copyDatabases(d *dialogue, tables map[string][]*table) error {
	rest, err := r.copyTables(d, func(st *Statement) (*table, error) {
		if name, isUse := bytes.CutPrefix(st.Text, []byte("USE ")); isUse {
			r.name = UnquoteName(name)
			return nil, d.run(string(st.Text))
		}
		if !st.creates {
			return nil, nil
		}
		i := slices.IndexFunc(tables[r.name], func(t *table) bool { return t.name == st.table })
		if i < 0 {
			return nil, fault.New(fault.Busy, "table %s in database %s has changed while the copy was starting", st.table, r.name)
		}
		if t := tables[r.name][i]; t.hasRows() {
			return t, nil
		}
		return nil, nil
	})
	if err != nil {
		return err
	}
	_, _ = r.out.Write(rest) // Flush has the error.
	return r.out.Flush()
}
