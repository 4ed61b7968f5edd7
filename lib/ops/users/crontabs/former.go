package crontabs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/shareduser"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// This file deals with the crontabs on nodes, such as those that a takeover by an earlier version has left behind.

// Service is the call in which a node lists the active crontabs of the users that follow the manager.
const Service = "crontabs"

// Limits of such a call.
const (
	statusLimit = 2 * time.Second
	fetchLimit  = time.Minute
)

type question struct {
	Retire []string `json:"retire,omitempty"` // the users whose crontabs the node stops after it has read them
}

type answer struct {
	Crontabs []Crontab `json:"crontabs"`
	Error    string    `json:"error,omitempty"`
}

// Serve returns a node's Service.
func Serve(server *local.Server) channel.Service {
	return channel.Answering(func(ctx context.Context, q question) answer {
		list, err := handOver(ctx, server, q.Retire)
		if err != nil {
			return answer{Error: fault.Message(err)}
		}
		return answer{Crontabs: list}
	})
}

// handOver returns a node's crontabs of shared users, and retires those of some users.
func handOver(ctx context.Context, server *local.Server, retire []string) ([]Crontab, error) {
	dir := spoolOf(server.Root)
	list, err := dir.read(active)
	if err != nil || len(list) == 0 {
		return nil, err
	}
	following, err := server.Store.FollowingUsers(ctx)
	if err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(crontab Crontab) bool {
		return !slices.Contains(following, shareduser.Escape(crontab.User))
	})
	for _, crontab := range list {
		if !slices.Contains(retire, crontab.User) {
			continue
		}
		if err := dir.rename(crontab.User, active, retired); err != nil {
			return nil, err
		}
	}
	return list, nil
}

func ask(ctx context.Context, server *local.Server, node *cluster.Node, q question, limit time.Duration) ([]Crontab, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var a answer
	if err := channel.Ask(ctx, server.Run, node, Service, q, &a); err != nil {
		return nil, err
	}
	if a.Error != "" {
		return nil, errors.New(a.Error)
	}
	return a.Crontabs, nil
}

func usersOf(list []Crontab) (names []string) {
	for _, crontab := range list {
		names = append(names, crontab.User)
	}
	return names
}

// Conditions names the former managers that still run crontabs of shared users.
func Conditions(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	lastOrder, err := server.Store.LastUserOrder(ctx)
	if err != nil || lastOrder == 0 {
		return nil, err
	}
	terms, err := server.Store.Terms(ctx)
	if err != nil || len(terms) < 2 {
		return nil, err
	}
	nodes, err := server.Store.Statuses(ctx)
	if err != nil {
		return nil, err
	}
	var list []condition.Condition
	for _, node := range nodes {
		wasManager := slices.ContainsFunc(terms, func(term cluster.Term) bool { return term.Server == node.ID })
		if !wasManager || node.ID == server.Identity.NodeID || !node.SilentSince.IsZero() {
			continue
		}
		left, err := ask(ctx, server, &node, question{}, statusLimit)
		if err != nil || len(left) == 0 { // A node that is down has its own condition, and an earlier version cannot answer.
			continue
		}
		list = append(list, condition.Condition{
			Kind: condition.KindCron, Item: node.Name, State: "left behind", Severity: condition.Warning,
			Detail: fmt.Sprintf("the former manager %s still runs the crontabs of %s, which no backup or standby has",
				node.Name, human.JoinAtMost(usersOf(left), 5)),
			Hint: "iwx-standby fetch-crontabs " + node.Name,
		})
	}
	return list, nil
}

// Fetch moves the crontabs of shared users from a node to the manager, and returns the names of those users. It changes
// nothing if one of them has a different crontab on the manager.
func Fetch(ctx context.Context, server *local.Server, node *cluster.Node) ([]string, error) {
	offered, err := ask(ctx, server, node, question{}, fetchLimit)
	if err != nil {
		return nil, fmt.Errorf("cannot read the crontabs on %s: %w", node.Name, err)
	}
	if len(offered) == 0 {
		return nil, nil
	}
	uids, err := sharedUsers(ctx, server)
	if err != nil {
		return nil, err
	}
	own, err := Collect(ctx, server)
	if err != nil {
		return nil, err
	}
	for _, crontab := range offered {
		if _, isShared := uids[crontab.User]; !isShared {
			err := fault.New(fault.Failed, "nothing was changed, because the manager has no shared user %.80q", crontab.User)
			return nil, fault.Hint(err, "iwx-node users push --dry-run")
		}
		if present := find(own.Crontabs, crontab.User); present != nil && !bytes.Equal(present.Text, crontab.Text) {
			err := fault.New(fault.Failed, "nothing was changed, because %s has different crontabs here and on %s", crontab.User, node.Name)
			return nil, fault.Hint(err, "merge them here: crontab -e -u %s\nthen, on %s: crontab -r -u %[1]s", crontab.User, node.Name)
		}
	}

	// The node stops them first, so that they never run twice.
	names := usersOf(offered)
	dir := spoolOf(server.Root)
	if _, err := ask(ctx, server, node, question{Retire: names}, fetchLimit); err != nil {
		return nil, fault.Hint(fmt.Errorf("cannot stop the crontabs on %s: %w", node.Name, err),
			"any that it has stopped are there as %s", dir.path("USER", retired))
	}
	for _, crontab := range offered {
		crontab.UID = uids[crontab.User]
		if err := dir.writeWaiting(crontab); err != nil {
			return nil, fault.Hint(err, "%s keeps them as %s", node.Name, dir.path("USER", retired))
		}
	}
	return names, nil
}
