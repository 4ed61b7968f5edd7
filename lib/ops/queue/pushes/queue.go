package pushes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"iwx/lib/ops/queue/entries"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Prepare checks the push, fits it in with the earlier ones, and fills the batch with its entry.
func (d *Draft) Prepare(ctx context.Context) error {
	if !d.options.Force {
		if err := d.check(ctx); err != nil {
			return err
		}
	}
	if err := d.checkJobs(ctx); err != nil {
		return err
	}
	if err := d.checkLinkedParents(ctx); err != nil {
		return err
	}
	if err := d.checkConflicts(ctx); err != nil {
		return err
	}
	if err := d.settleTargets(); err != nil {
		return err
	}
	if err := d.correctFailed(ctx); err != nil {
		return err
	}
	if err := d.remark(ctx); err != nil {
		return err
	}
	d.Revision.Line, d.Revision.ScriptLine = d.options.line(d.paths), d.scriptLine()
	return addRevision(d.Batch, &d.Revision)
}

// settleTargets gives the entry the strictest --rolling of its rules, and keeps a mere repetition out of the baseline.
func (d *Draft) settleTargets() error {
	for _, rule := range d.Revision.Rules {
		rolling, err := entries.ParseRolling(rule.Rolling, len(d.Nodes))
		if err != nil {
			return err
		}
		if rolling > 0 && (d.Targets.Rolling == 0 || rolling < d.Targets.Rolling) {
			d.Targets.Rolling = rolling
		}
	}
	changesState := d.Revision.Files != nil || d.Revision.Exceptions != nil || !maps.Equal(d.rules, d.set.Rules)
	if d.options.IfChanged && !changesState && !d.Revision.IsOneOff {
		d.Targets.Scope, d.Revision.IsOneOff = queue.ScopeMembers, true
		d.Remarks = append(d.Remarks, "the baseline already has these files")
	}
	return nil
}

// correctFailed records which pushes this one corrects, among those that nodes have halted at or skipped.
func (d *Draft) correctFailed(ctx context.Context) error {
	if err := retryHalted(ctx, d.Batch); err != nil {
		return err
	}
	members, err := d.Server.Store.Statuses(ctx)
	if err != nil {
		return err
	}
	numbers := slices.Collect(maps.Values(d.Retry))
	for _, node := range members {
		numbers = append(numbers, node.Status.Skips.Lacked)
	}
	changed := lists.Set(pathsOf(d.changed()))
	for _, failed := range d.set.History.FindAll(lists.Unique(numbers)) {
		if failed.IsWithdrawn(baseline.End) {
			continue // The nodes have yet to notice that.
		}
		isCorrected := failed.Kind == queue.RevisionPush && d.Targets.Cover(failed.Targets) &&
			slices.ContainsFunc(failed.Changed(), func(path string) bool { return changed[path] })
		if isCorrected {
			d.Revision.Corrects = append(d.Revision.Corrects, failed.Seq)
			d.Remarks = append(d.Remarks, fmt.Sprintf("this push corrects the failed entry %d", failed.Seq))
		}
	}
	// An earlier attempt at a correction has failed too.
	for _, entry := range d.set.History.Entries {
		isAttempt := slices.ContainsFunc(entry.Corrects, func(seq uint64) bool { return slices.Contains(d.Revision.Corrects, seq) })
		if isAttempt && entry.Kind == queue.RevisionPush && !entry.IsWithdrawn(baseline.End) {
			d.Revision.Corrects = append(d.Revision.Corrects, entry.Seq)
		}
	}
	d.Revision.Corrects = lists.Unique(d.Revision.Corrects)
	return nil
}

// retryHalted makes the nodes of a batch that are halted at a push try again once it is queued.
func retryHalted(ctx context.Context, b *entries.Batch) error {
	members, err := b.Server.Store.Statuses(ctx)
	if err != nil {
		return err
	}
	b.Retry = map[string]uint64{}
	for _, member := range members {
		if !member.Halted() || !b.Targets.Include(member.ID, member.Start, entries.Unnumbered) {
			continue
		}
		isPush, err := b.Server.Store.IsPush(ctx, member.Status.Blocked.Seq)
		if err != nil {
			return err
		}
		if isPush {
			b.Retry[member.ID] = member.Status.Blocked.Seq
		}
	}
	return nil
}

// remark adds what the operator may not expect.
func (d *Draft) remark(ctx context.Context) error {
	changed := d.changed()
	isTracked := func(version queue.Item) bool {
		return d.set.Rules.Tracks(version.Path) && !d.set.Version(version.Path).Matches(&version)
	}
	if at := slices.IndexFunc(changed, isTracked); d.Revision.IsOneOff && at >= 0 {
		d.Warnings = append(d.Warnings,
			"the baseline is unchanged: nodes that join later will not get this version of "+queue.Quote(changed[at].Path))
	}
	if d.Revision.IgnoresExceptions || d.Revision.Exceptions != nil {
		return nil
	}
	for _, path := range slices.Sorted(maps.Keys(d.set.Exceptions)) {
		if !slices.ContainsFunc(changed, func(version queue.Item) bool { return host.Within(version.Path, path) }) {
			continue
		}
		names, err := d.Server.NodeNames(ctx)
		if err != nil {
			return err
		}
		servers := lists.Map(d.set.Exceptions[path], func(id string) string { return names[id] })
		d.Remarks = append(d.Remarks, fmt.Sprintf("%s is excepted on %s", queue.Quote(path), human.JoinAtMost(servers, 12)))
	}
	return nil
}

// scriptLine returns the entry's line for scripts.
func (d *Draft) scriptLine() string {
	paths, options := d.paths, d.options.given()
	if d.options.All {
		paths = tracked.Outermost(lists.Map(d.Revision.Rules, func(rule queue.Rule) string { return rule.Path }))
		if len(d.Revision.Rules) == 1 {
			options = d.Revision.Rules[0]
		}
	}
	named := lists.Map(paths, func(path string) queue.Item {
		if version := d.scan.Files[path]; version != nil {
			return *version
		}
		return queue.Gone(path)
	})
	return queue.PushScriptLine(named, options)
}

// addRevision adds the entry of a revision to a batch. Its time limit is the longest of its rules.
func addRevision(b *entries.Batch, revision *queue.Revision) error {
	command := revision.Command()
	command.QueuedAt, command.QueuedBy, command.Timeout = b.Server.Now(), b.Server.Operator(), b.Server.Config.Queue.Timeout
	limits := lists.Map(revision.Rules, func(rule queue.Rule) time.Duration {
		if limit, err := time.ParseDuration(rule.Timeout); err == nil {
			return limit
		}
		return command.Timeout
	})
	if len(limits) > 0 {
		command.Timeout = slices.Max(limits)
	}
	if slices.Contains(limits, 0) {
		command.Timeout = 0
	}
	if err := command.Check(); err != nil {
		return err
	}
	if err := b.Add(command); err != nil {
		return fault.Hint(fault.New(fault.Usage, "the list of the changed files exceeds the limit of %s", human.Size(queue.MaxBody)),
			"push them in parts")
	}
	return nil
}

// Rehearse runs the checks and then the reloads on the manager, where the files are already in place, so that a broken
// file halts no node. A push to named nodes is a trial or a repair, and so reloads nothing here. The function that it
// returns notes which files the commands have written; call it once the push is queued.
func (d *Draft) Rehearse(run func(step, line string) error) (note func(context.Context) error, err error) {
	rules := lists.Filter(d.Revision.Rules, func(rule queue.Rule) bool { return !rule.NodesOnly && !d.options.NodesOnly })
	began := tracked.FileTime()
	for _, line := range install.Checks(rules) {
		if err := run("check", line); err != nil {
			return nil, err
		}
	}
	changed := lists.Filter(d.changed(), func(version queue.Item) bool { return !d.isRepetition(&version) })
	for _, line := range install.Reloads(rules, pathsOf(changed)) {
		if len(d.options.Include) > 0 {
			break
		}
		if err := run("reload", line); err != nil {
			return nil, err
		}
	}
	return func(ctx context.Context) error { return d.noteGenerated(ctx, rules, began) }, nil
}

// noteGenerated replaces the notes about the pushed files with those about the files that the commands may have written.
func (d *Draft) noteGenerated(ctx context.Context, rules []queue.Rule, began time.Time) error {
	if d.Targets.Scope == queue.ScopeNodes {
		return nil
	}
	pushed := lists.Filter(pathsOf(d.changed()), func(path string) bool { return !d.Revision.IsOneOff || !d.set.Rules.Tracks(path) })
	if err := d.set.DropNotes(ctx, pushed); err != nil {
		return err
	}
	if d.Revision.IsOneOff && d.Revision.Files != nil {
		return nil
	}
	d.set.Propose(&d.Revision)
	generated, err := d.set.FindGenerated(ctx, d.scanner, d.set.State, rules, began)
	if err != nil || generated == nil {
		return err
	}
	return d.set.ChangeNotes(ctx, func(notes *tracked.Notes) {
		for _, version := range generated {
			note := tracked.Note{Version: version, Cause: tracked.Doubtful, Entry: d.First}
			if len(d.Nodes) == 0 { // Nobody could confirm it.
				note.Cause = tracked.Generated
			}
			notes.Files[version.Path] = note
		}
	})
}

// ErrOvertaken is the error of a push whose files or rules another entry has changed in the meantime. Such a push starts over.
var ErrOvertaken = errors.New("other entries keep changing its files")

// append appends the entry. It takes no lock, so that a slow or stuck reload holds up no other push.
func (d *Draft) append(ctx context.Context, drafts ...state.Draft) (queue.OpID, error) {
	files := state.Files{Contents: d.contents, IsTracked: !d.Revision.IsOneOff, SecretPaths: d.newSecrets}
	if d.Revision.IsOneOff && len(d.Nodes) == 0 {
		files.Contents = nil
	}
	for after := d.set.Head.Seq; ; {
		first, err := d.Server.Store.AppendRevision(ctx, after, files, drafts...)
		if !errors.Is(err, state.ErrOvertaken) {
			return first, err
		}
		now, err := tracked.Load(ctx, d.Server)
		if err != nil {
			return first, err
		}
		if holds, err := d.holdsFor(ctx, now); err != nil || !holds {
			return first, cmp.Or(err, ErrOvertaken)
		}
		after = now.Head.Seq
	}
}

// holdsFor reports whether the push would be the same for a later set.
func (d *Draft) holdsFor(ctx context.Context, now *tracked.Set) (bool, error) {
	named := host.NewPathSet(d.paths)
	for _, path := range slices.Concat(d.paths, slices.Collect(maps.Keys(now.Rules)), slices.Collect(maps.Keys(d.set.Rules))) {
		if (d.options.All || named.Covers(path)) && now.Rules.Owner(path) != d.set.Rules.Owner(path) {
			return false, nil
		}
	}
	for _, files := range []map[string]baseline.Row{now.Files, d.set.Files} {
		for path := range files {
			if named.Covers(path) && !now.Version(path).Matches(d.set.Version(path)) {
				return false, nil
			}
		}
	}
	// A one-off push or a command may have given the nodes a newer file.
	again, err := d.set.Scan(ctx, d.scanner, d.rules, d.paths)
	if err != nil {
		return false, err
	}
	return maps.EqualFunc(again.Files, d.scan.Files, (*queue.Item).Matches), nil
}
