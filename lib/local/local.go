// Package local opens the server on which a tool runs: its paths, settings, state and identity.
// Most tools begin with it.
package local

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/condition/board"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// Server is this server, with its state open.
type Server struct {
	host.Paths
	Caller
	Config   conf.Config
	Store    *state.Store
	Identity *cluster.Identity
	Board    *board.Board // nil outside iwx-queued; see Conditions

	latest *atomic.Pointer[conf.Config] // shared by all copies; nil outside a daemon
}

// SetLatestConfig stores the settings that a daemon has loaded. Config keeps those from its start. The first call must
// come before the server is copied or shared between goroutines.
func (s *Server) SetLatestConfig(config conf.Config) {
	if s.latest == nil {
		s.latest = new(atomic.Pointer[conf.Config])
	}
	s.latest.Store(&config)
}

// LatestConfig returns the settings as of the daemon's last reload. Each reload yields a new pointer.
func (s *Server) LatestConfig() *conf.Config {
	if s.latest == nil {
		return &s.Config
	}
	return s.latest.Load()
}

// Latest returns a copy of the server whose Config is the latest.
func (s *Server) Latest() *Server {
	current := *s
	current.Config = *s.LatestConfig()
	return &current
}

// Reread is like Latest, but also reads the identity again, since the quorum IP may have moved.
func (s *Server) Reread(ctx context.Context) (current *Server, err error) {
	current = s.Latest()
	current.Identity, err = s.Store.Identity(ctx)
	return current, err
}

// Open opens the server below the context's root, and closes it when the verb has ended.
func Open(c *cli.Context) (s *Server, err error) {
	s = At(c)
	if s.Config, err = conf.Load(c, s.Paths.Config); err != nil {
		return nil, err
	}
	store, err := state.OpenAt(c, s.Paths)
	if err != nil {
		return nil, err
	}
	if s.Identity, err = store.Identity(c); err != nil {
		store.Close()
		return nil, err
	}
	s.Store = store
	c.Cleanup(func() { store.Close() })
	return s, nil
}

// OpenManager is Open for verbs that only the manager has. It fails on a node, and on a manager that was
// replaced. what ends the error on a node, as in "entries are given up on the manager".
func OpenManager(c *cli.Context, what string) (*Server, error) {
	s, err := Open(c)
	if err != nil {
		return nil, err
	}
	if err := s.CheckManager(what); err != nil {
		return nil, err
	}
	if err := s.awaitClearance(c); err != nil {
		return nil, err
	}
	return s, s.CheckFence(c)
}

// CheckManager fails on a node, and names the manager. what ends the error's sentence.
func (s *Server) CheckManager(what string) error {
	if s.IsManager() {
		return nil
	}
	return fault.Hint(
		fault.New(fault.Failed, "this server is node %s of cluster %s; %s", s.Identity.Name, s.Identity.ClusterName, what),
		"run this on the manager, at %s", s.ManagerPlace())
}

// CheckFence fails if another manager has replaced this one.
func (s *Server) CheckFence(ctx context.Context) error {
	successor, err := s.Store.Successor(ctx)
	if err != nil {
		return err
	}
	return successor.Err(fault.Failed)
}

// Close closes the state, if it is open.
func (s *Server) Close() error {
	if s.Store == nil {
		return nil
	}
	return s.Store.Close()
}

// MakeRun creates the run directory, in which the processes of a server coordinate their use of the
// state. A daemon calls it before it opens the state. Without a state it creates nothing.
func MakeRun(paths host.Paths) error {
	if _, err := os.Lstat(paths.State); err != nil {
		return nil // Open reports why
	}
	return atomicfile.MkdirAll(paths.Run, 0o700)
}

// Times of KeepState.
const (
	checkEvery      = time.Second
	checkpointEvery = 10 * time.Second
)

// Whether KeepState saves a copy of a state that was removed.
const (
	Rescue   = true
	NoRescue = false
)

// KeepState checks that the state which a daemon has open is still the file of that name. It fails
// if it is not, so that the daemon restarts and opens the new file. KeepState also writes the
// write-ahead log back into the database file.
//
// If rescue is set, it first saves a copy of a state that was removed, with the present time in its
// name. Only iwx-queued does so: reset, which removes the state on purpose, stops it before.
func (s *Server) KeepState(ctx context.Context, log *slog.Logger, now func() time.Time, rescue bool) error {
	var rescuer *state.Rescuer
	if rescue {
		var err error
		if rescuer, err = s.Store.Rescuer(ctx); err != nil {
			return err
		}
		defer rescuer.Close()
	}
	failed := false // the last checkpoint has failed, which is logged once
	for round := 1; wait.Sleep(ctx, wait.Beat(checkEvery)) == nil; round++ {
		if err := s.Store.Check(); err != nil {
			if !rescue {
				return err
			}
			switch path, rescueErr := rescuer.Rescue(ctx, now()); {
			case rescueErr != nil:
				log.Error("cannot save a copy of the lost state", "error", rescueErr)
			case path != "":
				log.Warn("saved a copy of the lost state", "file", path)
			}
			return err
		}
		if round%int(checkpointEvery/checkEvery) != 0 {
			continue
		}
		err := daemon.QuietRound(ctx, log, "cannot checkpoint the state's write-ahead log", s.Store.Checkpoint)
		if err != nil && !failed && ctx.Err() == nil {
			log.Error("cannot checkpoint the state's write-ahead log", "error", err)
		}
		failed = err != nil
	}
	return nil
}

// IsManager reports whether this server is the cluster manager.
func (s *Server) IsManager() bool { return s.Identity.Role == cluster.RoleManager }

// Poke wakes the daemon of this server, since the state has changed. A daemon that does not run
// reads the state when it starts.
func (s *Server) Poke() { daemon.Poke(s.Run) }

// PokeBalance wakes both daemons after a change of load balancing: iwx-lb daemon, and iwx-queued
// for the profiles of the servers.
func (s *Server) PokeBalance() {
	daemon.Poke(s.Balance)
	s.Poke()
}

// QueueDaemon returns iwx-queued on this server.
func (s *Server) QueueDaemon() Daemon {
	return newDaemon(s.Paths, s.Run, "iwx-queued", "systemctl start iwx-queued")
}

// Balancer returns iwx-lb daemon on this server.
func (s *Server) Balancer() Daemon {
	return newDaemon(s.Paths, s.Balance, "iwx-lb daemon", "iwx-lb start")
}

// Shelf returns where this server keeps daily backups.
func (s *Server) Shelf() statebackup.Shelf {
	return statebackup.Shelf{Dir: s.Backups, Cluster: s.Identity.ClusterName}
}

// Forever is the limit of a Wait without one.
const Forever = 100 * 365 * 24 * time.Hour

// Wait calls done, and again after each change of the state, until it returns true or fails. late
// reports that the limit is over. Wait calls done at least once.
func (s *Server) Wait(c context.Context, limit time.Duration, done func() (bool, error)) (late bool, err error) {
	ctx, cancel := context.WithTimeout(c, limit)
	defer cancel()
	err = s.Store.Follow(ctx, done)
	if errors.Is(err, context.DeadlineExceeded) && c.Err() == nil {
		return true, nil
	}
	return false, err
}

// WarnIfDown is Daemon.WarnIfDown of iwx-queued.
func (s *Server) WarnIfDown(so string) bool { return s.QueueDaemon().WarnIfDown(s, so) }

// WarnIfUnrecovered names the records that a node is known to have, and that this manager's log still lacks.
func (s *Server) WarnIfUnrecovered(n *cluster.Node) {
	if !n.HasUnrecovered() {
		return
	}
	s.Warnf("node %s has not sent its log in time, so the queue waits: the records from %d to %d are missing",
		n.Name, n.MaybeLostFrom, n.Tail.Head)
	s.Hint("once it has sent them: iwx-queue recover\nor discard them: iwx-queue accept " + n.Name)
}

// DaemonBegan returns the start time of iwx-queued on this server, zero if it does not run, or hangs.
func (s *Server) DaemonBegan() time.Time {
	if s.QueueDaemon().Hangs() {
		return time.Time{}
	}
	return daemon.Since(s.Run)
}

// LastContact returns the time of the last contact with a peer. The saved time, seen, may be as old as a long
// poll. So the result is now if the connection is still open: the daemon runs (began, from DaemonBegan, is
// not zero), it has seen the peer since it began, and the peer has not fallen silent (silent is zero).
func LastContact(began, seen, silent, now time.Time) time.Time {
	if began.IsZero() || wait.Since(seen, now) > wait.Since(began, now) || !silent.IsZero() {
		return seen
	}
	return now
}

// NodeNames returns the names of the servers by id, also of former ones, as in "web1 (deleted)".
func (s *Server) NodeNames(ctx context.Context) (map[string]string, error) {
	names := map[string]string{}
	if !s.IsManager() {
		names[s.Identity.NodeID] = s.Identity.Name
		return names, nil
	}
	nodes, err := s.Store.Servers(ctx)
	for _, n := range nodes {
		names[n.ID] = n.Name
		if n.Membership == cluster.Left || n.Membership == cluster.Deleted {
			names[n.ID] += " (" + string(n.Membership) + ")"
		}
	}
	return names, err
}

// SelectServers returns the names that a selection picks among this server and, on the manager, the nodes. As with
// cluster.Selection.Expand, the caller explains unknown names.
func (s *Server) SelectServers(ctx context.Context, include, exclude []string) ([]string, error) {
	known := []string{s.Identity.Name}
	if s.IsManager() {
		nodes, err := s.Store.Members(ctx)
		if err != nil {
			return nil, err
		}
		for i := range nodes {
			known = append(known, nodes[i].Name)
		}
	}
	return cluster.Selection{Include: include, Exclude: exclude}.Expand(known, "server")
}

// FullDisks returns the mount points of disks that are nearly full. It returns nil with --root, where the
// disks belong to the machine and not to this server.
func (s *Server) FullDisks() []string {
	if s.Sandboxed() {
		return nil
	}
	mounts, _ := host.ReadMounts(host.Mountinfo) // it is always there
	return mounts.NearlyFull()
}
