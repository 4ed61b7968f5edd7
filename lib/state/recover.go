package state

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
)

// Recovery describes the part of the lost log that a restored manager gets back.
type Recovery struct {
	Node    string         // id of the one whose tail it is
	Records []queue.Record // with the texts that any node has
	Lost    []uint64       // commands that a node has still to do, and whose text nobody has
	Epoch   uint64         // in force from here on
	Others  []string       // ids of nodes whose log went on in another way
	Joined  []string       // ids of the members that have joined in these records

	FirstLostChange uint64 // the first change that was not made again, as nobody has its text; 0: all were
	Settings        string // iwx.toml as the lost manager had it, if that was changed after the backup
}

// errDryRun undoes the transaction of a recovery that was only asked about.
var errDryRun = errors.New("a dry run changes nothing")

// Unseal decrypts a data key with the recovery key.
type Unseal func(sealed []byte) (key []byte, err error)

// Recover puts back into the log the records that this manager lost when it was restored from a backup. Nodes
// still have them: a node's tail is its records after the last one that it has in common with the manager, and
// the node sends it to the manager.
//
// Recover takes the longest tail. Its records keep their numbers, epochs and hashes, so that the nodes which
// have them simply go on. They replace the epoch record of the restore, and a new epoch begins after them. A
// command whose text no node has is cancelled.
//
// The changes of the state among the records are applied again. unseal is called for a data key that the
// restored state lacks.
//
// If a node is known to have later records than it has sent, the manager keeps waiting for it, so that another call
// can recover those.
//
// Recover fails if entries were queued since the restore. Without a tail it returns nil. With dryRun, it
// rolls everything back. The result may be set also with an error. at is in unix milliseconds.
func (s *Store) Recover(ctx context.Context, at int64, who string, dryRun bool, unseal Unseal) (*Recovery, error) {
	return s.recover(ctx, recovery{at: at, who: who, unseal: unseal}, dryRun)
}

// Merge is Recover for a promotion, where no administrator has chosen to continue without the absent nodes. The
// manager therefore also keeps waiting for the members that have not connected.
func (s *Store) Merge(ctx context.Context, at int64, who string, dryRun bool, unseal Unseal) (*Recovery, error) {
	return s.recover(ctx, recovery{at: at, who: who, unseal: unseal, awaitsAbsent: true}, dryRun)
}

func (s *Store) recover(ctx context.Context, r recovery, dryRun bool) (rec *Recovery, err error) {
	err = s.rewrite(ctx, func(t *tx) error {
		t.allowWhileBlocked()
		r.tx = t
		err := r.run()
		rec = r.found
		if err == nil && dryRun {
			err = errDryRun
		}
		return err
	})
	if errors.Is(err, errDryRun) {
		err = nil
	}
	return rec, err
}

// recovery is one recovery, inside its transaction.
type recovery struct {
	*tx
	at      int64
	who     string
	unseal  Unseal
	nodes   []cluster.Node         // the members
	settled map[settledRecord]bool // records of the sent tails that the nodes have done
	ended   []ended                // since the restore
	revoked map[string]int64       // when tokens were revoked, by id
	first   uint64                 // the first record that the manager lacks
	floor   uint64                 // the highest epoch there is
	voids   []Draft                // the void records that have made way for the lost records
	found   *Recovery

	awaitsAbsent bool // see Merge
	wentBack     bool // no restore has begun an epoch, so the state has gone back together with the disk
}

// ended is a membership that an administrator or the node has ended.
type ended struct {
	node, how, by string
	at            int64
}

// settledRecord is a record that a node is done with.
type settledRecord struct {
	node string // id
	hash queue.Hash
}

// run takes the lost records back from the node that has the most of them.
func (r *recovery) run() error {
	var err error
	if r.nodes, err = r.statuses(`membership = 'member'`); err != nil {
		return err
	}
	var source *cluster.Node // the node whose tail reaches furthest
	for i := range r.nodes {
		n := &r.nodes[i]
		r.floor = max(r.floor, n.Tail.Last.Epoch)
		if n.Tail.First > 0 && !n.Tail.Accepted && (source == nil || n.Tail.Last.Seq > source.Tail.Last.Seq) {
			source = n
		}
	}
	if source == nil {
		return nil
	}
	r.first, r.found = source.Tail.First, &Recovery{Node: source.ID}
	steps := []func() error{
		r.gather, r.check, r.readEnded, r.readVoids, r.withdraw, r.insert, r.change, r.begin, r.repeatVoids, r.cancelLost,
		r.oweLost, r.forgetTails, r.keepWaiting,
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// gather reads the longest tail into found.Records. A node has only the bodies of its own entries, so gather
// adds those that other nodes have sent. Commands that still lack one go into found.Lost.
func (r *recovery) gather() error {
	var err error
	if r.found.Records, err = r.tail(r.found.Node); err != nil {
		return err
	}
	records := r.found.Records
	r.settled = map[settledRecord]bool{}
	for i := range r.nodes {
		n := &r.nodes[i]
		if n.Tail.First == 0 || n.Tail.Accepted {
			continue
		}
		sent, err := r.tail(n.ID)
		if err != nil {
			return err
		}
		for _, other := range sent {
			if n.Status.Beyond >= other.Seq {
				r.settled[settledRecord{n.ID, other.Hash}] = true
			}
			// Take the body if it is the same record, and that has none yet.
			if index := other.Seq - records[0].Seq; other.Seq >= records[0].Seq && index < uint64(len(records)) && records[index].Hash == other.Hash && records[index].Body == nil {
				records[index].Body = other.Body
			}
		}
	}
	for i := range records {
		rec := &records[i]
		rec.Erased = rec.Body == nil && (rec.Erased || r.lost(rec))
		if r.lost(rec) {
			r.found.Lost = append(r.found.Lost, rec.Seq)
		}
	}
	return nil
}

// lost reports whether the record is a command whose body is missing, and that a member has yet to replay.
func (r *recovery) lost(rec *queue.Record) bool {
	if rec.Kind != queue.KindCommand || rec.Body != nil {
		return false
	}
	targets, err := queue.DecodeTargets(rec.Targets)
	for i := range r.nodes {
		n := &r.nodes[i]
		if err == nil && !r.settled[settledRecord{n.ID, rec.Hash}] && targets.Include(n.ID, n.Start, rec.Seq) {
			return true
		}
	}
	return false
}

// check fails if the found records do not continue this log, or if entries were queued or nodes have joined
// since the restore.
func (r *recovery) check() error {
	before, err := r.positionAt(r.first - 1)
	if err != nil {
		return err
	}
	page := queue.Page{Records: r.found.Records}
	if err := page.Verify(before); err != nil {
		return fault.Hint(fmt.Errorf("the received records do not continue this log: %w", err),
			"requeue the lost entries that you still need, and discard the rest: iwx-queue accept")
	}
	var added int
	if err := r.row(`SELECT count(*) FROM log WHERE seq >= ? AND NOT `+givesWay, []any{r.first}, []any{&added}); err != nil {
		return err
	}
	if added > 0 {
		return fault.Hint(fault.New(fault.Failed, "cannot recover: records were added after the restore: %d; the lost ones would have to come before them", added),
			"requeue the lost entries that you still need, and discard the rest: iwx-queue accept")
	}
	for i := range r.nodes {
		if n := &r.nodes[i]; n.Start > r.first {
			return fault.Hint(fault.New(fault.Failed, "cannot recover: node %s joined after the restore, and the lost entries would be replayed on it", n.Name),
				"delete the node, recover, and then let it join again: iwx-node delete %s", n.Name)
		}
	}
	return nil
}

// readEnded reads which tokens are revoked, and which memberships have ended. The recovered changes may undo
// that, and recovery.change then repeats it.
func (r *recovery) readEnded() error {
	var err error
	if r.revoked, err = pairs[string, int64](r.tx, `SELECT id, revoked_at FROM token WHERE revoked_at > 0`); err != nil {
		return err
	}
	r.ended, err = all(r.tx, func(e *ended) []any { return []any{&e.node, &e.how, &e.by, &e.at} },
		`SELECT id, membership, ended_by, ended_at FROM node WHERE membership <> 'member'`)
	return err
}

// readVoids reads the void records that withdraw is about to delete. They name entries from before r.first, which stay.
func (r *recovery) readVoids() error {
	records, err := r.records(`SELECT `+recordColumns+` FROM log WHERE seq >= ? AND kind = ? ORDER BY seq`, []any{r.first, queue.KindVoid})
	if err != nil {
		return err
	}
	for _, record := range records {
		targets, err := queue.DecodeTargets(record.Targets)
		if err != nil {
			return err
		}
		r.voids = append(r.voids, Draft{Kind: queue.KindVoid, Targets: targets, Body: record.Body})
	}
	return nil
}

// repeatVoids appends those void records again, in the new epoch.
func (r *recovery) repeatVoids() error {
	_, err := r.append(r.voids)
	return err
}

// withdraw deletes the records from r.first on, which are epoch and void records, to make room for the lost
// ones. It notes them in the table withdrawn, so that nodes which have them drop them.
func (r *recovery) withdraw() error {
	epoch, err := r.epoch()
	if err != nil {
		return err
	}
	r.floor = max(r.floor, epoch)
	err = r.row(`SELECT NOT EXISTS (SELECT 1 FROM log WHERE seq >= ? AND kind = ?)`, []any{r.first, queue.KindEpoch}, []any{&r.wentBack})
	if err != nil {
		return err
	}
	// Keep the epoch in which the lost records continue, even if it has no records
	// before them.
	stays := r.found.Records[0].Epoch
	if r.found.Records[0].Kind == queue.KindEpoch {
		stays = 0
	}
	return r.execAll([]string{
		`INSERT INTO withdrawn (epoch, seq, hash) SELECT epoch, seq, hash FROM log WHERE seq >= ?1`,
		`DELETE FROM epoch WHERE since >= ?1 AND epoch > ?2`,
		`DELETE FROM log WHERE seq >= ?1`,
		`DELETE FROM void WHERE record >= ?1`,
		// A node that has done a removed record has not done the record that gets
		// its number.
		`UPDATE node SET status = json_set(status, '$.done', min(coalesce(json_extract(status, '$.done'), 0), ?1 - 1)) WHERE ` + belongs,
	}, r.first, stays)
}

// insert adds the records that were found to the log.
func (r *recovery) insert() error {
	for i := range r.found.Records {
		rec := &r.found.Records[i]
		if err := r.insertRecord(rec, rec.IsSensitive(), nil); err != nil {
			return err
		}
		if rec.Kind == queue.KindEpoch {
			if err := r.exec(`INSERT INTO epoch (epoch, since) VALUES (?, ?)`, rec.Epoch, rec.Seq); err != nil {
				return err
			}
		}
		if targets, err := queue.DecodeTargets(rec.Targets); err == nil && targets.Rolling > 0 {
			if err := r.openRoll(rec.Seq); err != nil {
				return err
			}
		}
	}
	return nil
}

// change applies the changes of the state in the recovered records. If the body of one is missing, it applies
// those before, and sets found.FirstLostChange.
func (r *recovery) change() error {
	replica, err := r.replica(r.unseal)
	if err != nil {
		return err
	}
	oldSettings, err := r.settings()
	if err != nil {
		return err
	}
	for i := range r.found.Records {
		if err := replica.follow(&r.found.Records[i]); err != nil {
			return err
		}
	}
	var missing noText
	err = replica.end()
	switch {
	case errors.As(err, &missing):
		r.found.FirstLostChange = uint64(missing)
		err = r.noteUnrecordedChange()
	case err != nil:
		return fault.Errorf("cannot recover: %w", err)
	}
	if err == nil {
		r.found.Settings, err = r.settings()
	}
	if err != nil {
		return err
	}
	if r.found.Settings == oldSettings {
		r.found.Settings = ""
	}
	// End the memberships, and revoke the tokens, that the changes have brought back.
	for id, at := range r.revoked {
		if err := r.exec(`UPDATE token SET revoked_at = ? WHERE id = ? AND revoked_at = 0`, at, id); err != nil {
			return err
		}
	}
	for _, e := range r.ended {
		var revived bool
		err := r.row(`SELECT count(*) FROM node WHERE id = ? AND membership <> ? AND `+belongs, []any{e.node, e.how}, []any{&revived})
		switch {
		case err != nil || !revived:
		case e.how == string(cluster.Leaving):
			err = r.exec(startLeaving, e.by, e.at, e.node)
		default:
			err = r.endMembership(e.node, e.how, e.by, e.at)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *recovery) begin() (err error) {
	r.found.Epoch, err = r.raiseEpoch(r.floor, fmt.Sprintf("recovered up to entry %d from a node, by %s", r.last(), r.who), r.at)
	return err
}

// cancelLost cancels the commands whose text is lost.
func (r *recovery) cancelLost() error {
	for _, seq := range r.found.Lost {
		rec := &r.found.Records[seq-r.first]
		targets, err := queue.DecodeTargets(rec.Targets)
		if err != nil {
			return err
		}
		targets.Rolling = 0
		void := queue.Void{Seq: seq, Disposition: queue.Cancelled, Who: r.who, Reason: "its contents were lost with the manager", At: r.at}
		if _, err := r.append([]Draft{{Kind: queue.KindVoid, Targets: targets, Body: void.Encode()}}); err != nil {
			return err
		}
	}
	return nil
}

// oweLost adds the recovered runs and pushes to the backlog of a manager whose disk has lost their effects.
func (r *recovery) oweLost() error {
	if !r.wentBack {
		return nil
	}
	backlog, err := r.backlog()
	if err != nil {
		return err
	}
	lost, err := all(r.tx, column[uint64], `SELECT seq FROM log WHERE seq >= ? AND erased = 0 AND seq NOT IN (`+voidedEntries+`)
		AND (seq IN (SELECT seq FROM ran_on_manager) OR seq IN (SELECT seq FROM push_entry WHERE kind = ?) AND `+forBaseline+`)
		ORDER BY seq`, r.first, string(queue.RevisionPush))
	if err != nil {
		return err
	}
	for _, seq := range lost {
		targets, err := queue.DecodeTargets(r.found.Records[seq-r.first].Targets)
		if err != nil {
			return err
		}
		if targets.Scope != queue.ScopeNodes {
			backlog.Entries = append(backlog.Entries, seq)
		}
	}
	return r.setBacklog(backlog)
}

// forgetTails deletes the records that nodes have sent if the log has them now, and ends the wait for these
// nodes, unless they have more. Nodes whose last record is not in the log have another history, and go into found.Others.
func (r *recovery) forgetTails() error {
	for i := range r.nodes {
		n := &r.nodes[i]
		last := n.Tail.Last.Queue()
		if last.Seq == 0 {
			continue
		}
		here, err := r.positionAt(last.Seq)
		if err != nil {
			return err
		}
		if here != last {
			r.found.Others = append(r.found.Others, n.ID)
			continue
		}
		if r.hasMore(n) {
			if err := r.forgetTail(n.ID, cluster.Tail{Head: n.Tail.Head}); err != nil {
				return err
			}
			continue
		}
		if err := r.exec(`UPDATE node SET awaited = 0 WHERE id = ?`, n.ID); err != nil {
			return err
		}
		if err := r.forgetTail(n.ID, cluster.Tail{}); err != nil {
			return err
		}
	}
	return nil
}

// last returns the number of the last record that was found.
func (r *recovery) last() uint64 { return r.found.Records[len(r.found.Records)-1].Seq }

// hasMore reports whether the manager waits for the node, and knows that its log is longer than what was found.
func (r *recovery) hasMore(n *cluster.Node) bool {
	return n.MaybeLostFrom > 0 && n.Tail.Head > r.last()
}

// keepWaiting moves the wait for the nodes that may have later records to the new end of the log. Otherwise the
// recovered records would end that wait, and the next new record would take the place of those that are missing.
func (r *recovery) keepWaiting() error {
	members, err := r.statuses(`membership = 'member'`)
	if err != nil {
		return err
	}
	for i := range members {
		n := &members[i]
		isNew := !slices.ContainsFunc(r.nodes, func(known cluster.Node) bool { return known.ID == n.ID })
		if isNew {
			r.found.Joined = append(r.found.Joined, n.ID)
		}
		isAbsent := isNew || n.MaybeLostFrom > 0
		mustWait := r.hasMore(n) || isAbsent && r.awaitsAbsent
		if !mustWait || slices.Contains(r.found.Others, n.ID) {
			continue
		}
		if err := r.exec(`UPDATE node SET awaited = ? WHERE id = ?`, r.last()+1, n.ID); err != nil {
			return err
		}
	}
	return nil
}

// Accept gives up the records that the nodes with these ids have beyond this log. Each node drops them at its
// next poll, and goes on from the last record that both have. Its attempts stay in the history. A new epoch
// begins unless the present one is above those of all nodes. at is in unix milliseconds.
func (s *Store) Accept(ctx context.Context, ids []string, at int64, who string) error {
	return s.update(ctx, func(t *tx) error {
		t.allowWhileBlocked()
		nodes, err := t.statuses(`membership = 'member'`)
		if err != nil {
			return err
		}
		epoch, err := t.epoch()
		if err != nil {
			return err
		}
		var nodesEpoch uint64
		for i := range nodes {
			nodesEpoch = max(nodesEpoch, nodes[i].Tail.Last.Epoch)
		}
		if nodesEpoch >= epoch {
			if _, err := t.raiseEpoch(nodesEpoch, "newer entries on the nodes were discarded by "+who, at); err != nil {
				return err
			}
		}
		for i := range nodes {
			n := &nodes[i]
			if !slices.Contains(ids, n.ID) {
				continue
			}
			if err := t.exec(`UPDATE node SET awaited = 0 WHERE id = ?`, n.ID); err != nil {
				return err
			}
			if n.Tail.First > 0 { // else its attempts are unknown until it is back
				if err := t.giveUpAttempts(n.Tail.First, n.ID); err != nil {
					return err
				}
			}
			if err := t.doubtSharedUsers(); err != nil {
				return err
			}
			n.Tail.Accepted = true
			if err := t.forgetTail(n.ID, n.Tail); err != nil {
				return err
			}
		}
		// Nodes have erased changes from before the whole states that they drop, so the log needs another
		// one: now, or when nobody is awaited any more.
		if t.mayAppend() != nil {
			return t.noteUnrecordedChange()
		}
		return t.recordState()
	})
}
