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

	Without  uint64 // the first change that was not made again, as nobody has its text; 0: all were
	Settings string // iwx.toml as the lost manager had it, if that was changed after the backup
}

// errRehearsal undoes the transaction of a recovery that was only asked about.
var errRehearsal = errors.New("a dry run changes nothing")

// Unseal decrypts a data key with the recovery key.
type Unseal func(sealed []byte) (key []byte, err error)

// Recover puts the longest tail that a node has sent where it was in the log,
// as it was: its records keep their numbers, epochs and hashes, so that the
// nodes which have them go on as if nothing had happened. The record with which
// the restore began its epoch is taken back for it, and a new epoch begins after
// the last record. A command whose text no node has is cancelled.
//
// The changes of the state among the records are made again. unseal is called for a data key
// that the restored state lacks.
//
// It is refused when more than that record was queued since. Without a tail it
// returns nil. rehearse does all of it and undoes it; the Recovery is also
// returned with an error that tells why it cannot be had. at is in unix
// milliseconds.
func (s *Store) Recover(ctx context.Context, at int64, who string, rehearse bool, unseal Unseal) (rec *Recovery, err error) {
	err = s.rewrite(ctx, func(t *tx) error {
		t.observe()
		r := recovery{tx: t, at: at, who: who, unseal: unseal}
		err := r.run()
		rec = r.found
		if err == nil && rehearse {
			err = errRehearsal
		}
		return err
	})
	if errors.Is(err, errRehearsal) {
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
	found   *Recovery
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
	for _, step := range []func() error{r.gather, r.check, r.readEnded, r.withdraw, r.insert, r.change, r.begin, r.cancelLost, r.forget} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// gather reads the longest tail. Each node has only the texts of its own entries, so it adds those
// that other nodes have.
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
		for _, o := range sent {
			if n.Status.Beyond >= o.Seq {
				r.settled[settledRecord{n.ID, o.Hash}] = true
			}
			if place := o.Seq - records[0].Seq; o.Seq >= records[0].Seq && place < uint64(len(records)) && records[place].Hash == o.Hash && records[place].Body == nil {
				records[place].Body = o.Body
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

// lost reports whether the record is a command without a text that a member has
// still to do.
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

// check fails if the records found do not restore the lost log.
func (r *recovery) check() error {
	before, err := r.position(`SELECT epoch, seq, hash FROM log WHERE seq = ?`, r.first-1)
	if err != nil {
		return err
	}
	page := queue.Page{Records: r.found.Records}
	if err := page.Verify(before); err != nil {
		return fmt.Errorf("the records sent do not follow from the log here: %w", err)
	}
	var since int
	if err := r.row(`SELECT count(*) FROM log WHERE seq >= ? AND kind <> ?`, []any{r.first, queue.KindEpoch}, []any{&since}); err != nil {
		return err
	}
	if since > 0 {
		return fault.Hint(fault.New(fault.Failed, "cannot recover: records added since the restore: %d; the lost ones belong before them", since),
			"queue again the lost entries that are still needed, and give up the rest: iwx-queue accept")
	}
	for i := range r.nodes {
		if n := &r.nodes[i]; n.Start > r.first {
			return fault.Hint(fault.New(fault.Failed, "cannot recover: node %s joined after the restore, and the lost entries would be replayed on it", n.Name),
				"delete it, recover, and let it join again: iwx-node delete %s", n.Name)
		}
	}
	return nil
}

// readEnded reads which tokens are revoked, and which nodes were deleted or have left. If that was since
// the restore, the lost changes still have them as open and as members.
func (r *recovery) readEnded() error {
	var err error
	if r.revoked, err = pairs[int64](r.tx, `SELECT id, revoked_at FROM token WHERE revoked_at > 0`); err != nil {
		return err
	}
	r.ended, err = all(r.tx, func(e *ended) []any { return []any{&e.node, &e.how, &e.by, &e.at} },
		`SELECT id, membership, ended_by, ended_at FROM node WHERE membership <> 'member'`)
	return err
}

// withdraw takes back the records that stand where the lost ones belong.
func (r *recovery) withdraw() error {
	epoch, err := r.epoch()
	if err != nil {
		return err
	}
	r.floor = max(r.floor, epoch)
	// Keep the epoch in which the lost records continue, even if it has no records
	// before them.
	stays := r.found.Records[0].Epoch
	if r.found.Records[0].Kind == queue.KindEpoch {
		stays = 0
	}
	for _, q := range []string{
		`INSERT INTO withdrawn (epoch, seq, hash) SELECT epoch, seq, hash FROM log WHERE seq >= ?1`,
		`DELETE FROM epoch WHERE since >= ?1 AND epoch > ?2`,
		`DELETE FROM log WHERE seq >= ?1`,
		// A node that has done a removed record has not done the record that gets
		// its number.
		`UPDATE node SET status = json_set(status, '$.done', min(coalesce(json_extract(status, '$.done'), 0), ?1 - 1)) WHERE ` + belongs,
	} {
		if err := r.exec(q, r.first, stays); err != nil {
			return err
		}
	}
	return nil
}

// insert adds the records that were found to the log.
func (r *recovery) insert() error {
	for i := range r.found.Records {
		rec := &r.found.Records[i]
		if err := r.insertRecord(rec, isSensitive(rec), nil); err != nil {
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

// change makes the recovered changes of the state again.
func (r *recovery) change() error {
	into, err := r.replica(r.unseal)
	if err != nil {
		return err
	}
	before, err := r.settings()
	if err != nil {
		return err
	}
	for i := range r.found.Records {
		if err := into.follow(&r.found.Records[i]); err != nil {
			return err
		}
	}
	var without noText
	err = into.end()
	switch {
	case errors.As(err, &without):
		r.found.Without = uint64(without)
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
	if r.found.Settings == before {
		r.found.Settings = ""
	}
	// End the memberships, and revoke the tokens, that the changes have brought back.
	for id, at := range r.revoked {
		if err := r.exec(`UPDATE token SET revoked_at = ? WHERE id = ? AND revoked_at = 0`, at, id); err != nil {
			return err
		}
	}
	for _, e := range r.ended {
		var back bool
		err := r.row(`SELECT count(*) FROM node WHERE id = ? AND membership <> ? AND `+belongs, []any{e.node, e.how}, []any{&back})
		switch {
		case err != nil || !back:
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
	last := &r.found.Records[len(r.found.Records)-1]
	r.found.Epoch, err = r.raiseEpoch(r.floor, fmt.Sprintf("recovered up to entry %d from a node, by %s", last.Seq, r.who), r.at)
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
		void := queue.Void{Seq: seq, Disposition: queue.Cancelled, Who: r.who, Reason: "its text was lost with the manager", At: r.at}
		if _, err := r.append([]Draft{{Kind: queue.KindVoid, Targets: targets, Body: void.Encode()}}); err != nil {
			return err
		}
	}
	return nil
}

// forget drops the tails that are in the log now; a tail has the records of a node that the manager's log lacked. Nodes
// whose tail is not in the log have another history, and go into found.Others.
func (r *recovery) forget() error {
	for i := range r.nodes {
		n := &r.nodes[i]
		last := n.Tail.Last.Queue()
		if last.Seq == 0 {
			continue
		}
		here, err := r.position(`SELECT epoch, seq, hash FROM log WHERE seq = ?`, last.Seq)
		if err != nil {
			return err
		}
		if here != last {
			r.found.Others = append(r.found.Others, n.ID)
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

// Accept gives up what the nodes have beyond this log: each drops it when it
// next asks, and goes on from the last record that both have. What it has done
// stays done, and is kept in the history. A new epoch begins unless the one in
// force is above theirs. at is in unix milliseconds.
func (s *Store) Accept(ctx context.Context, ids []string, at int64, who string) error {
	return s.update(ctx, func(t *tx) error {
		t.observe()
		nodes, err := t.statuses(`membership = 'member'`)
		if err != nil {
			return err
		}
		epoch, err := t.epoch()
		if err != nil {
			return err
		}
		var theirs uint64
		for i := range nodes {
			theirs = max(theirs, nodes[i].Tail.Last.Epoch)
		}
		if theirs >= epoch {
			if _, err := t.raiseEpoch(theirs, "entries that nodes had beyond this log were given up by "+who, at); err != nil {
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
