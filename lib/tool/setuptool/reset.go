package setuptool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/local/teardown"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
)

// leaveLimit limits the time in which a node tries to notify the manager that it leaves.
const leaveLimit = 10 * time.Second

type resetVerb struct {
	cli.Yes
	Local  bool `help:"Node: do not notify the manager, for a copy of a server that is to stay a node."`
	Force  bool `help:"Also a manager that has nodes."`
	DryRun bool `help:"Print what would be undone, and do nothing."`
}

// Run undoes the setup of this server.
func (v *resetVerb) Run(c *cli.Context) error {
	h, err := openServer(c)
	if err != nil {
		return err
	}
	if !h.Begun { // at most, remove the rest of a reset that was killed
		if !v.DryRun {
			if _, err := teardown.Sweep(h.Paths); err != nil {
				return err
			}
		}
		c.Notef("%s; there is nothing to undo", notInState)
		return nil
	}
	if h.Identity != nil && h.IsManager() && !v.Force {
		members, err := h.Store.Members(h.c)
		if err != nil {
			return err
		}
		var names []string
		for _, n := range members {
			names = append(names, n.Name)
		}
		if names != nil {
			return fault.Hint(fault.New(fault.Failed, "this manager has nodes, which would be left without one: %s", cli.Some(names, 12)),
				"take them out first, on each: iwx-cluster-setup reset\nor leave them behind: iwx-cluster-setup reset --force")
		}
	}
	if v.DryRun {
		return v.plan(h)
	}
	question := "undo the unfinished setup of this server?"
	if h.Identity != nil {
		question = fmt.Sprintf("undo the setup of %s?", h.who())
		if h.IsManager() {
			question = fmt.Sprintf("undo the setup of %s, with its CA, queue and history?", h.who())
		}
	}
	if err := c.Confirm(v.Yes.Yes, "%s", question); err != nil {
		return err
	}
	if err := h.lock(); err != nil {
		return err
	}
	return v.reset(h)
}

// plan prints what would be undone.
func (v *resetVerb) plan(h *thisServer) error {
	list, err := h.Store.Undos(h.c)
	if err != nil {
		return err
	}
	if v.leaves(h) {
		h.c.Printf("would notify the manager at %s that node %s leaves\n", h.Identity.Manager, h.Identity.Name)
	}
	if h.Identity != nil {
		changes, err := desired.Converger(h.Server, h.c.Now, slog.New(slog.DiscardHandler), nil).Plan(h.c, converge.Document{})
		if err != nil {
			return err
		}
		if err := plan(h.c, changes); err != nil {
			return err
		}
	}
	words := map[string]string{teardown.Unit: "stop and disable", teardown.File: "remove", teardown.Directory: "remove"}
	for _, u := range list {
		h.c.Printf("would %s %s\n", words[u.Kind], h.teardown().Target(u))
	}
	return h.c.Printf("would remove %s\n", h.State)
}

// leaves reports whether this is a node that notifies its manager.
func (v *resetVerb) leaves(h *thisServer) bool {
	return h.Identity != nil && h.Identity.Role == cluster.RoleNode && !v.Local
}

// reset undoes the setup: first what came from the cluster, then what the setup has made.
func (v *resetVerb) reset(h *thisServer) error {
	release, err := h.stopDaemon()
	if err != nil {
		return err
	}
	defer release.Close()
	if err := h.listLastFiles(); err != nil {
		return err
	}
	held := 0
	if h.Identity != nil {
		if held, err = mailserver.Hold(h.c, h.Root); err != nil {
			return err
		}
		if err := desired.TakeBack(h.c, h.Server, h.c.Now); err != nil {
			return fault.Hint(err, "nothing else is undone yet; fix the cause and run it again: iwx-cluster-setup reset")
		}
	}

	// Notify the manager. The node also leaves if that fails.
	if v.leaves(h) {
		ctx, cancel := context.WithTimeout(h.c, leaveLimit)
		defer cancel()
		client, err := h.ManagerClient(ctx, nil, h.c.Now)
		if err == nil {
			err = client.Leave(ctx)
			client.Close()
		}
		switch {
		case err == nil, cluster.ReasonOf(err) == cluster.RefusedDeleted: // it knows already
		case errors.Is(h.c.Err(), context.Canceled):
			return h.c.Err()
		default:
			h.c.Warnf("cannot notify the manager: %v; there: iwx-node delete %s", err, h.Identity.Name)
		}
	}

	// A running command does not end with the daemon.
	running := uint64(0)
	if h.Identity != nil && !h.IsManager() {
		if saved, err := h.Store.Journal(h.Identity).Load(h.c); err == nil && saved.Open != nil {
			running = saved.Open.Seq
		}
	}

	// Undo what the setup has made, and print what is left.
	kept, err := h.undoAll()
	if err != nil {
		return fault.Hint(err, "fix the cause and run it again: iwx-cluster-setup reset")
	}
	if h.Identity == nil {
		h.c.Notef("the unfinished setup is undone")
	} else {
		h.c.Notef("this server is no longer %s", h.who())
	}
	for _, what := range kept {
		h.c.Notef("left: %s", what)
	}
	if held > 0 {
		h.c.Notef("left: %s in the queue of Postfix, on hold until this server is in a cluster with mail; to deliver them by its own settings: postsuper -r ALL hold", cli.Count(held, "message", "messages"))
	}
	if running != 0 {
		h.c.Notef("left: the command of entry %d, which may still be running", running)
	}
	if h.Identity != nil && h.Identity.Role == cluster.RoleNode {
		h.c.Notef("not undone: changes by the cluster's commands, such as packages, users and files")
	}
	return nil
}

// stopDaemon ends the daemon, and keeps it from starting until release is closed. Without systemd,
// it fails if the daemon runs.
func (h *thisServer) stopDaemon() (release io.Closer, err error) {
	if err := h.teardown().EndUnit(h.c, unit); err != nil {
		return nil, err
	}
	return h.lockDaemon()
}

// lockDaemon keeps the daemon from starting until release is closed. It fails if the daemon runs.
func (h *thisServer) lockDaemon() (release io.Closer, err error) {
	if err := atomicfile.MkdirAll(h.Run, 0o700); err != nil {
		return nil, err
	}
	release, err = daemon.Lock(h.DaemonLock, local.DaemonUnit)
	if fault.CodeOf(err) == fault.Busy {
		err = fault.Hint(err, "stop it first: kill $(cat %s)", h.DaemonLock)
	}
	return release, err
}

// teardown returns what undoes the setup of this server.
func (h *thisServer) teardown() *teardown.Setup {
	return &teardown.Setup{Paths: h.Paths, Store: h.Store}
}

// undoAll undoes everything that was noted, and removes the state; see teardown.Setup.
func (h *thisServer) undoAll() (kept []string, err error) {
	server := h.teardown()
	kept, err = server.All(h.c)
	h.Store = server.Store
	return kept, err
}
