package takeover

import (
	"context"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/conf"
)

// ownLog is what the new manager needs of the state that it had as a node.
type ownLog struct {
	node     string
	records  []queue.Record // those beyond the backup
	status   cluster.Status
	attempts []cluster.Attempt // at those records
	items    []converge.Item   // applied to this server
}

const pageOfLog = 1000 // records or attempts

// ownLog reads this node's state. after is the end of the backup.
func (p *promotion) ownLog(after queue.Position) (*ownLog, error) {
	saved, err := p.Store.Journal(p.Identity).Load(p.Ctx)
	if err != nil {
		return nil, err
	}
	own := &ownLog{
		node:   p.Identity.NodeID,
		status: cluster.Status{State: cluster.TroubleDiverged, Epoch: saved.Epoch, Done: saved.State.Done, Head: saved.Position.Seq},
	}
	own.items, err = p.ownItems()
	if err != nil {
		return nil, err
	}
	own.records, err = p.ownRecords(after)
	if err != nil {
		return nil, err
	}
	if len(own.records) == 0 {
		return own, nil
	}
	first := own.records[0].Seq
	own.status.DropEntriesFrom(first) // The manager's log lacks them.
	own.attempts, err = p.ownAttempts(first)
	return own, err
}

// ownItems returns the applied items of this node's profile that a manager has to know about.
func (p *promotion) ownItems() ([]converge.Item, error) {
	profile, err := p.Store.Profile().Load(p.Ctx)
	if err != nil {
		return nil, err
	}
	var items []converge.Item
	for _, item := range profile.Begun {
		switch item.Kind {
		case standby.Kind, statebackup.CopyKind: // the manager would remove the key and the backups
		case cluster.KindManager, desired.KindWatch, alert.Kind, failover.Kind: // only nodes know them, and they leave nothing
		default:
			items = append(items, item)
		}
	}
	return items, nil
}

// ownRecords returns the records of this node that follow a position. There are none if its log lacks that position.
func (p *promotion) ownRecords(after queue.Position) ([]queue.Record, error) {
	own, err := p.Store.PositionAt(p.Ctx, after.Seq)
	if err != nil {
		return nil, err
	}
	if own != after { // This node is behind the backup, or an epoch has begun since. The other nodes have the rest.
		return nil, nil
	}
	var records []queue.Record
	last := after.Seq
	for {
		page, err := p.Store.Records(p.Ctx, last, pageOfLog, queue.MaxPage)
		if err != nil {
			return nil, err
		}
		if len(page) == 0 {
			return records, nil
		}
		records = append(records, page...)
		last = page[len(page)-1].Seq
	}
}

// ownAttempts returns this node's attempts at the entries from first on.
func (p *promotion) ownAttempts(first uint64) ([]cluster.Attempt, error) {
	journal := p.Store.Journal(p.Identity)
	after, err := journal.Before(p.Ctx, first)
	if err != nil {
		return nil, err
	}
	var attempts []cluster.Attempt
	for {
		page, last, err := journal.Unreported(p.Ctx, after, pageOfLog)
		if err != nil {
			return nil, err
		}
		if len(page) == 0 {
			return attempts, nil
		}
		attempts = append(attempts, page...)
		after = last
	}
}

// add saves the records and attempts in store, the manager's state, as if the node had sent them. It also
// saves the items that are applied to this server.
func (o *ownLog) add(ctx context.Context, store *state.Store, now time.Time) error {
	if err := store.Profile().Replace(ctx, o.items); err != nil {
		return err
	}
	if len(o.records) == 0 {
		return nil
	}
	last := cluster.WirePosition(o.records[len(o.records)-1].Position())
	if err := store.SaveTail(ctx, o.node, cluster.Tail{First: o.records[0].Seq, Last: last}, o.records); err != nil {
		return err
	}
	return store.SaveReport(ctx, o.node, now, o.status, o.attempts)
}

// recoverOwn applies the changes in this node's own log to the future state, before anything is served from it: the
// backup can be a day old, and mail for newer accounts would bounce. If that needs entries that only other nodes have,
// it leaves everything to merge.
func (p *promotion) recoverOwn() error {
	u := p.backup
	plan, err := p.mergeInto(u.store, dryRun)
	if err != nil || plan == nil || len(lostRecords(plan)) > 0 {
		return nil // If the error remains, merge reports it.
	}
	if plan.Settings != "" {
		u.config, err = conf.Parse("the manager's iwx.toml", []byte(plan.Settings))
		if err != nil {
			return err
		}
		if err := u.setSettings([]byte(plan.Settings)); err != nil {
			return err
		}
	}
	if _, err := p.mergeInto(u.store, forReal); err != nil {
		return err
	}
	p.recovered = len(plan.Records)
	return nil
}
