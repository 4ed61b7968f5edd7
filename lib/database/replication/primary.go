package replication

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/cluster/failover"
	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// The standby asks for the manager's MariaDB on a connection of the mirror. Messages are lines of JSON:
//
//	manager  a primaryInfo
//	standby  closes the connection; or sends a request as a line
//	manager  parts, see firstcopy.go; the last has the result, or an error
//
// From then on, the standby's MariaDB connects to the manager's by itself.

// Share is the name under which the standby asks for that. No share has it: their names are paths.
const Share = "databases"

// The standby's requests. A manager that does not list its databases takes each of them for wantDumps.
const (
	wantDumps   = "copy\n" // wantSQL and wantAccount in one
	wantSQL     = "sql\n"
	wantFiles   = "files\n"
	wantSize    = "size\n"
	wantAccount = "account\n"
)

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
	Place    place              `json:"place,omitempty"`
	Address  string             `json:"address,omitempty"`
	Port     string             `json:"port,omitempty"`
	Settings database.Variables `json:"settings,omitempty"`

	Databases []string `json:"databases,omitempty"`
	Format    string   `json:"format,omitempty"` // see variables.format
	Logs      []binlog `json:"logs,omitempty"`
	Crash     string   `json:"crash,omitempty"` // see lastCrash
	Exact     bool     `json:"exact,omitempty"` // see record

	Broken *failover.LogEnd `json:"broken,omitempty"` // comes with the error if MariaDB is dead or frozen
	Sealed bool             `json:"sealed,omitempty"` // see Seal
}

// locate returns where database.server runs, seen from the manager here, and its address.
func locate(ctx context.Context, here *local.Server) (place, netip.Addr, error) {
	if here.Config.Database.Server == "" {
		return elsewhere, netip.Addr{}, nil
	}
	s := &database.Server{}
	s.Name, s.Port = here.Config.Database.Endpoint()
	_, at, err := s.Route(ctx)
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

// SetReadOnly sets or clears read_only on the manager's MariaDB, until that restarts. It waits a few seconds for writes
// that have begun, and then fails with ErrLongWrite. done is false if there was nothing to do: the sites do not use MariaDB at the quorum IP,
// or it does not run.
func SetReadOnly(ctx context.Context, here *local.Server, on bool) (done bool, err error) {
	if where, _, err := locate(ctx, here); where != atQuorum {
		return false, err
	}
	if s := database.AtSocket(here); on {
		err = afterWrites(ctx, s, 5*time.Second, "SET GLOBAL read_only = 1")
	} else {
		err = s.ExecLocally(ctx, "SET GLOBAL read_only = 0")
	}
	if errors.Is(err, database.ErrAbsent) {
		return false, nil
	}
	return err == nil, err
}

// Serve answers the standby's AskPrimary on conn: it describes the manager's MariaDB, and sends a first copy
// of the databases if the standby asks for one. It then closes conn. Errors go to the standby, which reports
// them.
func Serve(ctx context.Context, here *local.Server, conn io.ReadWriteCloser) {
	ctx, cancel := fault.WithTimeout(ctx, database.DumpLimit, "the database copy")
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })
	out := json.NewEncoder(conn)
	info, err := describe(ctx, here)
	info.wireError = wireErrorOf(err)
	if out.Encode(info) != nil || err != nil || info.Place != atQuorum {
		return
	}
	last := part{Done: true}
	switch request, _ := bufio.NewReader(conn).ReadString('\n'); request {
	case wantSize:
		last.Size = dataSize(info.Settings["datadir"])
	case wantFiles:
		err = sendFiles(ctx, database.AtSocket(here), info.Settings, json.NewEncoder(impatient{conn, cancel}))
	case wantAccount:
		last.Password, err = createReplicaUser(ctx, here)
	case wantDumps, wantSQL:
		if err = sendCopy(ctx, database.AtSocket(here), out); err == nil && request == wantDumps {
			last.Password, err = createReplicaUser(ctx, here)
		}
	default:
		return
	}
	last.wireError = wireErrorOf(err)
	_ = out.Encode(last)
}

// impatient gives up if the standby stops reading, because mariadb-backup may be holding up the sites' writes.
type impatient struct {
	to     io.Writer
	cancel func()
}

// Write implements io.Writer.
func (w impatient) Write(data []byte) (int, error) {
	defer time.AfterFunc(30*time.Second, w.cancel).Stop()
	return w.to.Write(data)
}

// describe returns the place, address and settings of the manager's MariaDB. The error says why it cannot
// have a replica.
func describe(ctx context.Context, here *local.Server) (info primaryInfo, err error) {
	var at netip.Addr
	if info.Place, at, err = locate(ctx, here); info.Place == elsewhere {
		return info, err
	}
	if info.Place == atOwnAddress {
		return info, fault.Hint(fault.New(fault.Failed, "the sites connect to their databases at %s, but that address would stay with %s if the standby took over", at, here.Identity.Name),
			"set database.server in %s to the quorum IP (%s), run systemctl reload iwx-queued, and then run this for each site: iwx-site edit DOMAIN --database", here.Paths.Config, here.Identity.Manager.Addr())
	}
	info.Address = at.String()
	_, info.Port = here.Config.Database.Endpoint()
	s, db := database.AtSocket(here), ReplicaOf(here)
	if db.IsBroken(ctx) {
		info.Sealed, info.Broken = db.Held() && db.WasKilled(), new(db.LogEnd())
		if serverIn(db.Directory()) == 0 {
			return info, s.NotRunningError()
		}
		return info, fault.Hint(fault.New(fault.Busy, "%s is not responding", s), "on that server: systemctl status mariadb")
	}
	_ = markEvents(ctx, s) // this comes before the position, for a switchover; Lead reports errors
	if info.Settings, err = s.Settings(ctx); err != nil {
		return info, err
	}
	db.rememberPaths(info.Settings)
	if err := s.OptionsError(info.Settings.MissingOptions(info.Port)); err != nil {
		return info, err
	}
	info.Format, info.Crash, info.Exact = formatOf(info.Settings), lastCrash(info.Settings), db.read().Exact
	rows, listErr := s.Poll(ctx, "SHOW DATABASES")
	info.Databases = lists.Map(rows, func(row string) string { return database.Columns(row)[0] })
	info.Logs, err = listBinlogs(ctx, s, info.Settings)
	return info, cmp.Or(listErr, err, awaitReplicas(ctx, s, info.Settings))
}
