package database

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/site/localhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// AtSocket returns the MariaDB of this server. Root reaches it at its socket, and never at the quorum IP, which may
// have moved to another server.
func AtSocket(here *local.Server) *Server {
	s := &Server{Name: here.Identity.Name, Own: true, From: []string{"localhost"}, Patience: StallLimit}
	if here.Sandboxed() {
		s.Socket = filepath.Join(here.Root, "run/mysqld/mysqld.sock")
	}
	return s
}

// OwnClient returns the command by which root reaches this server's own MariaDB, even if that is a replica.
func OwnClient() string {
	if atomicfile.Exists(localhost.ServerOptions) {
		return ClientProgram + " --socket=" + localhost.ServerSocket
	}
	return ClientProgram
}

// ErrAbsent is in the error of a server on which no MariaDB runs.
var ErrAbsent = errors.New("MariaDB is not running")

// NotRunningError returns the error for a server on which no MariaDB runs.
func (s *Server) NotRunningError() error {
	return fault.Hint(fault.New(fault.Busy, "%w on %s", ErrAbsent, s.Name),
		"start it on that server: systemctl start mariadb; or install it (%s) with the settings in iwx-database(7)", host.FamilyOf("").Install(host.MariaDBServer))
}

// Unlogged keeps the statements of a session out of the binary log, and so from replicas.
const Unlogged = "SET NAMES utf8mb4, sql_log_bin = 0"

// ExecLocally runs statements without writing them to the binary log, so no replica repeats them.
func (s *Server) ExecLocally(ctx context.Context, statements ...string) error {
	_, err := s.Query(ctx, append([]string{Unlogged, shortLockWait}, statements...)...)
	return err
}

// Variables are the global variables of a MariaDB that matter for replication, by name.
type Variables map[string]string

// Settings returns the global variables that matter for replication. It fails if the server is not MariaDB.
func (s *Server) Settings(ctx context.Context) (Variables, error) {
	rows, err := s.Poll(ctx, `SHOW GLOBAL VARIABLES WHERE Variable_name IN ('version', 'server_id', 'port', 'bind_address', 'have_ssl',
		'read_only', 'log_bin', 'binlog_format', 'log_bin_trust_function_creators', 'slave_ddl_exec_mode', 'gtid_binlog_pos',
		'rpl_semi_sync_master_enabled', 'gtid_slave_pos', 'gtid_current_pos', 'log_slave_updates', 'event_scheduler', 'datadir', 'socket', 'pid_file',
		'log_bin_basename', 'relay_log_basename', 'innodb_page_size', 'innodb_data_file_path', 'innodb_data_home_dir',
		'innodb_log_group_home_dir', 'innodb_undo_directory', 'innodb_encrypt_tables', 'gtid_binlog_state')`)
	vars := Variables{}
	for _, row := range rows {
		name, value, _ := strings.Cut(row, "\t")
		vars[name] = value
	}
	if err == nil && IsMySQL(vars["version"]) {
		err = fault.Hint(fault.New(fault.Failed, "the database server on %s is not MariaDB, but %s", s.Name, vars["version"]), "the standby only has the hourly dumps; see iwx-database(7)")
	}
	return vars, err
}

// MissingOptions returns the lines that a server with these variables lacks in its option files to be the
// primary at port.
func (vars Variables) MissingOptions(port string) (lines []string) {
	if vars["port"] != port {
		lines = append(lines, "port = "+port)
	}
	if vars["log_bin"] != "ON" {
		lines = append(lines, "log_bin = binlog")
	}
	if vars["binlog_format"] != "ROW" { // else the replica runs the statements of customers, with all privileges
		lines = append(lines, "binlog_format = ROW")
	}
	if vars["log_bin_trust_function_creators"] != "ON" { // else the binary log keeps sites from making triggers and functions
		lines = append(lines, "log_bin_trust_function_creators = 1")
	}
	return lines
}

// Listens reports whether the server's bind_address covers an address.
func (vars Variables) Listens(address string) bool {
	return slices.ContainsFunc(strings.Split(vars["bind_address"], ","), func(bound string) bool {
		return slices.Contains([]string{"", "*", "0.0.0.0", "::", address}, bound)
	})
}

// OptionsError returns the error for lines that the server's option files lack, nil for none.
func (s *Server) OptionsError(lines []string) error {
	if len(lines) == 0 {
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "%s needs different settings: %s", s, strings.Join(lines, ", ")),
		"run iwx-cluster-setup enable database on the manager; or change them on that server as described in iwx-database(7), then: systemctl restart mariadb")
}

// ReplicaStatus returns the columns of SHOW SLAVE STATUS by name; none if the server is no replica. It adds the values of
// variables, such as @@version, which saves starting the client again.
func (s *Server) ReplicaStatus(ctx context.Context, variables ...string) (map[string]string, error) {
	statements := "SHOW SLAVE STATUS"
	if variables != nil {
		statements += "; SELECT " + strings.Join(variables, ", ")
	}
	lines, err := s.pollWithHeadings(ctx, statements)
	if err != nil {
		return nil, err
	}
	status := map[string]string{}
	if variables != nil && len(lines) == 2 { // An empty result has no heading.
		return status, nil
	}
	for result := 0; result+1 < len(lines); result += 2 {
		names, values := strings.Split(lines[result], "\t"), strings.Split(lines[result+1], "\t")
		for i := range min(len(names), len(values)) {
			status[names[i]] = values[i]
		}
	}
	return status, nil
}

// pollWithHeadings is Poll, but the rows of each statement follow a line with the names of their columns.
func (s *Server) pollWithHeadings(ctx context.Context, statements string) ([]string, error) {
	if results, answered := s.poll(ctx, statements); answered {
		var lines []string
		for _, result := range results {
			lines = append(lines, batchRow(result.Names))
			lines = append(lines, lists.Map(result.Rows, batchRow)...)
		}
		return lines, nil
	}
	ctx, cancel := fault.WithTimeout(ctx, AskLimit, s.String())
	defer cancel()
	findsSocket := s.poller(ctx) != nil
	if findsSocket {
		statements = "SELECT @@socket; " + statements
	}
	cmd := s.AsAdmin(ctx, ClientProgram, "--connect-timeout=10", "--batch", "--default-character-set=binary", "--column-names", "--execute="+statements)
	var out bytes.Buffer
	cmd.Stdout = &out
	if err := s.RunClient(ctx, cmd, nil); err != nil {
		return nil, err
	}
	lines := strings.Split(strings.TrimSuffix(out.String(), "\n"), "\n")
	if findsSocket && len(lines) >= 2 {
		s.learnSocket(ctx, Columns(lines[1])[0])
		return lines[2:], nil
	}
	return lines, nil
}

// Schema is a database of any owner.
type Schema struct {
	Name      string `json:"name"`
	Collation string `json:"collation"`

	Used  bool     `json:"-"` // it has tables, routines or events
	Views []string `json:"-"`
}

// IsSystem reports whether a database is the server's own, or a directory such as lost+found.
func IsSystem(name string) bool {
	return slices.Contains([]string{"mysql", "sys", "information_schema", "performance_schema"}, name) || strings.HasPrefix(name, "#mysql50#")
}

// Schemas lists the databases of the server, each with what it contains. The names of the system databases
// (see IsSystem) are returned separately.
func (s *Server) Schemas(ctx context.Context) (list []Schema, system []string, err error) {
	rows, err := s.QueryWithin(ctx, ExecLimit,
		"SELECT schema_name, 'database', default_collation_name FROM information_schema.schemata ORDER BY 1",
		"SELECT table_schema, table_type, table_name FROM information_schema.tables",
		"SELECT DISTINCT routine_schema, 'routine', '' FROM information_schema.routines",
		"SELECT DISTINCT event_schema, 'event', '' FROM information_schema.events")

	// The rows of kind "database" come first; each later row shows that its database is used.
	index := map[string]int{}
	for _, row := range rows {
		f := Columns(row)
		switch i, known := index[f[0]]; {
		case known:
			if list[i].Used = true; f[1] == ViewKind {
				list[i].Views = append(list[i].Views, f[2])
			}
		case f[1] != "database":
		case IsSystem(f[0]):
			system = append(system, f[0])
		default:
			index[f[0]] = len(list)
			list = append(list, Schema{Name: f[0], Collation: f[2]})
		}
	}
	return list, system, err
}

// Instance returns a text that identifies the server's data directory. It differs on another machine, and after the
// directory has been created again.
func (s *Server) Instance(ctx context.Context) (string, error) {
	rows, err := s.Query(ctx, `SELECT CONCAT_WS(' ', @@hostname, @@server_id, UNIX_TIMESTAMP(create_time))
		FROM information_schema.tables WHERE table_schema = 'mysql' AND table_name = 'db'`)
	return strings.Join(rows, ""), err
}

// AllowPurge lets MariaDB 11.4 and later expire binary logs while no replica is connected. By default they never do,
// and the disk of a manager without a standby fills up. A value that the administrator has chosen stays.
func (s *Server) AllowPurge(ctx context.Context) error {
	rows, err := s.Query(ctx, "SHOW GLOBAL VARIABLES WHERE Variable_name = 'slave_connections_needed_for_purge' AND Value <> '0'")
	if rows != nil {
		rows, err = s.Query(ctx, "SELECT 1 FROM information_schema.system_variables WHERE variable_name = 'SLAVE_CONNECTIONS_NEEDED_FOR_PURGE' AND global_value_origin IN ('COMPILE-TIME', 'AUTO')")
	}
	if rows != nil {
		_, err = s.Query(ctx, "SET GLOBAL slave_connections_needed_for_purge = 0")
	}
	return err
}

// ReplicaUser is the account with which the replica connects. No site can have that name.
const ReplicaUser = "iwx.replica"
