package state

import (
	"context"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
	"iwx/lib/queue"
)

// Backlog records what the manager had not run when it took over: a standby may have been behind, and a server that was
// restored from a backup has run nothing. It describes this server's disk, so it is never copied to another one.
type Backlog struct {
	Start   uint64   // as cluster.Node.Start
	Seen    uint64   // it has not run the entries of earlier managers that follow this record
	Entries []uint64 // the others that it has not run, or whose effects it has lost in a rollback
	Begun   uint64   // the entry whose outcome is unknown, or 0
}

// inBacklog is SQL for the numbers in Backlog.Entries.
const inBacklog = `SELECT value FROM backlog, json_each(entries) WHERE value IS NOT NULL`

// Backlog returns the manager's backlog, which is empty for the server that has founded the cluster.
func (s *Store) Backlog(ctx context.Context) (Backlog, error) { return get(ctx, s, (*tx).backlog) }

func (t *tx) backlog() (Backlog, error) {
	columns := func(b *Backlog) []any { return []any{&b.Start, &b.Seen, asJSON(&b.Entries), &b.Begun} }
	backlog, err := first(all(t, columns, `SELECT start, seen, entries, begun FROM backlog`))
	if backlog == nil {
		return Backlog{Start: 1}, err
	}
	return *backlog, err
}

// SetBacklog replaces the manager's backlog. If attempt is not nil, it adds that to the history in the same transaction.
func (s *Store) SetBacklog(ctx context.Context, backlog Backlog, attempt *Attempt) error {
	return s.update(ctx, func(t *tx) error {
		if attempt != nil {
			if _, err := t.saveReported(attempt.Node, &attempt.Attempt); err != nil {
				return err
			}
		}
		return t.setBacklog(backlog)
	})
}

// Strike removes an entry from the backlog.
func (b *Backlog) Strike(seq uint64) {
	b.Entries = slices.DeleteFunc(b.Entries, func(owed uint64) bool { return owed == seq })
	if b.Begun == seq {
		b.Begun = 0
	}
}

func (t *tx) setBacklog(b Backlog) error {
	return t.exec(`REPLACE INTO backlog VALUES (1, ?, ?, ?, ?)`, b.Start, b.Seen, jsonText{b.Entries}, b.Begun)
}

// Backlog returns what this node has not run, for its promotion. A command that is running counts as done, but not a
// push, which may be waiting for its files.
func (j *Journal) Backlog(ctx context.Context) (Backlog, error) {
	saved, err := j.Load(ctx)
	if err != nil {
		return Backlog{}, err
	}
	backlog := Backlog{Start: j.start, Seen: saved.Position.Seq}
	err = j.eachAhead(ctx, `NOT `+isChange, 0, noLimit, func(r *queue.Record, p replay.Pending) error {
		isRunning := saved.Open != nil && saved.Open.Seq == r.Seq && !r.IsPush()
		if p.Addressed && p.Void == "" && !p.Erased && !isRunning {
			backlog.Entries = append(backlog.Entries, r.Seq)
		}
		return nil
	})
	if saved.State.Phase == replay.UnknownOutcome {
		backlog.Begun = saved.Blocked.Seq
	}
	return backlog, err
}

// OwedEntry is an entry that is meant for the manager, and that it has not run.
type OwedEntry struct {
	queue.OpID
	IsPush bool

	// AsNode is true if the server only needs it once it is a node: it has queued the entry for the nodes itself, or the
	// entry installs a node's packages.
	AsNode bool

	// Restores is true for a push that the server has queued itself. It only has to put those files back, in case an
	// owed command before the push changes them.
	Restores bool
}

// Overdue returns the entries that the manager should have run before it took over, in order. Changes of sites are not
// among them, since iwx-site sync applies those.
func (s *Store) Overdue(ctx context.Context) ([]OwedEntry, error) {
	entries, err := s.owed(ctx, false)
	return slices.DeleteFunc(entries, func(e OwedEntry) bool { return e.AsNode }), err
}

// Owed returns all entries that the manager has to run when it becomes a node, in order.
func (s *Store) Owed(ctx context.Context) ([]OwedEntry, error) { return s.owed(ctx, true) }

// ListBacklog rewrites the backlog so that Entries has every overdue entry, and returns it.
func (s *Store) ListBacklog(ctx context.Context) (Backlog, error) {
	backlog, err := s.Backlog(ctx)
	if err != nil {
		return backlog, err
	}
	entries, err := s.owed(ctx, false)
	if err != nil {
		return backlog, err
	}
	head, err := s.Head(ctx)
	if err != nil {
		return backlog, err
	}
	backlog.Seen, backlog.Entries = head.Seq, nil
	for _, entry := range entries {
		backlog.Entries = append(backlog.Entries, entry.Seq)
	}
	return backlog, s.SetBacklog(ctx, backlog, nil)
}

// owing has what decides whether the manager has to run an entry.
type owing struct {
	Backlog
	past    *cluster.Past
	term    cluster.Term    // the current one
	voided  map[uint64]bool // skipped or cancelled for this server
	ownTerm bool            // see owed
	entries []OwedEntry

	hasCommand bool // one of the entries is an administrator's command, which may change any file
}

// owed returns the entries of earlier managers that this one has not run, and with ownTerm also those that it has queued
// itself for future nodes.
func (s *Store) owed(ctx context.Context, ownTerm bool) ([]OwedEntry, error) {
	backlog, err := s.Backlog(ctx)
	if err != nil {
		return nil, err
	}
	terms, err := s.Terms(ctx)
	if err != nil || len(terms) == 0 {
		return nil, err
	}
	o := &owing{Backlog: backlog, term: terms[len(terms)-1], ownTerm: ownTerm}
	termBegan, err := getOne[uint64](ctx, s, `SELECT min(since) FROM epoch WHERE epoch >= ?`, o.term.Epoch)
	if err != nil {
		return nil, err
	}
	earlier := EntryFilter{Kind: queue.KindCommand, After: backlog.Seen, Last: termBegan - 1}
	if len(backlog.Entries) > 0 {
		earlier.After = min(earlier.After, backlog.Entries[0]-1)
	}
	hasEarlier := earlier.After < earlier.Last
	if !hasEarlier && !ownTerm && len(backlog.Entries) == 0 {
		return nil, nil
	}

	if err := o.load(ctx, s); err != nil {
		return nil, err
	}
	if hasEarlier {
		if err := s.Entries(ctx, earlier, o.add); err != nil {
			return nil, err
		}
	}
	// Even without ownTerm, this server's own pushes restore files after earlier commands.
	if ownTerm || len(o.entries) > 0 || len(backlog.Entries) > 0 {
		err = s.Entries(ctx, EntryFilter{Kind: queue.KindCommand, After: termBegan - 1}, o.add)
	}
	return o.entries, err
}

// load reads what add needs beside the log.
func (o *owing) load(ctx context.Context, s *Store) (err error) {
	o.past, err = s.Past(ctx, &cluster.Registration{ID: o.term.Server, Start: o.Start})
	if err != nil {
		return err
	}
	if o.past.Terms, err = s.Terms(ctx); err != nil {
		return err
	}
	if o.past.RanOnManager, err = s.RanOnManager(ctx); err != nil {
		return err
	}
	// A void record from before the start was meant for an earlier installation of this server.
	o.voided, err = getPairs[uint64, bool](ctx, s, `SELECT seq, true FROM void WHERE node = '' OR node = ? AND record >= ?`,
		o.term.Server, o.Start)
	return err
}

// add takes the next command of the log.
func (o *owing) add(r *queue.Record) error {
	if r.Body == nil {
		return nil
	}
	targets, err := queue.DecodeTargets(r.Targets)
	if err != nil {
		return err
	}
	command, err := queue.DecodeCommand(r.Body)
	if err != nil {
		return err
	}
	origin := cluster.OriginOf(command, o.past.RanOnManager[r.Seq])
	entry := OwedEntry{OpID: r.OpID, IsPush: command.IsPush()}
	isAddressed := targets.Include(o.term.Server, o.Start, r.Seq) && !targets.Predate(o.Start, r.Seq) &&
		!o.voided[r.Seq] && !o.past.Terms.LeavesOut(o.term.Server, r.OpID, targets, origin)
	_, isListed := slices.BinarySearch(o.Entries, r.Seq)
	isInstall := len(command.Argv) > 1 && command.Argv[0] == "iwx-cluster-setup" && command.Argv[1] == "install"

	switch {
	case origin == cluster.SiteOrder:
		return nil
	case isListed, r.Epoch < o.term.Epoch && r.Seq > o.Seen && !o.past.Superseded[r.Seq] && !o.past.Outrun[r.Seq]:
		entry.AsNode = isInstall
	case r.Epoch < o.term.Epoch:
		return nil
	case command.IsUndo(): // It leaves the manager's files alone.
		return nil
	case origin == cluster.ForNodes && o.ownTerm:
		entry.AsNode = true
	case o.hasCommand && command.RevisionSummary() != nil:
		entry.Restores = true
	default:
		return nil
	}
	if isAddressed {
		o.entries = append(o.entries, entry)
		o.hasCommand = o.hasCommand || !entry.IsPush && !isInstall
	}
	return nil
}
