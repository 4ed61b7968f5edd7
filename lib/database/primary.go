package database

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// The standby asks for the manager's MariaDB on a connection of the mirror. Messages are lines of JSON:
//
//	manager  a primaryInfo
//	standby  closes the connection; or a line, if it wants a first copy
//	manager  parts: the names of the databases, their dump, and last the password for replication or an error
//
// From then on, the standby's MariaDB connects to the manager's by itself.

// Share is the name under which the standby asks for that. No share has it: their names are paths.
const Share = "databases"

// replicaUser is the account with which the replica connects. No site can have that name.
const replicaUser = "iwx.replica"

// wireError is an error on the manager.
type wireError struct {
	Error string `json:"error,omitempty"`
	Hint  string `json:"hint,omitempty"`
}

func wireErrorOf(err error) wireError {
	if err == nil {
		return wireError{}
	}
	return wireError{fault.Message(err), fault.HintOf(err)}
}

func (p wireError) err() error {
	if p.Error == "" {
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "%s", p.Error), "%s", p.Hint)
}

// place says where the database server of the sites runs.
type place string

const (
	elsewhere    place = ""        // on another machine, or there is none
	atQuorum     place = "quorum"  // on the manager, at the address that moves with the role
	atOwnAddress place = "manager" // on the manager, at an address that stays there
)

// primaryInfo describes the manager's MariaDB.
type primaryInfo struct {
	wireError
	Place    place     `json:"place,omitempty"`
	Address  string    `json:"address,omitempty"`
	Port     string    `json:"port,omitempty"`
	Settings variables `json:"settings,omitempty"`
}

// part is a part of a first copy.
type part struct {
	wireError
	Databases []schema `json:"databases,omitempty"`
	SQL       []byte   `json:"sql,omitempty"`
	Password  string   `json:"password,omitempty"`
}

// locate returns where database.server runs, seen from the manager here, and its address.
func locate(ctx context.Context, here *local.Server) (place, netip.Addr, error) {
	if here.Config.Database.Server == "" {
		return elsewhere, netip.Addr{}, nil
	}
	s := &Server{}
	s.Name, s.Port = here.Config.Database.Endpoint()
	_, at, err := s.route(ctx)
	if err != nil {
		return elsewhere, at, err
	}
	if slices.ContainsFunc(here.Identity.ManagerAddresses(), func(a netip.AddrPort) bool { return a.Addr() == at }) {
		return atQuorum, at, nil
	}
	own := at == here.Identity.Address
	if !here.Sandboxed() {
		addresses, err := host.Addresses()
		if err != nil {
			return elsewhere, at, err
		}
		own = at.IsLoopback() || slices.ContainsFunc(addresses, func(a host.Address) bool { return a.Addr() == at })
	}
	if own {
		return atOwnAddress, at, nil
	}
	return elsewhere, at, nil
}

// SetReadOnly sets or clears read_only on the manager's MariaDB, until that restarts. It waits for writes
// that have begun. done is false if there was nothing to do: the sites do not use MariaDB at the quorum IP,
// or it does not run.
func SetReadOnly(ctx context.Context, here *local.Server, on bool) (done bool, err error) {
	if where, _, err := locate(ctx, here); where != atQuorum {
		return false, err
	}
	statement := "SET GLOBAL read_only = 0"
	if on {
		statement = "SET GLOBAL read_only = 1"
	}
	if err = atSocket(here).execLocally(ctx, statement); errors.Is(err, errAbsent) {
		return false, nil
	}
	return err == nil, err
}

// Serve answers the standby's AskPrimary on conn: it describes the manager's MariaDB, and sends a first copy
// of the databases if the standby asks for one. It then closes conn. Errors go to the standby, which reports
// them.
func Serve(ctx context.Context, here *local.Server, conn io.ReadWriteCloser) {
	ctx, cancel := fault.WithTimeout(ctx, dumpLimit, "the copy of the databases")
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })
	out := json.NewEncoder(conn)
	info, err := describe(ctx, here)
	info.wireError = wireErrorOf(err)
	if out.Encode(info) != nil || err != nil || info.Place != atQuorum {
		return
	}
	if _, err := bufio.NewReader(conn).ReadString('\n'); err != nil {
		return
	}
	password, err := sendCopy(ctx, here, out)
	_ = out.Encode(part{wireError: wireErrorOf(err), Password: password})
}

// describe returns the place, address and settings of the manager's MariaDB. The error says why it cannot
// have a replica.
func describe(ctx context.Context, here *local.Server) (info primaryInfo, err error) {
	var at netip.Addr
	if info.Place, at, err = locate(ctx, here); info.Place == elsewhere {
		return info, err
	}
	if info.Place == atOwnAddress {
		return info, fault.Hint(fault.New(fault.Failed, "the sites reach their databases at %s, which stays with %s if the standby takes over", at, here.Identity.Name),
			"set database.server in %s to the quorum IP, %s; then: systemctl reload iwx-queued, and for each site: iwx-site edit DOMAIN --database", here.Paths.Config, here.Identity.Manager.Addr())
	}
	info.Address = at.String()
	_, info.Port = here.Config.Database.Endpoint()
	s := atSocket(here)
	if info.Settings, err = s.settings(ctx); err != nil {
		return info, err
	}
	return info, s.optionsError(info.Settings.missingOptions(info.Port))
}

// sendCopy sends the standby all accounts and a consistent dump of all databases, with its position in the
// binary log. It then makes a new account for the replica, and returns the password. That account is in no
// dump or log, so a replica cannot follow a server that was set up anew, whose log has other transactions
// with the same numbers.
func sendCopy(ctx context.Context, here *local.Server, out *json.Encoder) (password string, err error) {
	sites, err := Open(ctx, here)
	if err != nil {
		return "", err
	}
	s := atSocket(here)
	list, system, err := s.schemas(ctx)
	if err != nil {
		return "", err
	}

	// Leave out the system databases, and broken views, at which the dump would stop.
	args := append(dumpOptions(), "--all-databases", "--master-data", "--gtid")
	for _, name := range system {
		args = append(args, "--ignore-database="+name)
	}
	for _, d := range list {
		if !d.views {
			continue
		}
		broken, err := s.brokenViews(ctx, d.Name)
		if err != nil {
			return "", err
		}
		for _, view := range broken {
			args = append(args, "--ignore-table="+d.Name+"."+view)
		}
	}

	// Send the accounts, without that of a former replica, and then the dump.
	if err := s.dropReplicaUser(ctx); err != nil {
		return "", err
	}
	accounts, err := s.dumpAccounts(ctx)
	if err != nil {
		return "", err
	}
	if err := out.Encode(part{Databases: list, SQL: accounts}); err != nil {
		return "", err
	}
	cmd := s.asAdmin(ctx, dumper, args...)
	cmd.Stdout = partWriter{out}
	if err := s.runClient(ctx, cmd, nil); err != nil {
		return "", err
	}

	// Let the replica connect from wherever sites do.
	password = "Iwx-" + rand.Text()
	var statements []string
	for _, from := range sites.from {
		user := "'" + replicaUser + "'@'" + from + "'"
		statements = append(statements, "CREATE USER "+user+" IDENTIFIED BY '"+password+"'", "GRANT REPLICATION SLAVE ON *.* TO "+user)
	}
	return password, s.execLocally(ctx, statements...)
}

// dropReplicaUser removes the account of a former replica.
func (s *Server) dropReplicaUser(ctx context.Context) error {
	drops, err := s.query(ctx, "SELECT CONCAT('DROP USER ', QUOTE(User), '@', QUOTE(Host)) FROM mysql.user WHERE User = '"+replicaUser+"'")
	if err != nil || drops == nil {
		return err
	}
	return s.execLocally(ctx, drops...)
}

// dumpAccounts returns the statements that create the accounts of the server. It leaves out local system
// accounts such as root@localhost, of which each machine has its own.
func (s *Server) dumpAccounts(ctx context.Context) ([]byte, error) {
	var dump bytes.Buffer
	cmd := s.asAdmin(ctx, dumper, "--system=users", "--insert-ignore")
	cmd.Stdout = &dump
	err := s.runClient(ctx, cmd, nil)
	machines := regexp.MustCompile("(?m)^.*[`'](root|mysql|mariadb\\.sys|debian-sys-maint)[`']@[`']localhost[`'].*\n")
	return machines.ReplaceAll(dump.Bytes(), nil), err
}

// partWriter sends each write as a part of a first copy.
type partWriter struct{ out *json.Encoder }

// Write implements io.Writer.
func (p partWriter) Write(data []byte) (int, error) {
	if err := p.out.Encode(part{SQL: data}); err != nil {
		return 0, err
	}
	return len(data), nil
}

// brokenViews returns the views of a database that fail CHECK TABLE. mariadb-dump would stop at the first
// one.
func (s *Server) brokenViews(ctx context.Context, name string) (broken []string, err error) {
	views, err := s.query(ctx, "SELECT table_name FROM information_schema.tables WHERE table_schema = '"+strings.NewReplacer(`\`, `\\`, "'", "''").Replace(name)+"' AND table_type = 'VIEW'")
	if err != nil || len(views) == 0 {
		return nil, err
	}
	var checks []string
	for _, view := range views {
		checks = append(checks, "CHECK TABLE "+quoteName(name)+"."+quoteName(view))
	}
	rows, err := s.query(ctx, checks...)
	for _, row := range rows {
		f := strings.SplitN(row, "\t", 4) // view, "check", "status" or "Error", text
		if view := strings.TrimPrefix(f[0], name+"."); strings.EqualFold(f[2], "error") && !slices.Contains(broken, view) {
			broken = append(broken, view)
		}
	}
	return broken, err
}
