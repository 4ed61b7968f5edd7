package feature

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/converge/firewall"
	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/site/localhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
)

func socketDropIn(unit string) string {
	return "/etc/systemd/system/" + unit + ".service.d/iwx-localhost.conf"
}

// MariaDBReturn undoes what has opened a server's MariaDB to the cluster, before the server loses iwx's firewall.
type MariaDBReturn struct {
	server   *local.Server
	unit     string
	file     string   // iwx's option file
	options  []string // its lines
	hasSites bool     // iwx's own sites use the databases, and connect over the network
}

// PlanMariaDBReturn looks at this server's MariaDB. It changes nothing.
func PlanMariaDBReturn(ctx context.Context, server *local.Server) (*MariaDBReturn, error) {
	family := host.FamilyOf(server.Root)
	r := &MariaDBReturn{server: server, unit: family.Unit(host.MariaDBServer), file: filepath.Join("/", server.Root, family.MariaDBFile)}
	text, err := atomicfile.ReadText(r.file)
	if err != nil || text == "" {
		return r, err
	}
	r.options = strings.Split(text, "\n")
	if server.IsManager() {
		sites, err := database.Sites(ctx, server.Store)
		r.hasSites = len(sites) > 0
		return r, err
	}
	return r, nil
}

func (r *MariaDBReturn) closesPort() bool {
	return !r.hasSites && slices.Contains(r.options, firewall.OpensMariaDB)
}

func (r *MariaDBReturn) movesSocket() bool {
	return atomicfile.Exists(filepath.Join("/", r.server.Root, localhost.ServerOptions))
}

// Restarts reports whether Run restarts MariaDB.
func (r *MariaDBReturn) Restarts() bool { return r.closesPort() || r.movesSocket() }

// Run drops the cluster's accounts, and makes MariaDB listen as it did before. It returns what it leaves. Repeating it
// completes an interrupted run.
func (r *MariaDBReturn) Run(ctx context.Context) (left []string, err error) {
	if r.options == nil && !r.movesSocket() {
		return nil, nil
	}
	// The mark says that the accounts are gone. Until the restart, the files no longer say where MariaDB listens.
	mark := filepath.Join(r.server.Run, "restart-"+r.unit+"-to-leave")
	if atomicfile.IsMissing(mark) {
		err := database.AtSocket(r.server).DropClusterAccounts(ctx)
		if errors.Is(err, database.ErrAbsent) || errors.Is(err, exec.ErrNotFound) {
			left = append(left, "the accounts for the cluster's network in MariaDB, which is not running")
		} else if err != nil {
			left = append(left, "the accounts for the cluster's network in MariaDB: "+fault.Message(err))
		}
	}
	if r.Restarts() {
		if err := atomicfile.WriteWithDir(mark, nil, 0o600); err != nil {
			return nil, err
		}
		if err := r.removeOptions(); err != nil {
			return nil, err
		}
	}
	if atomicfile.Exists(mark) {
		if err := r.restart(ctx); err != nil {
			return nil, err
		}
	}
	if r.hasSites && slices.Contains(r.options, firewall.OpensMariaDB) {
		left = append(left, "MariaDB listens on all addresses for the sites, now without iwx's firewall; see bind_address in "+r.file)
	} else if r.options != nil {
		left = append(left, r.file+", with MariaDB's sizes and its binary log")
	}
	return left, atomicfile.Remove(mark)
}

func (r *MariaDBReturn) removeOptions() error {
	if r.closesPort() {
		kept := slices.DeleteFunc(slices.Clone(r.options), func(line string) bool { return line == firewall.OpensMariaDB })
		if err := atomicfile.Write(r.file, []byte(strings.Join(kept, "\n")), 0o644); err != nil {
			return err
		}
	}
	dropIn := filepath.Join("/", r.server.Root, socketDropIn(r.unit))
	if err := atomicfile.Remove(dropIn); err != nil {
		return err
	}
	_ = os.Remove(filepath.Dir(dropIn)) // It stays if it has the administrator's own files.
	return localhost.Link{Paths: r.server.Paths}.Forget()
}

// restart restarts MariaDB, unless the administrator has stopped it.
func (r *MariaDBReturn) restart(ctx context.Context) error {
	if !r.server.HasSystemd() {
		return nil
	}
	if err := systemd.Do(ctx, "daemon-reload"); err != nil {
		return err
	}
	if err := (localhost.Link{Paths: r.server.Paths}).Remove(); err != nil {
		return err
	}
	return systemd.Do(ctx, "try-restart", r.unit)
}
