package entries

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/users"
	"iwx/lib/queue"
	"iwx/lib/shareduser"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// MaxBatch limits the commands that are queued together, and the entries in a range.
const MaxBatch = 100_000

// WhileIdle says what becomes of the queue while the manager's daemon is not running; see local.Server.WarnIfDown.
const WhileIdle = "nodes will replay entries once it is running"

// Batch is a list of entries for the same nodes, which are queued together or not at all.
type Batch struct {
	Server   *local.Server
	Targets  queue.Targets
	Nodes    []cluster.Node // the members among the targets, as state.Store.Positions has them
	Drafts   []state.Draft
	Voids    []state.Draft     // appended after the entries, in the same transaction
	Retry    map[string]uint64 // halted nodes that try their entry again afterwards, by ID
	Remarks  []string          // printed after the numbers
	Warnings []string          // likewise, even if Quiet is set
	Quiet    bool              // only warnings are printed
	First    queue.OpID        // the number of the first entry, once it is queued

	// Append adds the records to the log in place of state.Store.Append, unless it is nil.
	Append func(ctx context.Context, drafts ...state.Draft) (queue.OpID, error)

	namesManager bool // see RemarkOnManager
}

// NewBatch returns an empty batch for the audience. It fails if that names an unknown node.
func NewBatch(ctx context.Context, server *local.Server, audience Audience) (*Batch, error) {
	members, err := server.Store.Positions(ctx)
	if err != nil {
		return nil, err
	}
	targets, nodes, err := audience.targets(members)
	return &Batch{Server: server, Targets: targets, Nodes: nodes}, err
}

// Add appends a command to the batch. It fails if the command is too large for an entry.
func (b *Batch) Add(command *queue.Command) error {
	body, err := command.Encode()
	if err != nil {
		return err
	}
	b.Drafts = append(b.Drafts, state.Draft{Kind: queue.KindCommand, Targets: b.Targets, Body: body, Sensitive: command.Sensitive})
	return nil
}

// Queue appends the entries to the log in one transaction, wakes the daemon, and says what it has queued.
func (b *Batch) Queue(ctx context.Context) error {
	if err := b.queueUsersFirst(ctx); err != nil {
		return err
	}
	appendRecords := b.Append
	if appendRecords == nil {
		appendRecords = b.Server.Store.Append
	}
	first, err := appendRecords(ctx, slices.Concat(b.Drafts, b.Voids)...)
	if err != nil {
		return err
	}
	b.First = first
	if len(b.Retry) > 0 {
		if err := b.Server.Store.Retry(ctx, b.Retry, b.Server.Now()); err != nil {
			b.Server.Warnf("the halted nodes will only retry at their usual time: %v", err)
		}
	}
	b.Server.Poke()
	b.announce(ctx, "queued as "+b.Numbers())
	return nil
}

// queueUsersFirst queues the latest changes of users, since the entries may need them. It refuses only while the accounts
// are locked. Any other failure, such as a node that is too old, may take a queued command to repair.
func (b *Batch) queueUsersFirst(ctx context.Context) error {
	err := users.Publish(ctx, b.Server)
	if errors.Is(err, shareduser.ErrLocked) {
		return fault.Hint(fault.New(fault.Failed, "nothing was queued, since changed users must go first: %w", err),
			"try again when that program has finished")
	}
	if err != nil {
		b.Server.Warnf("the nodes will lack the latest changes of users: %s", fault.Message(err))
	}
	return nil
}

// Last returns the number of the last entry of a queued batch.
func (b *Batch) Last() uint64 { return b.First.Seq + uint64(len(b.Drafts)) - 1 }

// Numbers returns the numbers of a queued batch, such as "42" or "42-45".
func (b *Batch) Numbers() string {
	if b.Last() > b.First.Seq {
		return fmt.Sprintf("%d-%d", b.First.Seq, b.Last())
	}
	return fmt.Sprint(b.First.Seq)
}

// announce prints what was queued and for which nodes, unless the batch is quiet. It always prints the warnings.
func (b *Batch) announce(ctx context.Context, what string) {
	if !b.Quiet {
		b.Server.Notef("%s%s", what, b.describeNodes())
		for _, remark := range b.Remarks {
			b.Server.Notef("%s", remark)
		}
		if b.namesManager {
			b.Server.Notef("%s", b.remarkOnManager())
		}
	}
	b.Server.WarnAll(b.Warnings)
	if len(b.Nodes) > 0 {
		b.Server.WarnIfDown(WhileIdle)
	} else if away := b.formerManagers(ctx); away != nil {
		b.Server.Notef("it will run on %s after iwx-standby rejoin", NameList(away))
	} else if b.Targets.Scope != queue.ScopeBaseline {
		b.Server.Warnf("there are no nodes yet, and nodes that join later will not replay it")
		b.Server.Hint("to include future nodes, queue it again with --baseline")
	}
}

// formerManagers returns the replaced managers that have not rejoined yet.
func (b *Batch) formerManagers(ctx context.Context) []cluster.Node {
	managers, _ := b.Server.Store.Managers(ctx) // It is only for a note.
	return lists.Filter(managers, func(n cluster.Node) bool { return n.ID != b.Server.Identity.NodeID })
}

// describeNodes returns the end of the sentence that announces the batch, such as " for 2 nodes".
func (b *Batch) describeNodes() string {
	present := " for " + CountNodes(len(b.Nodes)) + AtATime(b.Targets)
	switch {
	case b.Targets.Scope == queue.ScopeBaseline && len(b.Nodes) == 0:
		return " for nodes that join later"
	case b.Targets.Scope == queue.ScopeBaseline:
		return present + ", and those that join later"
	case len(b.Nodes) > 0:
		return present
	}
	return ""
}
