package takeover

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/backup"
	"iwx/lib/cluster/standby"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/queue"
	"iwx/lib/snapshot"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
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
func (here *server) ownLog(after queue.Position) (*ownLog, error) {
	journal := here.Store.Journal(here.Identity)
	saved, err := journal.Load(here.Ctx)
	if err != nil {
		return nil, err
	}
	own := &ownLog{node: here.Identity.NodeID, status: cluster.Status{State: cluster.TroubleDiverged, Epoch: saved.Epoch, Done: saved.State.Done, Head: saved.Position.Seq}}
	profile, err := here.Store.Profile().Load(here.Ctx)
	if err != nil {
		return nil, err
	}
	for _, item := range profile.Begun {
		switch item.Kind {
		case standby.Kind, backup.CopyKind: // the manager would remove the key and the backups
		case desired.KindManager, desired.KindWatch, alert.Kind: // only nodes know them, and they leave nothing
		default:
			own.items = append(own.items, item)
		}
	}
	if at, err := here.Store.PositionAt(here.Ctx, after.Seq); err != nil || at != after {
		return own, err // an epoch began since the backup: the other nodes have the rest
	}

	// Read the records, page by page.
	for last := after.Seq; ; last = own.records[len(own.records)-1].Seq {
		records, err := here.Store.Records(here.Ctx, last, pageOfLog, queue.MaxPage)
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
	id, err := journal.Before(here.Ctx, own.records[0].Seq)
	for err == nil {
		var attempts []cluster.Attempt
		if attempts, id, err = journal.Unreported(here.Ctx, id, pageOfLog); len(attempts) == 0 {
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

// mergeLogs is the last step of a promotion. It recovers the records and settings that came after the backup,
// ends this server's membership as a node (ownID), and prints what was lost.
func (here *server) mergeLogs(ownID string) error {
	key, err := standby.Key(here.StandbyKey).Read()
	if err != nil {
		return err
	}
	unseal := func(sealed []byte) ([]byte, error) { return backup.Unseal(key, sealed) }
	by := "the promotion of " + here.Identity.Name
	at := here.Now().UnixMilli()
	const dryRun, forReal = true, false
	recovery, err := here.Store.Recover(here.Ctx, at, by, dryRun, unseal)
	if err == nil && recovery != nil {
		// Put the settings back first: a later run finds nothing to recover.
		if err := local.PutSettingsBack(here, here.Paths.Config, recovery.Settings); err != nil {
			return err
		}
		recovery, err = here.Store.Recover(here.Ctx, at, by, forReal, unseal)
	}
	if err != nil {
		return fault.Hint(err, "%s", cmp.Or(fault.HintOf(err), "iwx-queue recover --dry-run"))
	}
	// The mirror is the share from here on. If this server becomes the standby again, it has to copy all files once.
	if err := standby.Forget(filepath.Join("/", here.Root, here.Config.Standby.Directory)); err != nil {
		return err
	}
	if err := here.Store.EndMembership(here.Ctx, ownID, cluster.Deleted, by, here.Now()); err != nil {
		return err
	}
	if err := os.Remove(here.StandbyKey); err != nil {
		return err
	}
	here.Poke()
	here.serveSites() // this node may not have replayed the last changes
	switch {
	case recovery == nil:
		here.Notef("no change of the cluster was lost")
	case recovery.FirstLostChange > 0 || len(recovery.Lost) > 0:
		here.Warnf("changes of the cluster are lost: no node that could be asked has the text of %s", cli.JoinAtMost(lostRecords(recovery), 10))
	default:
		here.Notef("no change of the cluster was lost: %s came after the backup", cli.Count(len(recovery.Records), "record", "records"))
	}
	if lost, err := snapshot.LostSites(here.Ctx, here.Server); err == nil && len(lost) > 0 { // made after the last run of the mirror
		here.Warnf("%s", setup.LostFiles(lost))
		here.Notef("hint: bring them back: iwx-site recover --all; or from your own backup, and then: iwx-site sync --all")
	}
	here.Notef("next: iwx-node status; then make another node the standby: iwx-node edit NAME --standby")
	here.Notef("the old manager, once it is on: iwx-cluster-setup reset --force, there; iwx-cluster-setup(8) has the commands that make it the next standby")
	return nil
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
