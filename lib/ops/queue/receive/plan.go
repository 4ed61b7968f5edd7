package receive

import (
	"context"
	"maps"
	"os"
	"slices"

	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// insistence says what becomes of a file that the node has changed itself.
type insistence int

const (
	stays     insistence = iota + 1 // no entry changes it, so it is drifted
	conflicts                       // an entry changes it too
	loses                           // an entry decides for the manager's version
)

// plan is what some entries change on this server.
type plan struct {
	*receiver
	target  uint64
	entries []*baseline.Entry // those that are due, without the undone ones
	state   *baseline.State   // at the target, with the files of the one-off pushes that are due

	wanted     map[string]insistence
	rows       map[string][]baseline.Row // of the wanted paths
	expected   baseline.Expectations
	untracked  host.PathSet // at any time
	rules      queue.Rules  // whose commands run
	swept      host.PathSet
	hasSecrets bool

	files    map[string]install.File
	versions map[string]*queue.Item // of the files whose content is still missing
	cleared  host.PathSet           // the paths at which something of another type is replaced

	conflicts []string
	drifted   []string
}

// plan decides what the entries up to number target change. It also compares the tracked files at and below the paths in
// compared. It changes nothing, and fetches no content.
func (r *receiver) plan(ctx context.Context, target uint64, compared []string) (*plan, error) {
	p := &plan{
		receiver: r, target: target, wanted: map[string]insistence{}, rules: queue.Rules{}, swept: host.PathSet{},
		files: map[string]install.File{}, versions: map[string]*queue.Item{}, cleared: host.PathSet{},
	}
	p.entries = lists.Filter(r.entriesUpTo(target), func(e *baseline.Entry) bool { return !e.IsWithdrawn(target) })
	p.state = r.set.State
	hasOneOff := slices.ContainsFunc(p.entries, func(e *baseline.Entry) bool { return e.IsOneOff && len(e.Files) > 0 })
	if hasOneOff || r.set.History.Last(baseline.End) != target {
		p.state = r.set.History.State(target, func(e *baseline.Entry) bool { return slices.Contains(p.entries, e) })
	}

	overwritten := host.PathSet{}
	for _, entry := range p.entries {
		for _, corrected := range r.set.History.FindAll(entry.Corrects) {
			if corrected.Passed[r.mark.Server] == queue.Skipped && !corrected.IsWithdrawn(target) && !corrected.IsOneOff {
				p.addEntry(corrected)
			}
		}
		p.addEntry(entry)
		for _, path := range entry.Overwrite {
			overwritten[path] = true
		}
	}
	p.wantBelow(overwritten, loses)
	p.wantBelow(host.NewPathSet(compared), stays)
	if r.isArriving() {
		p.wantAll()
	}
	for _, entry := range p.entries {
		if err := p.addUndo(entry); err != nil {
			return nil, err
		}
	}
	return p, p.decide(ctx)
}

func (p *plan) want(path string, level insistence) { p.wanted[path] = max(p.wanted[path], level) }

// wantBelow wants the tracked files at and below some paths.
func (p *plan) wantBelow(paths host.PathSet, level insistence) {
	hasDirectory := false
	for path := range paths {
		p.want(path, level)
		hasDirectory = hasDirectory || p.state.Version(path).Kind.IsDir()
	}
	if !hasDirectory {
		return
	}
	for path := range p.state.Files {
		if paths.Covers(path) {
			p.want(path, level)
		}
	}
}

// addEntry adds the files and the commands of an entry.
func (p *plan) addEntry(entry *baseline.Entry) {
	p.hasSecrets = p.hasSecrets || entry.HasSecrets
	// A new server has nothing to lose, and a former manager's own edits are protected by its notes.
	isInherited, level := entry.Seq < p.mark.Start, conflicts
	if isInherited || entry.Manager == p.mark.Server {
		level = loses
	}
	for i := range entry.Files {
		path := entry.Files[i].Path
		if entry.Files[i].Kind == queue.ItemParent {
			continue
		}
		p.want(path, level)
		if isInherited && entry.Files[i].Kind == queue.ItemDir && p.state.Rules.Mirrors(path) {
			p.swept[path] = true
		}
	}
	for _, path := range entry.Sweep {
		p.swept[path] = true
	}
	if entry.Kind == queue.RevisionUntrack {
		maps.DeleteFunc(p.rules, func(path string, _ queue.Rule) bool { return host.NewPathSet(entry.Untracked).Covers(path) })
		return
	}
	for _, rule := range entry.Rules {
		if entry.Manager == p.mark.Server && entry.Kind == queue.RevisionPush {
			rule.IfChanged = true // It has already run the reload as the manager.
		}
		if !isInherited || p.set.Rules.Tracks(rule.Path) {
			p.rules[rule.Path] = rule
		}
	}
}

// wantAll completes a new node. A package that a command has installed after a push may have brought back what that
// had replaced or deleted.
func (p *plan) wantAll() {
	for path, row := range p.state.Files {
		p.want(path, stays)
		if row.Kind == queue.ItemGone {
			p.want(path, loses)
		}
		p.hasSecrets = p.hasSecrets || row.Entry.HasSecrets
	}
	for path, rule := range p.state.Rules {
		rule.IfChanged = false
		p.rules[path], p.swept[path] = rule, rule.Delete
	}
}

// addUndo adds the files that this server has saved of the pushes that an entry undoes. Where it has saved none, it goes
// back to the tracked version.
func (p *plan) addUndo(undo *baseline.Entry) error {
	if undo.Kind != queue.RevisionUndo {
		return nil
	}
	undone := p.set.History.FindAll(undo.Undone())
	ops, isTouched := earlierReceipts(undo.Undoes, undo.Corrects, undo.OpID), func(string) bool { return true }
	if p.set.History.Find(undo.Undoes.Seq) != nil {
		var err error
		if ops, err = p.node.Receipts(undone[0].OpID); err != nil {
			return err
		}
		isTouched = baseline.Touched(undone...)
	}
	// A new server may have installed several versions at once, and then has saved the one before the first.
	isInherited := undo.Undoes.Seq < p.mark.Start
	saved, changed, err := p.node.Saved(ops, func(path string) bool {
		_, isTracked := p.state.Files[path]
		return isTouched(path) && p.wanted[path] < conflicts && !p.isExcepted(path) && !(isInherited && isTracked)
	})
	if err != nil {
		return err
	}
	maps.Copy(p.files, saved)
	p.conflicts = append(p.conflicts, changed...)
	for _, entry := range undone {
		for _, path := range entry.Changed() {
			if _, isSaved := saved[path]; !isSaved && !entry.IsOneOff {
				p.want(path, conflicts)
			}
		}
	}
	return nil
}

// earlierReceipts returns the entries whose saved files the undo of an earlier release's push needs.
func earlierReceipts(push queue.OpID, corrects []uint64, undo queue.OpID) []queue.OpID {
	ops := lists.Map(corrects, func(seq uint64) queue.OpID { return queue.OpID{Epoch: push.Epoch, Seq: seq} })
	return append(ops, push, undo)
}

// isExcepted reports whether this server keeps its own version of a path, even by an entry that it has yet to reach.
func (p *plan) isExcepted(path string) bool {
	if !p.set.Spares(path, p.mark.Server) {
		return false
	}
	return !slices.ContainsFunc(p.entries, func(e *baseline.Entry) bool { return e.IgnoresExceptions && slices.Contains(e.Overwrite, path) })
}

// sight is what this server has at a wanted path.
type sight struct {
	version *queue.Item   // the one that it should have
	own     install.Found // what is there
	found   install.Found // what a push would write to, which is the target of a link
}

// decide looks at each wanted path, and sorts it into the files, the conflicts and the drifted ones.
func (p *plan) decide(ctx context.Context) error {
	p.rows = p.set.History.RowsOf(func(path string) bool { return p.wanted[path] != 0 })
	epoch := p.set.Head.Epoch
	if last := p.set.History.Find(p.target); last != nil {
		epoch = min(epoch, last.Epoch)
	}
	p.expected, p.untracked = p.set.History.Expectations(epoch), p.set.History.Untracked()
	var changedHere []*sight
	for _, path := range slices.Sorted(maps.Keys(p.wanted)) {
		at, err := p.look(ctx, path)
		switch {
		case err != nil:
			return err
		case at == nil:
		case p.isProtected(at):
			p.drifted = append(p.drifted, path)
		case p.isOwnPast() && p.set.Notes.Files[path].HasCopy:
			p.restoreEdit(p.set.Notes.Files[path])
		case p.wanted[path] == loses, p.wanted[path] == conflicts && p.mayReplace(at):
			p.add(at)
		case p.set.Notes.CauseOf(&at.found.Item) != tracked.Generated:
			changedHere = append(changedHere, at)
		}
	}
	if changedHere == nil {
		return nil
	}

	suspects := install.Files{}
	for _, at := range changedHere {
		suspects[at.found.Path] = at.found.Item
	}
	isPackaged := p.node.Packaged(ctx, suspects)
	for _, at := range changedHere {
		switch path := at.version.Path; {
		case isPackaged[path] && (p.wanted[path] == conflicts || p.isArriving()):
			p.add(at)
		case p.wanted[path] == conflicts:
			p.conflicts = append(p.conflicts, path)
		default:
			p.drifted = append(p.drifted, path)
		}
	}
	return nil
}

// look returns what this server has at a path, or nil if there is nothing to do.
func (p *plan) look(ctx context.Context, path string) (at *sight, err error) {
	row, has := p.state.Files[path]
	if _, isRestored := p.files[path]; isRestored || !has || row.Kind == queue.ItemParent || p.isExcepted(path) {
		return nil, nil
	}
	if row.Entry.Seq < p.mark.Start && !p.set.Rules.Tracks(path) && p.untracked.Covers(path) {
		return nil, nil
	}
	at = &sight{version: row.Item, own: install.Found{Item: queue.Gone(path)}}
	if !p.cleared.Covers(queue.Parent(path)) {
		if at.own, err = p.scanner.Look(ctx, path, false); err != nil {
			return nil, err
		}
	}
	at.found = at.own
	isThroughLink := at.own.Kind == queue.ItemLink && (row.Kind == queue.ItemFile || row.Kind == queue.ItemDir)
	if isThroughLink {
		if at.found, err = p.scanner.Look(ctx, path, true); err != nil {
			return nil, err
		}
	}
	mustUnlink := isThroughLink && p.wanted[path] != stays && p.replaces(at) != install.ReplaceNothing
	if row.Matches(&at.found.Item) && !mustUnlink {
		return nil, nil
	}
	return at, nil
}

// isOwnPast reports whether the entry is older than the last push that this server has made as the manager.
func (p *plan) isOwnPast() bool { return !p.Op.After(p.mark.Through) && p.mark.Reached != p.Op }

// isProtected reports whether the file is an edit from this server's time as the manager, and the entry no later.
func (p *plan) isProtected(at *sight) bool {
	return p.isOwnPast() && p.set.Notes.CauseOf(&at.found.Item) == tracked.Inherited
}

// restoreEdit brings back such an edit, which a command has overwritten.
func (p *plan) restoreEdit(note tracked.Note) {
	file := install.File{Item: note.Version}
	file.Content = note.Copy
	p.files[file.Path] = file
}

// mayReplace reports whether this server has nothing of its own at a path.
func (p *plan) mayReplace(at *sight) bool {
	if p.wouldLoseContents(at) {
		return false
	}
	return at.version.Matches(&at.found.Item) || p.isKnown(&at.own.Item) || p.isKnown(&at.found.Item) ||
		p.set.Notes.CauseOf(&at.found.Item) == tracked.Generated
}

// wouldLoseContents reports whether a directory has to go that has something in it which no entry deletes.
func (p *plan) wouldLoseContents(at *sight) bool {
	if at.own.Kind != queue.ItemDir || at.version.Kind == queue.ItemDir {
		return false
	}
	contents, _ := os.ReadDir(p.server.Root + at.own.Path) // Writing reports an error.
	return slices.ContainsFunc(contents, func(entry os.DirEntry) bool {
		path := at.own.Path + "/" + entry.Name()
		isSpare := tracked.IsScratchFile(path) || p.set.Notes.Files[path].Cause == tracked.Generated
		return p.isExcepted(path) || p.wanted[path] < conflicts && !isSpare
	})
}

// isKnown reports whether a version has come from the manager: as the last tracked one that this server has installed, by a
// later entry, or by a command that has run on all servers. A path that no push has owned before may have any version.
func (p *plan) isKnown(found *queue.Item) bool {
	rule := p.state.Rules.Owner(found.Path)
	isSame := func(row baseline.Row) bool { return rule.Equates(row.Item, found) }
	isExpected := func(since baseline.Row) bool { return slices.ContainsFunc(p.expected.Since(found.Path, since), isSame) }

	isFirst := false
	for _, row := range slices.Backward(p.rows[found.Path]) {
		if row.Entry.Seq > p.target {
			continue
		}
		if isSame(row) {
			return true
		}
		switch {
		case slices.Contains(p.entries, row.Entry):
			isFirst = row.IsFirst
		case row.Entry.IsWithdrawn(p.target) || !row.Entry.IsFor(p.mark.Server, p.mark.Start):
			isFirst = isFirst || row.IsFirst
		case row.Entry.IsOneOff:
			isFirst = false
		default:
			return isExpected(row) || found.Kind == queue.ItemDir && row.Kind == queue.ItemGone
		}
	}
	if isFirst || isExpected(baseline.Row{}) {
		return true
	}
	return found.Kind == queue.ItemGone || found.Kind == queue.ItemDir && p.state.Version(found.Path).Kind == queue.ItemDir
}

// add adds a path to the files.
func (p *plan) add(at *sight) {
	file := install.File{Item: *at.version, Replaces: p.replaces(at)}
	if file.Kind == queue.ItemFile {
		p.versions[file.Path] = at.version
	}
	if file.Replaces != install.ReplaceNothing && at.own.Kind != file.Kind || file.Kind == queue.ItemGone {
		p.cleared[file.Path] = true
	}
	p.files[file.Path] = file
}

// replaces decides what may go if this server has something of another type at a path.
func (p *plan) replaces(at *sight) install.Replace {
	path := at.version.Path
	if at.own.Kind == at.version.Kind || at.own.Kind == queue.ItemGone {
		return install.ReplaceNothing
	}
	wasPushed := slices.ContainsFunc(p.rows[path], func(row baseline.Row) bool { return row.HasContentOf(&at.own.Item) })
	switch {
	case wasPushed, p.state.Rules.Mirrors(path), p.rules.Mirrors(path):
		return install.ReplaceAny
	case at.own.Kind != queue.ItemLink:
		return install.ReplaceNothing
	case p.state.Rules.Owner(path).Follow, p.rules.Owner(path).Follow, p.state.Has(install.Resolve(p.server.Root, path)):
		return install.ReplaceLink
	}
	return install.ReplaceNothing
}

// conflictError returns the error for the conflicts. Only its first line reaches the status, so that has the way out too.
func (p *plan) conflictError() error {
	first, name := queue.Quote(p.conflicts[0]), p.server.Identity.Name
	err := fault.New(fault.Failed, "cannot replace this node's own version of %s; on the manager: %s, or iwx-queue untrack -n %s %[1]s",
		first, tracked.OverwriteCommand(p.state.Rules, p.state.Has, p.conflicts[:1]), name)
	if len(p.conflicts) == 1 {
		return err
	}
	return fault.Hint(err, "the same goes for %s: %s", tracked.QuoteAll(p.conflicts[1:]),
		tracked.OverwriteCommand(p.state.Rules, p.state.Has, p.conflicts))
}

// job returns the job for a plan that is filled.
func (p *plan) job() *install.Job {
	job := &install.Job{Op: p.Op, Mark: p.mark, Keeps: p.keeps}
	if entry := p.set.History.Find(p.target); entry != nil {
		job.Op = entry.OpID
	}
	job.Mark.Reached = p.Op
	if job.Op.After(job.Mark.Through) {
		job.Mark.Through = job.Op
	}
	for _, rule := range p.rules.Sorted() {
		if !rule.Off && !p.isExcepted(rule.Path) {
			job.Rules = append(job.Rules, rule)
		}
	}

	files := maps.Clone(p.files)
	for path, file := range p.files {
		for dir := queue.Parent(path); dir != "" && file.Kind != queue.ItemGone; dir = queue.Parent(dir) {
			if _, has := files[dir]; has {
				break
			}
			if row, has := p.state.Files[dir]; has && row.Kind.IsDir() {
				parent := install.File{Item: *row.Item}
				parent.Kind = queue.ItemParent
				files[dir] = parent
			}
		}
	}
	job.SetFiles(files)
	job.Sweep = p.directoriesBelow(p.swept)
	return job
}

// directoriesBelow returns the tracked directories at and below some paths, in order.
func (p *plan) directoriesBelow(paths host.PathSet) (dirs []string) {
	if len(paths) == 0 {
		return nil
	}
	for path, row := range p.state.Files {
		if row.Kind == queue.ItemDir && paths.Covers(path) && !p.isExcepted(path) && (row.Entry.IsOneOff || p.set.Rules.Tracks(path)) {
			dirs = append(dirs, path)
		}
	}
	slices.Sort(dirs)
	return dirs
}

// keeps reports whether a sweep leaves a path alone.
func (p *plan) keeps(path string) bool {
	row, hasRow := p.state.Files[path]
	_, isChanged := p.files[path]
	cause := p.set.Notes.Files[path].Cause
	isProtected := cause == tracked.Inherited && !p.Op.After(p.mark.Through)
	return hasRow && row.Kind != queue.ItemGone || isChanged || p.set.Rules[path].Off || p.isExcepted(path) ||
		cause == tracked.Generated || isProtected || tracked.IsScratchFile(path)
}
