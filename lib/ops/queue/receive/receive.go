// Package receive carries out a push on a node, or on a manager that catches up. It decides what a revision changes
// there, fetches the contents, and has package install write them.
package receive

import (
	"context"
	"io"
	"os"
	"slices"
	"time"

	"iwx/lib/local"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// Delivery is one attempt of a server at a push.
type Delivery struct {
	Op             queue.OpID
	IsFirstAttempt bool

	// Shell runs a check or a reload. With isSecret, its output may quote a secret, and must stay out of alerts.
	Shell func(line string, isSecret bool) error
	Out   io.Writer // for the list of replaced files
}

// receiver is a server with the lock on its pushed files.
type receiver struct {
	Delivery
	server   *local.Server
	node     install.Node
	set      *tracked.Set
	mark     install.Mark
	scanner  *install.Scanner
	contents local.Secrets
}

// begin waits until nothing else installs files on this server, and reads what is known about them. The caller calls end.
func begin(ctx context.Context, server *local.Server, d Delivery) (r *receiver, end func(), err error) {
	if err := atomicfile.MkdirAll(server.Replaced, 0o700); err != nil {
		return nil, nil, err
	}
	lock, err := input.Wait(ctx, func() (*os.File, error) { return flock.Dir(server.Replaced, flock.Lock) })
	if err != nil {
		return nil, nil, err
	}
	r = &receiver{Delivery: d, server: server, node: install.Node{Paths: server.Paths}}
	if err := r.load(ctx); err != nil {
		lock.Close()
		return nil, nil, err
	}
	return r, func() { lock.Close() }, nil
}

func (r *receiver) load(ctx context.Context) (err error) {
	if err := r.node.Recover(r.Op, r.Out); err != nil {
		return err
	}
	if r.mark, err = tracked.PlaceOf(ctx, r.server); err != nil {
		return err
	}
	if r.isInherited() || r.mark.Through.After(r.Op) {
		if err := r.awaitLog(ctx); err != nil {
			return err
		}
	}
	r.set, err = tracked.Load(ctx, r.server)
	return err
}

// isInherited reports whether the entry is from before this server joined.
func (r *receiver) isInherited() bool { return r.Op.Seq < r.mark.Start }

// awaitLog waits until a node has fetched the later entries that decide about this one.
func (r *receiver) awaitLog(ctx context.Context) error {
	if r.server.IsManager() {
		return nil
	}
	return wait.Until(ctx, wait.Every(20*time.Millisecond), func() (bool, error) {
		contact, err := r.server.Store.Contact(ctx)
		if err != nil {
			return false, err
		}
		head, err := r.server.Store.Head(ctx)
		return head.Seq >= max(contact.Head, r.mark.Start-1), err
	})
}

// Sync brings this server's tracked files to their state at the revision of an entry. Repeating it is safe, even after
// a crash.
func Sync(ctx context.Context, server *local.Server, d Delivery) error {
	r, end, err := begin(ctx, server, d)
	if err != nil {
		return err
	}
	defer end()
	entry := r.set.History.Find(d.Op.Seq)
	if entry == nil {
		return fault.Hint(fault.New(fault.Usage, "sync is an internal command, and entry %d is not a push", d.Op.Seq), "iwx-queue push --all")
	}
	if entry.Kind == queue.RevisionAdoption {
		if err := r.noteAdopted(ctx, entry.Generated); err != nil {
			return err
		}
	}
	for {
		failure := r.sync(ctx)
		if failure == nil || ctx.Err() != nil {
			return failure
		}
		// The manager only has those nodes try again that are halted when it queues a push.
		tried := r.set.History.Last(baseline.End)
		if err := r.load(ctx); err != nil || r.newestTarget() <= tried {
			return failure
		}
		r.IsFirstAttempt = false
	}
}

// sync installs the entry's own state of the files. If that fails, a later push may have the remedy, so it also tries the
// newest state. A retry begins with that, since the entry's own check may hang.
func (r *receiver) sync(ctx context.Context) (err error) {
	if r.scanner, err = tracked.NewScanner(ctx, r.server); err != nil {
		return err
	}
	r.contents.Key = r.scanner.Key

	own, newest := r.ownTarget(), r.newestTarget()
	if newest <= own {
		return r.install(ctx, own)
	}
	var failure error
	if r.IsFirstAttempt {
		if failure = r.install(ctx, own); failure == nil || ctx.Err() != nil {
			return failure
		}
	}
	r.server.Printf("installing the files as of entry %d\n", newest)
	err = r.install(ctx, newest)
	switch {
	case err == nil || ctx.Err() != nil || r.ownTarget() == newest:
		return err
	case failure != nil:
		return failure
	}
	r.server.Printf("that does not work either, so installing those of entry %d\n", own)
	return r.install(ctx, own)
}

// ownTarget returns the number of the entry whose state the server installs at this one. That is a later entry if the
// server already has its files, or if it corrects this one.
func (r *receiver) ownTarget() uint64 {
	history := r.set.History
	target := max(r.Op.Seq, history.Through(r.mark.Through))
	due := map[uint64]bool{}
	for _, entry := range r.entriesUpTo(baseline.End) {
		isCorrection := entry.Kind == queue.RevisionPush && slices.ContainsFunc(entry.Corrects, func(seq uint64) bool { return due[seq] })
		if entry.Seq <= r.Op.Seq || isCorrection {
			due[entry.Seq], target = true, max(target, entry.Seq)
		}
	}
	return target
}

// newestTarget returns the number of the last entry that the server may take early. It has to wait for its turn at a rolling
// entry, unless it has got that turn for this one, or serves nobody yet.
func (r *receiver) newestTarget() uint64 {
	own := r.set.History.Find(r.Op.Seq)
	mayRoll := r.isNew() || own != nil && own.Targets.Rolling > 0
	target := r.ownTarget()
	if own != nil && (own.IsCancelled || own.Passed[r.mark.Server] != "") {
		return target // That has happened since the attempt began, and nothing is left to remedy.
	}
	for _, entry := range r.entriesUpTo(baseline.End) {
		if entry.Seq <= target {
			continue
		}
		if entry.Targets.Rolling > 0 && !mayRoll {
			break
		}
		target = entry.Seq
	}
	return target
}

// isNew reports whether the server is still getting the baseline.
func (r *receiver) isNew() bool { return r.isInherited() || r.isArriving() }

func (r *receiver) isArriving() bool {
	entry := r.set.History.Find(r.Op.Seq)
	return entry != nil && entry.Kind == queue.RevisionArrival
}

// entriesUpTo returns the entries for this server from the present one up to a number. A new server has not run the
// pushes since its last sync, so it gets those too.
func (r *receiver) entriesUpTo(last uint64) (entries []*baseline.Entry) {
	isNew := r.isNew()
	for _, entry := range r.set.History.Entries {
		isDue := entry.Seq >= r.Op.Seq || isNew && entry.After(r.mark.Reached)
		if isDue && entry.Seq <= last && !entry.IsCancelled && entry.IsFor(r.mark.Server, r.mark.Start) {
			entries = append(entries, entry)
		}
	}
	return entries
}

// install brings the files to their state at entry number target.
func (r *receiver) install(ctx context.Context, target uint64) error {
	plan, err := r.plan(ctx, target, nil)
	if err != nil {
		return err
	}
	if plan.conflicts != nil {
		return plan.conflictError()
	}
	if err := plan.fill(ctx); err != nil {
		return err
	}
	job := plan.job()
	if r.isInherited() {
		job.Rules = withoutChecks(job.Rules)
	}

	var began time.Time
	failure := r.node.Install(ctx, job, func(line string) error {
		if began.IsZero() {
			began = tracked.FileTime()
		}
		return r.run(line, plan.hasSecrets)
	}, r.Out)
	if r.mark, err = tracked.PlaceOf(ctx, r.server); err != nil {
		return err
	}
	if !began.IsZero() && r.mark == job.Mark {
		if err := r.noteGenerated(ctx, plan, job.Rules, began); err != nil {
			r.server.Warnf("cannot tell which files the check and the reload have written: %s", fault.Message(err))
		}
	}
	return failure
}

// withoutChecks returns rules for a new server. A later command of the baseline may bring what a check needs, so all of
// them run at its arrival.
func withoutChecks(rules []queue.Rule) []queue.Rule {
	rules = slices.Clone(rules)
	for i := range rules {
		rules[i].Check = ""
	}
	return rules
}

// run runs a check or a reload. A new server ignores a failure, and runs the reload again at its arrival.
func (r *receiver) run(line string, isSecret bool) error {
	err := r.Shell(line, isSecret)
	if err != nil && r.isInherited() {
		r.server.Printf("continuing, since the rest of the baseline may bring what it needs: %s\n", fault.Message(err))
		return nil
	}
	return err
}

// noteGenerated remembers the files that the commands have written, and tells the manager.
func (r *receiver) noteGenerated(ctx context.Context, plan *plan, rules []queue.Rule, began time.Time) error {
	generated, err := r.set.FindGenerated(ctx, r.scanner, plan.state, rules, began)
	if err != nil || generated == nil {
		return err
	}
	for _, version := range generated {
		if _, err := io.WriteString(r.Out, install.GeneratedLine(version.Path)); err != nil {
			return err
		}
	}
	return r.set.ChangeNotes(ctx, func(notes *tracked.Notes) { notes.Add(tracked.Generated, generated...) })
}

// noteAdopted remembers this server's versions of the files that the reloads of earlier pushes have written.
func (r *receiver) noteAdopted(ctx context.Context, paths []string) error {
	if paths == nil {
		return nil
	}
	scanner, err := tracked.NewScanner(ctx, r.server)
	if err != nil {
		return err
	}
	var versions []queue.Item
	for _, path := range paths {
		found, err := scanner.Look(ctx, path, false)
		if err != nil {
			return err
		}
		versions = append(versions, found.Item)
	}
	return r.set.ChangeNotes(ctx, func(notes *tracked.Notes) { notes.Add(tracked.Generated, versions...) })
}
