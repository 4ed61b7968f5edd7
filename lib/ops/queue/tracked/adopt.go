package tracked

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/state"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Releases up to 0.2.3587 have queued each push with all of its files. Once every member is upgraded, one entry records
// what each of those pushes has changed. It changes no file, and runs nothing.

// adoption is such an entry in the making.
type adoption struct {
	key       queue.DigestKey
	state     *baseline.State
	earlier   []queue.Revision
	contents  map[string][]byte // by digest
	untracked queue.Revision    // it names the paths that were pushed to all nodes without being tracked
}

// adopt queues the adoption, unless another process has just done so.
func (s *Set) adopt(ctx context.Context) error {
	server := s.server
	key, err := ManagerKey(server)
	if err != nil {
		return err
	}
	a := &adoption{key: key, state: baseline.NewState(), contents: map[string][]byte{}}
	if err := a.read(ctx, server.Store); err != nil {
		return err
	}
	edits, err := server.Store.EarlierEdits(ctx)
	if err != nil {
		return err
	}
	const line = "iwx-queue sync (the earlier pushes become tracked files)"
	revision := queue.Revision{Kind: queue.RevisionAdoption, Line: line, Earlier: a.earlier}
	for _, path := range slices.Sorted(maps.Keys(edits)) {
		if edits[path] {
			revision.Generated = append(revision.Generated, path)
		}
	}
	draft, err := s.draftOf(revision)
	if err != nil {
		return err
	}

	// The notes come first, so that no push can take these files for edits.
	adopted := &Set{State: a.state, History: s.History, Notes: s.Notes, server: server}
	if err := adopted.noteEarlierEdits(ctx, edits); err != nil {
		return err
	}
	_, err = server.Store.AppendRevision(ctx, s.Head.Seq, state.Files{Contents: a.contents, IsTracked: true}, draft)
	if errors.Is(err, state.ErrOvertaken) {
		_, err = Open(ctx, server)
		return err
	}
	if err != nil {
		return err
	}
	server.Poke()
	if s, err = Load(ctx, server); err != nil {
		return err
	}
	return s.refillAll(ctx) // The entries have no secrets.
}

// noteEarlierEdits notes the files that entries have changed on the manager. The result of a command may be meant for
// this server alone, so the administrator has to decide about it.
func (s *Set) noteEarlierEdits(ctx context.Context, isGenerated map[string]bool) error {
	if len(isGenerated) == 0 {
		return nil
	}
	differing, err := s.differences(ctx)
	if err != nil {
		return err
	}
	return s.ChangeNotes(ctx, func(notes *Notes) {
		for _, version := range differing {
			switch byPush, isEdited := isGenerated[version.Path]; {
			case byPush:
				notes.Add(Generated, version)
			case isEdited:
				notes.Add(Inherited, version)
			}
		}
	})
}

// read converts the pushes that are neither cancelled nor undone.
func (a *adoption) read(ctx context.Context, store *state.Store) error {
	isUndone := map[uint64]bool{}
	err := store.EarlierPushes(ctx, func(_ queue.OpID, _ queue.Targets, command *queue.Command) error {
		if push := command.Push(); push.IsUndo() {
			for _, seq := range append(push.Corrects, push.Undoes.Seq) {
				isUndone[seq] = true
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	err = store.EarlierPushes(ctx, func(op queue.OpID, targets queue.Targets, command *queue.Command) error {
		push := command.Push()
		switch {
		case push.IsUndo() || isUndone[op.Seq]:
		case targets.Scope == queue.ScopeBaseline:
			a.add(op, push)
		case targets.Scope == queue.ScopeMembers:
			for _, path := range push.NamedPaths() {
				a.untracked.Rules = lists.AppendNew(a.untracked.Rules, queue.Rule{Path: path})
			}
		}
		return nil
	})
	if a.untracked.Rules != nil { // It has no number, and so counts as no entry.
		a.untracked.Kind, a.untracked.IsOneOff = queue.RevisionPush, true
		a.earlier = append(a.earlier, a.untracked)
	}
	return err
}

// add converts a push. One that has changed nothing is left out.
func (a *adoption) add(op queue.OpID, push *queue.Push) {
	revision := queue.Revision{
		Kind: queue.RevisionPush, Adopted: op, Corrects: push.Corrects, HasSecrets: push.HasSecrets(), Overwrite: push.NamedPaths(),
	}
	changesRules := false
	for _, named := range push.Named() {
		rule := a.ruleFor(named, push.Rule())
		changesRules = changesRules || a.state.Rules[rule.Path] != rule
		revision.Rules = lists.AppendNew(revision.Rules, SetRule(a.state.Rules, rule)...)
		if named.Kind == queue.ItemTree {
			revision.Sweep = append(revision.Sweep, named.Path)
		}
	}
	revision.Files = a.changesOf(push)
	entry := &baseline.Entry{Revision: &revision}
	if changesRules || entry.Changed() != nil {
		a.state.Apply(entry)
		a.earlier = append(a.earlier, revision)
	}
}

// ruleFor returns the rule that owns a named path after a push with some options. The path keeps its last check and reload.
func (a *adoption) ruleFor(named queue.Item, options queue.Rule) queue.Rule {
	owner := a.state.Rules.Owner(named.Path)
	if owner.Off {
		options.Path = named.Path
		return options
	}
	rule := options
	rule.Path = owner.Path
	rule.Check = cmp.Or(options.Check, owner.Check)
	if options.Reload == "" {
		rule.Reload, rule.IfChanged = owner.Reload, owner.IfChanged
	}
	if !options.HasCommands() {
		rule.NodesOnly, rule.Rolling, rule.Timeout = owner.NodesOnly, cmp.Or(options.Rolling, owner.Rolling), cmp.Or(options.Timeout, owner.Timeout)
	}
	if owner.Path == named.Path {
		return rule
	}
	rule.Delete = owner.Delete || options.Delete && named.Kind.IsDir()
	if rule != owner {
		rule.Path = named.Path
	}
	return rule
}

// changesOf returns the versions of a push that differ from the state, with the directories above them.
func (a *adoption) changesOf(push *queue.Push) []queue.Item {
	var changes []queue.Item
	pushed, closed := map[string]bool{}, host.PathSet{}
	for _, version := range push.Items {
		content := version.Content
		pushed[version.Path] = true
		if version.Kind != queue.ItemDir && version.Kind != queue.ItemParent {
			closed[version.Path] = true
		}
		switch {
		case version.Kind == queue.ItemTree:
			version.Kind = queue.ItemDir
		case version.Secret:
			version.Content = slices.Clone(content[:queue.ShortDigest])
		case version.Kind == queue.ItemFile:
			version.Content = a.key.Of(content)[:queue.ShortDigest]
		}
		if row, has := a.state.Files[version.Path]; has && row.Kind == version.Kind && row.Matches(&version) {
			continue
		}
		changes = append(changes, version)
		if version.Kind == queue.ItemFile && !version.Secret {
			a.contents[string(version.Content)] = slices.Clone(content)
		}
	}
	for path, row := range a.state.Files {
		if !pushed[path] && row.Exists() && closed.Covers(path) {
			changes = append(changes, queue.Gone(path))
		}
	}
	queue.SortItems(changes)
	return changes
}
