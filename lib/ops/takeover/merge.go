package takeover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/standby/stranded"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/systemd"
)

// awaitNodes waits up to --timeout until the other nodes have connected, and have sent the records that the backup
// lacks. If the time runs out, merge says what is missing.
func (p *promotion) awaitNodes() error {
	p.Notef("this server now serves as the manager; waiting for the other nodes")
	return p.awaitRecords(func(id string) bool { return id != p.stored.Node })
}

// awaitRecords waits up to --timeout until none of the chosen nodes owes the manager any records.
func (p *promotion) awaitRecords(isChosen func(id string) bool) error {
	owes := func(n cluster.Node) bool { return isChosen(n.ID) && n.OwesRecords() }
	_, err := p.Wait(p.Ctx, p.known.Timeout, func() (bool, error) {
		nodes, err := p.Store.Statuses(p.Ctx)
		if err != nil {
			return false, err
		}
		return !slices.ContainsFunc(nodes, owes), nil
	})
	return err
}

// losses is what the recoveries of a promotion could not bring back.
type losses struct {
	records []string // see lostRecords
	others  []string // the IDs of the nodes whose log has another history
}

// merge recovers the records and settings that came after the backup, and reports what is missing.
func (p *promotion) merge() error {
	key, err := standby.Key(p.StandbyKey).Read()
	if err != nil {
		return err
	}
	p.key = key
	lost, err := p.recoverAll()
	if err != nil {
		return fault.Hint(err, "%s", cmp.Or(fault.HintOf(err), "iwx-queue recover --dry-run"))
	}
	p.enableUnits()

	// The mirror is the share from here on. If this server becomes the standby again, it has to copy all files once.
	if err := standby.Forget(mirrorDir(p.Server)); err != nil {
		return err
	}
	if err := p.reportMerge(lost); err != nil {
		return err
	}
	return p.enter(Merged)
}

// recoverAll recovers what the nodes have sent. A node that joined after the backup can only connect after that, and
// may have more, so it gets a round of its own.
func (p *promotion) recoverAll() (losses, error) {
	var lost losses
	for {
		recovery, err := p.recoverSent()
		if err != nil || recovery == nil {
			return lost, err
		}
		p.recovered += len(recovery.Records)
		lost.records = append(lost.records, lostRecords(recovery)...)
		lost.others = recovery.Others
		if len(recovery.Joined) == 0 || len(recovery.Others) > 0 {
			return lost, nil
		}
		p.Poke()
		p.Notef("waiting for the nodes that joined after the backup")
		hasJoined := func(id string) bool { return slices.Contains(recovery.Joined, id) }
		if err := p.awaitRecords(hasJoined); err != nil {
			return lost, err
		}
	}
}

// recoverSent recovers the records that the nodes have sent so far. It returns nil if there are none.
func (p *promotion) recoverSent() (*state.Recovery, error) {
	plan, err := p.mergeInto(p.Store, dryRun)
	if err != nil || plan == nil {
		return nil, err
	}
	// Put the settings back first: a later run finds nothing to recover.
	if err := p.RecoverSettings(p.Ctx, plan.Settings); err != nil {
		return nil, err
	}
	return p.mergeInto(p.Store, forReal)
}

const dryRun, forReal = true, false

// mergeInto calls Merge of the manager's state, with the standby's key.
func (p *promotion) mergeInto(store *state.Store, dryRun bool) (*state.Recovery, error) {
	unseal := func(sealed []byte) ([]byte, error) { return statebackup.Unseal(p.key, sealed) }
	return store.Merge(p.Ctx, p.Now().UnixMilli(), "the promotion of "+p.Identity.Name, dryRun, unseal)
}

// reportMerge says what is lost or missing. It says that nothing was lost only if no node is left that may have more.
func (p *promotion) reportMerge(lost losses) error {
	nodes, err := p.Store.Statuses(p.Ctx)
	if err != nil {
		return err
	}
	isComplete := len(lost.records) == 0
	if !isComplete {
		p.Warnf("configuration changes were lost: no reachable node has the contents of %s", human.JoinAtMost(lost.records, 10))
	}
	var absent []string
	for i := range nodes {
		n := &nodes[i]
		switch {
		case n.ID == p.stored.Node, n.MaybeLostFrom == 0:
		case slices.Contains(lost.others, n.ID):
			isComplete = false
			p.Warnf("node %s has different entries and remains diverged", n.Name)
			p.Hint("to discard its entries: iwx-queue accept " + n.Name)
		case n.HasUnrecovered():
			isComplete = false
			p.WarnIfUnrecovered(n)
		default:
			absent = append(absent, n.Name)
		}
	}

	// The last backup of a switchover has the whole log, so an absent node cannot have more.
	planned := p.former().Planned
	if len(absent) > 0 {
		p.warnOfAbsent(absent, planned)
		isComplete = isComplete && planned
	}
	if !isComplete {
		return nil
	}
	text := "no configuration changes were lost"
	if !planned {
		text += ", unless the old manager made some that no reachable node received"
	}
	if p.recovered > 0 {
		text += ": " + human.Count(p.recovered, "record", "records") + " came after the backup"
	}
	p.Notef("%s", text)
	return nil
}

// warnOfAbsent names the nodes that have not connected.
func (p *promotion) warnOfAbsent(names []string, planned bool) {
	p.Warnf("no connection within %s from: %s; the queue waits for them", human.Duration(p.known.Timeout), strings.Join(names, ", "))
	if !planned {
		p.Warnf("any changes that only these nodes have are still missing")
		p.Hint("when they are back: iwx-queue recover")
	}
	p.Hint("to continue without them: iwx-queue accept " + strings.Join(names, " "))
}

// former describes the manager that this server replaces. It is empty if that cannot be read, which inviteFormer reports.
func (p *promotion) former() stranded.Former {
	former, _ := stranded.InventoryOf(mirrorDir(p.Server)).Former()
	if former == nil {
		return stranded.Former{}
	}
	return *former
}

// finish stops treating this server as a node, serves all sites, and prints what to do next.
func (p *promotion) finish() error {
	if err := p.Store.FinishPromotion(p.Ctx, p.former().Name, "the promotion of "+p.Identity.Name, p.Now()); err != nil {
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
	p.Notef("next, on the old manager, to make it the standby and recover what only it has: iwx-standby rejoin")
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
	if err := atomicfile.Remove(p.StandbyKey); err != nil { // An interrupted run of schema 24 may have left it.
		return err
	}
	return p.promoteLateReplica()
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
