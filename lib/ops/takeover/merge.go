package takeover

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/standby/stranded"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/systemd"
)

// ownLog has the records of this node beyond a backup, and its attempts at them.
type ownLog struct {
	node     string
	records  []queue.Record
	status   cluster.Status
	attempts []cluster.Attempt
	items    []converge.Item // applied to this server
}

// ownLog reads what the new manager needs of this node's state: the applied items of its profile, its records
// beyond the end of the backup (after), and its attempts at them. If the node's log lacks that position,
// there are no records.
func (p *promotion) ownLog(after queue.Position) (*ownLog, error) {
	journal := p.Store.Journal(p.Identity)
	saved, err := journal.Load(p.Ctx)
	if err != nil {
		return nil, err
	}
	own := &ownLog{node: p.Identity.NodeID, status: cluster.Status{State: cluster.TroubleDiverged, Epoch: saved.Epoch, Done: saved.State.Done, Head: saved.Position.Seq}}
	profile, err := p.Store.Profile().Load(p.Ctx)
	if err != nil {
		return nil, err
	}
	for _, item := range profile.Begun {
		switch item.Kind {
		case standby.Kind, statebackup.CopyKind: // the manager would remove the key and the backups
		case cluster.KindManager, desired.KindWatch, alert.Kind, failover.Kind: // only nodes know them, and they leave nothing
		default:
			own.items = append(own.items, item)
		}
	}
	if at, err := p.Store.PositionAt(p.Ctx, after.Seq); err != nil || at != after {
		return own, err // an epoch began since the backup: the other nodes have the rest
	}

	// Read the records, page by page.
	for last := after.Seq; ; last = own.records[len(own.records)-1].Seq {
		records, err := p.Store.Records(p.Ctx, last, pageOfLog, queue.MaxPage)
		if err != nil {
			return nil, err
		}
		if len(records) == 0 {
			break
		}
		own.records = append(own.records, records...)
	}
	if len(own.records) == 0 {
		return own, nil
	}

	// The manager's log lacks these records, so take them out of the status. Read the attempts at them.
	own.status.DropEntriesFrom(own.records[0].Seq)
	id, err := journal.Before(p.Ctx, own.records[0].Seq)
	for err == nil {
		var attempts []cluster.Attempt
		if attempts, id, err = journal.Unreported(p.Ctx, id, pageOfLog); len(attempts) == 0 {
			break
		}
		own.attempts = append(own.attempts, attempts...)
	}
	return own, err
}

const pageOfLog = 1000 // records or attempts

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
func (p *promotion) recoverOwn(node string) error {
	u := p.backup
	unseal := func(sealed []byte) ([]byte, error) { return statebackup.Unseal(p.key, sealed) }
	at, by := p.Now().UnixMilli(), "the promotion of "+p.Identity.Name
	recovery, err := u.store.Recover(p.Ctx, at, by, dryRun, unseal)
	if err != nil || recovery == nil || recovery.FirstLostChange > 0 || len(recovery.Lost) > 0 {
		return nil
	}
	if recovery.Settings != "" {
		if u.config, err = conf.Parse("the manager's iwx.toml", []byte(recovery.Settings)); err != nil {
			return err
		}
		if err := u.setSettings([]byte(recovery.Settings)); err != nil {
			return err
		}
	}
	if _, err := u.store.Recover(p.Ctx, at, by, forReal, unseal); err != nil {
		return err
	}
	p.recovered = len(recovery.Records)
	return u.store.AwaitNodes(p.Ctx, node)
}

const dryRun, forReal = true, false

// awaitNodes waits up to --timeout until the other nodes have connected and sent the records that the backup
// lacks. If the time runs out, it only warns.
func (p *promotion) awaitNodes() error {
	p.Notef("this server now serves the sites; waiting for the other nodes")
	var waiting []string
	late, err := p.Wait(p.Ctx, p.known.Timeout, func() (bool, error) {
		nodes, err := p.Store.Statuses(p.Ctx)
		waiting = nil
		for i := range nodes {
			if n := &nodes[i]; n.ID != p.stored.Node && (n.NotConnected() || n.Diverged() && (n.Tail.First == 0 || n.Tail.Last.Seq < n.Status.Head)) {
				waiting = append(waiting, n.Name)
			}
		}
		return len(waiting) == 0, err
	})
	if late {
		p.Warnf("no connection within %s from: %s; entries that only these nodes have may be lost", human.Duration(p.known.Timeout), strings.Join(waiting, ", "))
		p.Notef("hint: when they are back: iwx-node status; if they are gone: iwx-queue accept %s", strings.Join(waiting, " "))
	}
	return err
}

// merge recovers the records and settings that came after the backup, and reports what was lost.
func (p *promotion) merge() error {
	key, err := standby.Key(p.StandbyKey).Read()
	if err != nil {
		return err
	}
	unseal := func(sealed []byte) ([]byte, error) { return statebackup.Unseal(key, sealed) }
	by := "the promotion of " + p.Identity.Name
	at := p.Now().UnixMilli()
	recovery, err := p.Store.Recover(p.Ctx, at, by, dryRun, unseal)
	if err == nil && recovery != nil {
		// Put the settings back first: a later run finds nothing to recover.
		if err := p.RecoverSettings(p.Ctx, recovery.Settings); err != nil {
			return err
		}
		recovery, err = p.Store.Recover(p.Ctx, at, by, forReal, unseal)
	}
	if err != nil {
		return fault.Hint(err, "%s", cmp.Or(fault.HintOf(err), "iwx-queue recover --dry-run"))
	}
	p.enableUnits()

	// The mirror is the share from here on. If this server becomes the standby again, it has to copy all files once.
	if err := standby.Forget(mirrorDir(p.Server)); err != nil {
		return err
	}
	if recovery != nil {
		p.recovered += len(recovery.Records)
	}
	unless := ", unless the old manager made some that no reachable node received"
	if former, _ := stranded.InventoryOf(mirrorDir(p.Server)).Former(); former != nil && former.Planned {
		unless = ""
	}
	switch {
	case p.recovered == 0:
		p.Notef("no configuration changes were lost%s", unless)
	case recovery != nil && (recovery.FirstLostChange > 0 || len(recovery.Lost) > 0):
		p.Warnf("configuration changes were lost: no reachable node has the contents of %s", human.JoinAtMost(lostRecords(recovery), 10))
	default:
		p.Notef("no configuration changes were lost%s: %s came after the backup", unless, human.Count(p.recovered, "record", "records"))
	}
	return p.enter(Merged)
}

// finish stops treating this server as a node, serves all sites, and prints what to do next.
func (p *promotion) finish() error {
	former, _ := stranded.InventoryOf(mirrorDir(p.Server)).Former() // inviteFormer reports the error
	name := cmp.Or(former, &stranded.Former{}).Name
	if err := p.Store.FinishPromotion(p.Ctx, name, "the promotion of "+p.Identity.Name, p.Now()); err != nil {
		return err
	}
	if err := p.inviteFormer(); err != nil {
		return err
	}
	if err := atomicfile.Remove(p.StandbyKey); err != nil {
		return err
	}
	p.Poke()
	serveSites(p.Host)          // this node may not have replayed the last changes
	_ = warnOfLostSites(p.Host) // created after the last run of the mirror
	warnOfBacklog(p.Host)
	p.Notef("next, on the old manager, to make it the standby and recover its stranded mail and files: iwx-standby rejoin")
	p.Notef("if it is gone for good, choose another standby: iwx-node edit NAME --standby")
	if err := p.enter(Done); err != nil {
		return err
	}
	if p.databases == nil { // an earlier run has merged
		return p.promoteLateReplica()
	}
	p.databases.report()
	if p.Config.Database.Server != "" && !p.Sandboxed() { // The snapshot stores what this server received as a replica.
		_ = systemd.Do(p.Ctx, "start --no-block", "iwx-snapshot.service") // Otherwise its timer does that within the hour.
	}
	return nil
}

// recheck promotes a replica that could not be promoted together with this server.
func (p *promotion) recheck() error {
	p.Notef("already %s", p.Description())
	if p.known.DryRun {
		return nil
	}
	return cmp.Or(p.promoteLateReplica(), atomicfile.Remove(p.StandbyKey)) // an interrupted run of schema 24 may have left the key
}

// lostRecords lists the numbers of the records that a recovery could not bring back, for a message.
func lostRecords(recovery *state.Recovery) (list []string) {
	if recovery.FirstLostChange > 0 {
		list = append(list, fmt.Sprintf("%d and all changes after it", recovery.FirstLostChange))
	}
	for _, seq := range recovery.Lost {
		list = append(list, fmt.Sprint(seq))
	}
	return list
}
