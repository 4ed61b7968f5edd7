package users

import (
	"context"
	"maps"
	"slices"
	"time"

	"iwx/lib/cluster/channel"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/shareduser"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// This file has the administrator's decisions: which side is right, and whether users follow at all.

// Service is the name of the call by which a manager gets password hashes back from a node.
const Service = "passwords"

// askLimit is the time that a node has to answer it.
const askLimit = 30 * time.Second

// question asks for the hashes of some users.
type question struct {
	Key     queue.DigestKey     `json:"key"`
	Records []shareduser.Record `json:"records"`
}

// Serve returns the node's side of Service.
func Serve(root string) channel.Service {
	return channel.Answering(func(_ context.Context, q question) [][]byte {
		hashes, _ := hashesOf(root, q.Key, q.Records) // The manager then asks the next node.
		return hashes
	})
}

// review compares the manager's accounts, even if they do not follow yet.
func (p *Publisher) review(ctx context.Context) (*comparison, error) {
	before, err := p.Server.Store.UserReview(ctx)
	if err != nil {
		return nil, err
	}
	if before.Scope == nil {
		before.Scope = currentScope(p.Server)
	}
	return p.compare(ctx, before, false)
}

// reviewIntact is like review, but fails if the account files are damaged.
func (p *Publisher) reviewIntact(ctx context.Context) (*comparison, error) {
	found, err := p.review(ctx)
	if err != nil {
		return nil, err
	}
	if found.damaged != nil {
		return nil, fault.Hint(fault.New(fault.Failed, "cannot push the users: %s", found.review.Damage[0]), "%s", damageRemedy)
	}
	return found, nil
}

// describe prints a line for each change.
func (p *Publisher) describe(changes []shareduser.Record) error {
	for _, change := range changes {
		verb := "change"
		if old, isKnown := p.published[change.Key()]; change.Deleted {
			verb = "delete"
		} else if !isKnown || old.Deleted && !old.Kept {
			verb = "create"
		}
		if err := p.Server.Printf("%s %s\n", verb, change.Key()); err != nil {
			return err
		}
	}
	return nil
}

// Push gives the nodes all shared users as the manager has them now, and lets them follow from then on. It prints the
// changes, and asks before it queues them.
func Push(ctx context.Context, server *local.Server, dryRun, yes bool) error {
	p := &Publisher{Server: server}
	shown, err := p.reviewIntact(ctx)
	if err != nil {
		return err
	}
	if err := p.describe(slices.Concat(shown.changes, shown.doubts)); err != nil || dryRun {
		return err
	}
	if err := server.Confirm(yes, "give the nodes this server's users and passwords?"); err != nil {
		return err
	}
	held, err := lock(ctx, server)
	if err != nil {
		return err
	}
	defer held.Close()
	found, err := p.reviewIntact(ctx)
	if err != nil {
		return err
	}
	review := found.review
	review.Held = slices.DeleteFunc(review.Held, func(key string) bool { return slices.Contains(review.Unconfirmed, key) })
	review.Unconfirmed, review.Discarded = nil, false

	order := shareduser.Order{Records: slices.Collect(maps.Values(found.records))}
	for _, change := range slices.Concat(found.changes, found.doubts) {
		if change.Deleted {
			order.Records = append(order.Records, change)
		}
	}
	sortByKey(order.Records)
	order.All = append(append([]string{}, review.Held...), slices.Sorted(maps.Keys(found.records))...)
	seq, err := p.queue(ctx, order, review)
	if err != nil {
		return err
	}
	if err := server.Store.SetSharesUsers(ctx, true); err != nil {
		return err
	}
	server.Poke()
	server.Notef("queued as %d; the users on the shares follow this server from now on", seq)
	return nil
}

// Pull gives the manager the nodes' version of the users whose changes it holds back.
func Pull(ctx context.Context, server *local.Server) error {
	isOn, err := server.Store.SharesUsers(ctx)
	if err != nil {
		return err
	}
	if !isOn {
		return fault.Hint(fault.New(fault.Failed, "users do not follow the manager in this cluster"), "to start that: iwx-node users push")
	}
	held, err := lock(ctx, server)
	if err != nil {
		return err
	}
	defer held.Close()
	p := &Publisher{Server: server}
	found, err := p.review(ctx)
	if err != nil {
		return err
	}
	if found.review.Discarded {
		return fault.Hint(fault.New(fault.Failed, "the entries that had the nodes' users were discarded"),
			"correct the users on this server, then run: iwx-node users push")
	}
	var rows []shareduser.Row
	for _, doubt := range found.doubts {
		if record, isKnown := p.published[doubt.Key()]; isKnown {
			rows = append(rows, shareduser.Row{Record: record, Installed: doubt.ID})
		} else {
			server.Warnf("only this server has %s; delete it here, or run: iwx-node users push", doubt.Key())
		}
	}
	if rows == nil {
		server.Notef("nothing to do: this server lacks no change of a user")
		return nil
	}
	passwords, err := askNodes(ctx, server, rows)
	if err != nil {
		return err
	}
	files, err := shareduser.Open(ctx, server.Root)
	if err != nil {
		return err
	}
	defer files.Close()
	if _, err := edit(ctx, server, files, rows, passwords, nil); err != nil {
		return err
	}
	if err := files.Save(ctx); err != nil {
		return err
	}
	if problems := problemsOf(rows); problems != nil {
		return fault.Hint(fault.New(fault.Failed, "%s", human.JoinAtMost(problems, 5)), "%s", conflictRemedy)
	}
	server.Notef("restored %s from the nodes", human.Count(len(rows), "user or group", "users and groups"))
	return nil
}

// askNodes gets the passwords of the rows from the nodes. It fails unless it finds all of them.
func askNodes(ctx context.Context, server *local.Server, rows []shareduser.Row) (*passwords, error) {
	key, err := digestKey(server)
	if err != nil {
		return nil, err
	}
	nodes, err := server.Store.Statuses(ctx)
	if err != nil {
		return nil, err
	}
	found := &passwords{local.Secrets{Key: key}}
	missing := found.missing(rows)
	for i := range nodes {
		for part := range slices.Chunk(recordsOf(missing), recordsPerOrder) {
			var hashes [][]byte
			limited, cancel := context.WithTimeout(ctx, askLimit)
			_ = channel.Ask(limited, server.Run, &nodes[i], Service, question{key, part}, &hashes) // Another node may answer.
			cancel()
			found.Add(hashes)
		}
		missing = found.missing(missing)
	}
	if len(missing) > 0 {
		return nil, fault.Hint(fault.New(fault.Failed, "nothing was changed, since no node that answers has the password of %s", missing[0].Key()),
			"try again once a node is current: iwx-node status")
	}
	return found, nil
}

// Stop ends the following. Every server keeps the accounts that it has.
func Stop(ctx context.Context, server *local.Server) error {
	isOn, err := server.Store.SharesUsers(ctx)
	if err != nil {
		return err
	}
	if !isOn {
		server.Notef("nothing to do: users do not follow the manager in this cluster")
		return nil
	}
	held, err := lock(ctx, server)
	if err != nil {
		return err
	}
	defer held.Close()
	p := &Publisher{Server: server}
	if err := p.load(ctx); err != nil {
		return err
	}
	var order shareduser.Order
	for _, record := range p.published {
		if !record.Deleted {
			order.Records = append(order.Records, deletionOf(record, true))
		}
	}
	sortByKey(order.Records)
	review, err := server.Store.UserReview(ctx)
	if err != nil {
		return err
	}
	if order.Records != nil {
		if _, err := p.queue(ctx, order, state.UserReview{Epoch: review.Epoch, Discards: review.Discards}); err != nil {
			return err
		}
	}
	if err := server.Store.SetSharesUsers(ctx, false); err != nil {
		return err
	}
	server.Poke()
	server.Notef("users no longer follow this server; the nodes keep those that they have")
	return nil
}
