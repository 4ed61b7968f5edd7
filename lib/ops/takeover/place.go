package takeover

import (
	"context"
	"fmt"

	"iwx/lib/cluster"
	"iwx/lib/ops/queue/catchup"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/ops/setup"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// A server keeps its place in the queue when its role changes. This file carries that from the old state to the new one.

// nextTerm returns the ID and the backlog with which this server becomes the manager of the backup's cluster. The
// backlog is nil if the server is the very one that wrote the backup, and so continues its term.
func (u *unpacked) nextTerm(here *setup.Host, promoted bool) (server string, backlog *state.Backlog, err error) {
	if promoted {
		own, err := here.Store.Journal(here.Identity).Backlog(here.Ctx)
		return here.Identity.NodeID, &own, err
	}
	if u.identity.MachineID == here.Facts.MachineID {
		return u.identity.NodeID, nil, nil
	}
	// Another machine takes the lost manager's name and ID, and starts with the baseline.
	return u.identity.NodeID, &state.Backlog{Start: u.head.Seq + 1}, nil
}

// warnOfBacklog says if the new manager lacks the effects of earlier entries. The status repeats that, and any error.
func warnOfBacklog(here *setup.Host) {
	catchup.Review(here.Ctx, here.Server)
	conditions, _ := catchup.Conditions(here.Ctx, here.Server)
	for _, c := range conditions {
		here.Warnf("%s", c.Detail)
		here.Hint(c.Hint)
	}
}

// owedCommands are the commands that a manager will run once it is a node. Dry runs show them, because the administrator
// may have done the same there by hand.
type owedCommands struct {
	manager string
	lines   []string // each with the number of its entry
}

// readOwed reads them from the state of the manager with that name.
func readOwed(ctx context.Context, store *state.Store, manager string) (owedCommands, error) {
	commands := owedCommands{manager: manager}
	backlog, err := store.Backlog(ctx)
	if err != nil {
		return commands, err
	}
	owed, err := store.Owed(ctx)
	if err != nil {
		return commands, err
	}
	add := func(r *queue.Record) error {
		command, err := queue.DecodeCommand(r.Body)
		if err != nil {
			return err
		}
		commands.lines = append(commands.lines, fmt.Sprintf("%d  %s", r.Seq, command))
		return nil
	}
	for _, entry := range owed {
		if entry.IsPush || entry.Seq == backlog.Begun { // An interrupted entry does not run again.
			continue
		}
		if err := store.Entries(ctx, state.EntryFilter{After: entry.Seq - 1, Last: entry.Seq}, add); err != nil {
			return commands, err
		}
	}
	return commands, nil
}

// print lists the commands, and says how to keep one from running. where names the server on which to do that.
func (o owedCommands) print(here *setup.Host, where string) error {
	if len(o.lines) == 0 {
		return nil
	}
	count := human.Count(len(o.lines), "command", "commands")
	if err := here.Printf("as a node, %s would run %s that it has not run yet:\n", o.manager, count); err != nil {
		return err
	}
	for _, line := range o.lines {
		if err := here.Printf("  %s\n", line); err != nil {
			return err
		}
	}
	here.Hint(fmt.Sprintf("to mark one as done there, run on %s: iwx-queue done %s N", where, o.manager))
	return nil
}

// readPlace returns what this replaced manager has to remember in order to continue where it was.
func (r *rejoining) readPlace() (*setup.FormerManager, error) {
	head, err := r.Store.Head(r.Ctx)
	if err != nil {
		return nil, err
	}
	backlog, err := r.Store.Backlog(r.Ctx)
	if err != nil {
		return nil, err
	}
	owed, err := r.Store.Owed(r.Ctx)
	if err != nil {
		return nil, err
	}
	if len(owed) > 0 {
		if err := tracked.ProtectOwnPushes(r.Ctx, r.Server); err != nil {
			err = fault.Errorf("cannot keep this server's own pushes safe from earlier entries: %w", err)
			return nil, fault.Hint(err, "nothing was changed; fix the cause, then: iwx-standby rejoin")
		}
	}
	former := &setup.FormerManager{Start: backlog.Start}
	former.Head = cluster.WirePosition(head)
	var commands []string
	for _, entry := range owed {
		if entry.Seq == backlog.Begun {
			r.Warnf("entry %d was cut short on this server and will not run again; to check it: iwx-queue show %[1]d", entry.Seq)
			continue
		}
		former.Owed = append(former.Owed, entry.Seq)
		if !entry.IsPush {
			commands = append(commands, fmt.Sprint(entry.Seq))
		}
	}
	if commands != nil {
		r.Notef("as a node, this server runs %s that it has not run yet: %s",
			human.Count(len(commands), "command", "commands"), human.JoinAtMost(commands, 10))
	}
	former.Sites, err = r.Store.SitesHere(r.Ctx)
	return former, err
}

// reportPlace names the entries that this server can no longer run.
func (r *rejoining) reportPlace(answer *cluster.JoinAnswer) {
	if len(answer.Missed) == 0 {
		return
	}
	numbers := lists.Map(answer.Missed, func(seq uint64) string { return fmt.Sprint(seq) })
	r.Warnf("this server will not run %s: %s", human.Count(len(numbers), "entry that has been erased", "entries that have been erased"), human.JoinAtMost(numbers, 10))
	r.Hint("on the manager, queue again what it needs: iwx-queue add --node " + answer.Name + " -- COMMAND")
}
