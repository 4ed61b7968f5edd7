package entries

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/host"
)

// The manager replays nothing, but it is one of the servers. This file has its part in the entries.

// Variables returns what the manager adds to the caller's environment, so that a command finds the same variables as on
// a node. id stands in for the number of the entry, which it only gets afterwards.
func Variables(ctx context.Context, server *local.Server, id string) []string {
	variables := []string{"IWX_OP_ID=" + id, "IWX_NODE=" + server.Identity.Name, "IWX_ATTEMPT=1"}

	// Cron and systemd do not set all of these.
	isSet := func(name string) bool { return os.Getenv(name) != "" }
	missing := slices.DeleteFunc([]string{"HOME", "USER", "LOGNAME"}, isSet)
	if len(missing) == 0 {
		return variables
	}
	account, err := host.LookupUser(ctx, strconv.Itoa(os.Getuid()))
	if err != nil {
		return variables // A user need not have an account.
	}
	for _, name := range missing {
		if name == "HOME" {
			variables = append(variables, "HOME="+account.Home)
		} else {
			variables = append(variables, name+"="+account.Name)
		}
	}
	return variables
}

// RemarkOnManager makes the batch say that this server will run its entries later, if it will. It is for commands that
// have not run here. Those of the baseline are for every node, and so for a manager that has been replaced.
func (b *Batch) RemarkOnManager() {
	b.namesManager = b.Targets.Scope == queue.ScopeBaseline
}

// remarkOnManager returns the remark of RemarkOnManager for a queued batch.
func (b *Batch) remarkOnManager() string {
	return fmt.Sprintf("this manager will only run it if it becomes a node; if the work is done here: iwx-queue done %s %s",
		b.Server.Identity.Name, b.Numbers())
}

// SelectServers is like SelectNodes, but the selection may also name the manager, or its predecessor until that rejoins.
func SelectServers(ctx context.Context, server *local.Server, selection cluster.Selection) ([]cluster.Node, error) {
	servers, err := server.Store.Statuses(ctx)
	if err != nil {
		return nil, err
	}
	managers, err := server.Store.Managers(ctx)
	if err != nil {
		return nil, err
	}
	for _, manager := range managers {
		if !selection.Names(manager.Name) {
			continue
		}
		manager.Status = cluster.Status{} // It is from the server's time as a node.
		if manager.ID == server.Identity.NodeID {
			manager.Start = server.Identity.Start
		}
		servers = append(servers, manager)
	}
	return selectMembers(servers, selection)
}

// owedByManager returns the numbers of the entries that this manager has yet to run, now or as a node. It returns none
// unless the manager is among the servers.
func owedByManager(ctx context.Context, server *local.Server, servers []cluster.Node) (map[uint64]bool, error) {
	isSelf := func(n cluster.Node) bool { return n.ID == server.Identity.NodeID }
	if !slices.ContainsFunc(servers, isSelf) {
		return nil, nil
	}
	entries, err := server.Store.Owed(ctx)
	if err != nil {
		return nil, err
	}
	owed := map[uint64]bool{}
	for _, entry := range entries {
		owed[entry.Seq] = true
	}
	return owed, nil
}

// strikeFromBacklog removes the entries that have been voided for this manager from its backlog. They would no longer
// count there, but could never be erased.
func strikeFromBacklog(ctx context.Context, store *state.Store, manager string, list []Voiding) error {
	backlog, err := store.Backlog(ctx)
	if err != nil {
		return err
	}
	before := len(backlog.Entries)
	for _, one := range list {
		if slices.Contains(one.Targets.Nodes, manager) {
			backlog.Strike(one.Seq)
		}
	}
	if len(backlog.Entries) == before {
		return nil
	}
	return store.SetBacklog(ctx, backlog, nil)
}
