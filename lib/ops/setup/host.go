// Package setup makes a server the manager or a node of a cluster, changes its settings, moves the quorum IP, and
// backs up the manager's state. Package feature, below it, installs the programs that the servers need.
//
// A setup is a list of steps. Each step knows whether it is done, so the next run completes an interrupted one.
// Before a step creates something outside the state file, it notes that there for reset.
package setup

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/prereq"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/local/teardown"
	"iwx/lib/ops/appliers"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/host"
)

// BackupTimer is the unit of the manager's daily backup.
const BackupTimer = "iwx-backup.timer"

// Host is the server that the tool runs on. It may not be set up yet. Store is nil until there is a state, and
// Identity is nil until the setup has finished.
type Host struct {
	*local.Server
	Ctx context.Context

	Rejoins bool // This is a former manager that stays in the cluster, so Reset undoes only what the role had.

	Facts   host.Facts
	Begun   bool  // there is a state file
	Lost    error // says so if the server has been set up, and has lost its state
	Keys    pki.Store
	Address netip.Addr // of this server, below a root directory of its own

	lockFile *os.File
	warned   []prereq.Check // see PrintWarnings
}

// OpenWithFacts opens this server, and reads its settings and facts. address and quorum are for a
// server below --root, which cannot have addresses of its own: they stand in for those of its
// interfaces. quorum may be invalid.
func OpenWithFacts(ctx context.Context, server *local.Server, address, quorum netip.Addr) (*Host, error) {
	here, err := Open(ctx, server)
	if err != nil {
		return nil, err
	}
	if here.Config, err = conf.Load(ctx, here.Paths.Config); err != nil {
		return nil, err
	}
	return here, here.ReadFacts(address, quorum)
}

// Wrap returns a server that is already open.
func Wrap(ctx context.Context, server *local.Server) *Host {
	return &Host{Server: server, Ctx: ctx, Keys: pki.Store{Dir: server.PKI}}
}

// OpenSetUp opens this server, and fails if its setup is missing or unfinished.
func OpenSetUp(ctx context.Context, server *local.Server) (*Host, error) {
	here, err := Open(ctx, server)
	if err != nil {
		return nil, err
	}
	return here, here.CheckSetUp()
}

// CheckSetUp fails if the setup of this server is missing or unfinished.
func (here *Host) CheckSetUp() error {
	switch {
	case here.Identity != nil:
		return nil
	case here.Lost != nil:
		return here.Lost
	case here.Begun:
		return fault.Hint(fault.New(fault.Failed, "the setup of this server has not finished"),
			"run the iwx-cluster-setup command again; it continues where it stopped\nor undo it: iwx-cluster-setup reset")
	}
	return fault.Hint(fault.New(fault.Failed, "this server is not part of a cluster"),
		"create a cluster: iwx-cluster-setup manager --quorum-ip IP\nor join one, with a token from its manager: iwx-cluster-setup node")
}

// ReadFacts reads here.Facts. With --root, the server has no interfaces of its own, so address and quorum
// stand in for their addresses; if they are invalid, those of its identity do. Without --root, address must
// be invalid.
func (here *Host) ReadFacts(address, quorum netip.Addr) (err error) {
	if !here.Sandboxed() {
		if address.IsValid() {
			return fault.New(fault.Usage, "--address %s only applies with --root", address)
		}
		here.Facts, err = host.Read(here.Root)
		return err
	}

	// Below a root directory, the server has the addresses that it was given.
	if !address.IsValid() && here.Identity != nil {
		address = here.Identity.Address
	}
	if !address.IsValid() {
		return fault.Hint(fault.New(fault.Usage, "--root requires the server's address"), "add --address IP")
	}
	here.Address = address
	if !quorum.IsValid() && here.Identity != nil && here.IsManager() {
		quorum = here.Identity.Manager.Addr()
	}
	given := []netip.Addr{address}
	if quorum.IsValid() && quorum != address {
		given = []netip.Addr{quorum, address}
	}

	// Make a machine-id and a host name, as a real server has them.
	if _, err := host.EnsureMachineID(here.Root); err != nil {
		return err
	}
	if atomicfile.IsMissing(here.Hostname) {
		name := strings.ToLower(filepath.Base(here.Root))
		if cluster.CheckName(name) != nil {
			name = "localhost"
		}
		if err := host.SetHostname(here.Root, name); err != nil {
			return err
		}
	}
	here.Facts, err = host.Read(here.Root, given...)
	return err
}

// Open opens this server's state and identity, if it has them, but not its settings and facts. The
// state is closed when the verb has ended.
func Open(ctx context.Context, server *local.Server) (*Host, error) {
	here := Wrap(ctx, server)
	server.Cleanup(func() { here.Close(); here.lockFile.Close() })
	if atomicfile.IsMissing(here.State) {
		here.Lost = state.CheckNotLost(here.Paths)
		return here, nil
	}
	here.Begun = true
	var err error
	if here.Store, err = state.OpenAt(ctx, here.Paths); err != nil {
		return nil, err
	}
	here.Identity, err = here.Store.Identity(ctx)
	if errors.Is(err, state.ErrLost) {
		here.Lost = err
		return here, nil
	}
	if errors.Is(err, state.ErrNotSetUp) {
		err = nil
	}
	return here, err
}

// ShortName returns the first label of the host name.
func (here *Host) ShortName() string {
	name, _, _ := strings.Cut(strings.ToLower(here.Facts.Hostname), ".")
	return name
}

// Description describes this server in messages: "node web1 of cluster example".
func (here *Host) Description() string { return Describe(here.Identity) }

func Describe(id *cluster.Identity) string {
	if id.Role == cluster.RoleManager {
		return "the manager of cluster " + id.ClusterName + ", on " + id.Manager.String()
	}
	return "node " + id.Name + " of cluster " + id.ClusterName
}

// Lock keeps other runs of iwx-cluster-setup from changing this server, until the verb has ended. It
// locks the directory of the state itself, so that no file is left.
func (here *Host) Lock() (err error) {
	if here.lockFile != nil {
		return nil
	}
	if !here.Begun { // else another run has just removed the directory, and this one has to end
		if err := atomicfile.MkdirAll(here.Lib, 0o700); err != nil {
			return err
		}
	}
	here.lockFile, err = flock.Dir(here.Lib, flock.TryLock)
	if errors.Is(err, flock.ErrTaken) {
		return fault.Hint(fault.New(fault.Busy, "another iwx-cluster-setup is running on this server"), "wait for it to finish, then try again")
	}
	return err
}

// StopDaemon ends the daemon, and keeps it from starting until release is closed. Without systemd,
// it fails if the daemon runs.
func (here *Host) StopDaemon() (release io.Closer, err error) {
	if err := here.Teardown().EndUnit(here.Ctx, local.DaemonUnit); err != nil {
		return nil, err
	}
	return here.LockDaemon()
}

// LockDaemon keeps the daemon from starting until release is closed. It fails if the daemon runs.
func (here *Host) LockDaemon() (release io.Closer, err error) {
	if err := atomicfile.MkdirAll(here.Run, 0o700); err != nil {
		return nil, err
	}
	release, err = daemon.Lock(here.DaemonLock, local.DaemonUnit)
	if fault.CodeOf(err) == fault.Busy {
		err = fault.Hint(err, "stop it first: kill $(cat %s)", here.DaemonLock)
	}
	return release, err
}

// Teardown returns what undoes the setup of this server.
func (here *Host) Teardown() *teardown.Setup {
	return &teardown.Setup{Paths: here.Paths, Store: here.Store, Rejoins: here.Rejoins}
}

// UndoAll undoes everything that was noted, and removes the state; see teardown.Setup.
func (here *Host) UndoAll() (kept []string, err error) {
	server := here.Teardown()
	kept, err = server.All(here.Ctx)
	here.Store = server.Store
	return kept, err
}

// Converger returns a converger for this server that logs nothing.
func (here *Host) Converger() *converge.Converger {
	return appliers.Converger(here.Server, here.Now, slog.New(slog.DiscardHandler), nil)
}
