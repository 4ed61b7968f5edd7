package database

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// atSocket returns the MariaDB of this server. Root reaches it at its socket, and never at the quorum IP, which may
// have moved to another server.
func atSocket(here *local.Server) *Server {
	s := &Server{Name: here.Identity.Name, own: true}
	if here.HasRoot() {
		s.socket = filepath.Join(here.Root, "run/mysqld/mysqld.sock")
	}
	return s
}

// errAbsent is in the error of a server on which no MariaDB runs.
var errAbsent = errors.New("MariaDB does not run")

// notRunningError returns the error for a server on which no MariaDB runs.
func (s *Server) notRunningError() error {
	return fault.Hint(fault.New(fault.Busy, "%w on %s", errAbsent, s.Name),
		"there: systemctl start mariadb; if it is missing: %s, with the settings in iwx-wordpress(7)", host.FamilyOf("").Install(host.MariaDBServer))
}

// unlogged keeps the statements of a session out of the binary log, and so from replicas.
const unlogged = "SET NAMES utf8mb4, sql_log_bin = 0"

// execLocally runs statements that are for this server alone.
func (s *Server) execLocally(ctx context.Context, statements ...string) error {
	_, err := s.query(ctx, append([]string{unlogged, "SET lock_wait_timeout = 20"}, statements...)...)
	return err
}

// variables are the global variables of a MariaDB that matter for replication, by name.
type variables map[string]string

func (s *Server) settings(ctx context.Context) (variables, error) {
	rows, err := s.query(ctx, `SHOW GLOBAL VARIABLES WHERE Variable_name IN ('version', 'server_id', 'port', 'bind_address', 'have_ssl',
		'read_only', 'log_bin', 'binlog_format', 'log_bin_trust_function_creators', 'slave_ddl_exec_mode', 'gtid_binlog_pos')`)
	is := variables{}
	for _, row := range rows {
		name, value, _ := strings.Cut(row, "\t")
		is[name] = value
	}
	if err == nil && !strings.Contains(is["version"], "MariaDB") {
		err = fault.Hint(fault.New(fault.Failed, "the database server on %s is not MariaDB, but %s", s.Name, is["version"]), "only the hourly dumps come along, see iwx-site(8)")
	}
	return is, err
}

// missingOptions returns the lines that an option file needs for a server to be the primary at a port.
func (is variables) missingOptions(port string) (lines []string) {
	if is["port"] != port {
		lines = append(lines, "port = "+port)
	}
	if is["log_bin"] != "ON" {
		lines = append(lines, "log_bin = binlog")
	}
	if is["binlog_format"] != "ROW" { // else the replica runs the statements of customers, with all privileges
		lines = append(lines, "binlog_format = ROW")
	}
	if is["log_bin_trust_function_creators"] != "ON" { // else the binary log keeps sites from making triggers and functions
		lines = append(lines, "log_bin_trust_function_creators = 1")
	}
	return lines
}

// listens reports whether a server answers at an address, once the machine has that.
func (is variables) listens(address string) bool {
	return slices.ContainsFunc(strings.Split(is["bind_address"], ","), func(bound string) bool {
		return slices.Contains([]string{"", "*", "0.0.0.0", "::", address}, bound)
	})
}

// optionsError returns the error for lines that the server's option files lack, nil for none.
func (s *Server) optionsError(lines []string) error {
	if len(lines) == 0 {
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "%s needs other settings: %s", s, strings.Join(lines, ", ")),
		"set them there as iwx-wordpress(7) shows, then: systemctl restart mariadb")
}

// replicaStatus returns the columns of SHOW SLAVE STATUS by name; none if the server is no replica.
func (s *Server) replicaStatus(ctx context.Context) (map[string]string, error) {
	ctx, cancel := fault.Within(ctx, askLimit, s.String())
	defer cancel()
	cmd := s.asAdmin(ctx, shell, "--connect-timeout=10", "--batch", "--column-names", "--execute=SHOW SLAVE STATUS")
	var out bytes.Buffer
	cmd.Stdout = &out
	if err := s.runClient(ctx, cmd, nil); err != nil {
		return nil, err
	}
	head, row, _ := strings.Cut(strings.TrimSuffix(out.String(), "\n"), "\n")
	names, values := strings.Split(head, "\t"), strings.Split(row, "\t")
	columns := map[string]string{}
	for i := 0; row != "" && i < min(len(names), len(values)); i++ {
		columns[names[i]] = values[i]
	}
	return columns, nil
}

// schema is a database of any owner.
type schema struct {
	Name      string `json:"name"`
	Collation string `json:"collation"`

	used       bool // it has tables, routines or events
	views      bool
	incomplete bool
}

// isSystem reports whether a database is the server's own, or a directory such as lost+found.
func isSystem(name string) bool {
	return slices.Contains([]string{"mysql", "sys", "information_schema", "performance_schema"}, name) || strings.HasPrefix(name, "#mysql50#")
}

// schemas returns the databases of the server, and apart from them the names of its own.
func (s *Server) schemas(ctx context.Context) (list []schema, system []string, err error) {
	rows, err := s.query(ctx, // in hexadecimal, since the client changes tabs and backslashes
		`SELECT HEX(schema_name), 'database', default_collation_name FROM information_schema.schemata ORDER BY 1`,
		`SELECT DISTINCT HEX(table_schema), table_type, table_name = '`+incomplete+`' FROM information_schema.tables`,
		`SELECT DISTINCT HEX(routine_schema), 'routine', 0 FROM information_schema.routines`,
		`SELECT DISTINCT HEX(event_schema), 'event', 0 FROM information_schema.events`)
	index := map[string]int{}
	for _, row := range rows {
		f := strings.Split(row, "\t")
		name, _ := hex.DecodeString(f[0])
		switch i, known := index[f[0]]; {
		case known:
			d := &list[i]
			d.used, d.views, d.incomplete = true, d.views || f[1] == "VIEW", d.incomplete || f[2] == "1"
		case f[1] != "database":
		case isSystem(string(name)):
			system = append(system, string(name))
		default:
			index[f[0]] = len(list)
			list = append(list, schema{Name: string(name), Collation: f[2]})
		}
	}
	return list, system, err
}

// quoteName returns a name for a statement.
func quoteName(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }
