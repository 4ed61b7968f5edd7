package pushes

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/catchup"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/queue/lint"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// Draft is a push that has not been queued yet.
type Draft struct {
	*entries.Batch
	Revision queue.Revision

	// Lost names the tracked paths that the manager lacks as a whole. The push leaves them out, and should then fail.
	Lost error

	options   Options
	isPreview bool
	set       *tracked.Set
	scanner   *install.Scanner

	paths   []string    // the named ones, or with All the outermost rules
	rules   queue.Rules // the set's, with the options applied
	missing []string    // the named paths that the manager lacks
	scan    *tracked.Scan
	changes tracked.Changes
	rows    map[string][]baseline.Row // the earlier ones of the changed and the named paths

	contents    map[string][]byte // by digest
	secretPaths []string          // all, of which newSecrets are not stored yet
	newSecrets  []string

	mistakes []lint.Finding // serious ones; set by Prepare
	cautions []lint.Finding // the others, which do not stop a script
}

// changeLimit is how long a push waits for another program to finish writing.
const changeLimit = 5 * time.Second

// Read finds out what a push changes. It queues nothing. A draft for a preview has the files that may be out of date too.
func Read(ctx context.Context, server *local.Server, options Options, isPreview bool) (draft *Draft, err error) {
	if !options.Force && !isPreview {
		if err := catchup.Refuse(ctx, server); err != nil {
			return nil, err
		}
	}
	waited := wait.Stopwatch()
	for {
		draft = &Draft{options: options, isPreview: isPreview}
		if draft.Batch, err = entries.NewBatch(ctx, server, options.Audience); err != nil {
			return nil, err
		}
		draft.Quiet, draft.Append = options.Quiet, draft.append
		err := tracked.WithCache(ctx, server, func(scanner *install.Scanner) error { return draft.read(ctx, scanner) })
		if !errors.Is(err, install.ErrChanging) {
			return draft, err
		}
		if waited() > changeLimit {
			return nil, fault.Hint(fault.New(fault.Failed, "nothing was queued: %w", err), "repeat this push once that has ended")
		}
		if err := wait.Sleep(ctx, 20*time.Millisecond); err != nil {
			return nil, err
		}
	}
}

func (d *Draft) read(ctx context.Context, scanner *install.Scanner) (err error) {
	d.scanner = scanner
	if d.set, err = tracked.Open(ctx, d.Server); err != nil {
		return err
	}
	if _, err := d.set.Review(ctx); err != nil {
		return err
	}
	d.Revision = queue.Revision{Kind: queue.RevisionPush, Manager: d.Server.Identity.NodeID}
	if err := d.settleRules(); err != nil {
		return err
	}
	if d.scan, err = d.set.Scan(ctx, scanner, d.rules, d.paths); err != nil {
		return err
	}
	if d.options.All {
		scanner.Trim()
	}
	if err := d.findChanges(ctx); err != nil {
		return err
	}
	if err := d.readContents(ctx); err != nil {
		return err
	}
	if err := d.markSecrets(ctx); err != nil {
		return err
	}
	return d.addParents(ctx)
}

// settleRules finds the paths, and applies the options to their rules. A path only gets a rule of its own if it has none,
// or if its options differ from those of the rule above it.
func (d *Draft) settleRules() (err error) {
	o := d.options
	d.rules = maps.Clone(d.set.Rules)
	if o.All {
		d.paths, d.Targets.Scope = tracked.Outermost(d.set.Roots()), queue.ScopeBaseline
		return nil
	}
	namer := newNamer(d.Server, d.set.Rules)
	if d.paths, err = namer.paths(o.Names, o.Follow); err != nil {
		return err
	}
	isLasting := func(path string) bool { return !tracked.IsTemporary(path) || d.set.Rules.Tracks(path) }
	if d.Targets.Scope == queue.ScopeMembers && !o.NoBaseline && slices.ContainsFunc(d.paths, isLasting) {
		d.Targets.Scope = queue.ScopeBaseline
	}
	d.Revision.IsOneOff = d.Targets.Scope != queue.ScopeBaseline

	for _, path := range slices.Sorted(slices.Values(d.paths)) {
		owner := d.rules.Owner(path)
		rule := o.change(owner)
		info, err := d.checkNamed(path, rule)
		if err != nil {
			return err
		}
		if info == nil {
			d.missing = append(d.missing, path)
		}
		if (info == nil || !info.IsDir()) && !owner.Off && owner.Path != path {
			rule.Delete = owner.Delete // The flag only says that this file may go.
		}
		if rule == owner && !owner.Off {
			continue
		}
		if owner.Off && !rule.Follow && info != nil && info.IsDir() {
			if err := namer.checkNoAlias(path); err != nil {
				return err
			}
		}
		rule.Path, rule.Off = path, false
		tracked.SetRule(d.rules, rule)
	}
	return nil
}

// IsEmpty reports whether a push of all files has nothing to do.
func (d *Draft) IsEmpty() bool {
	return d.options.All && d.Revision.Files == nil && d.Revision.Overwrite == nil
}

// changed returns the versions of the revision without the directories above them.
func (d *Draft) changed() []queue.Item {
	return lists.Filter(d.Revision.Files, func(version queue.Item) bool { return version.Kind != queue.ItemParent })
}

// readContents reads the changed files. It fails with install.ErrChanging unless they are still as the scan has found them.
func (d *Draft) readContents(ctx context.Context) error {
	d.contents = map[string][]byte{}
	here, size := install.Node{Paths: d.Server.Paths}, int64(0)
	for _, version := range d.Revision.Files {
		if _, isRead := d.contents[string(version.Content)]; isRead || version.Kind != queue.ItemFile {
			continue
		}
		content, err := here.ReadFile(version.Path)
		if errors.Is(err, fs.ErrNotExist) || err == nil && !bytes.HasPrefix(d.scanner.Key.Of(content), version.Content) {
			err = install.ErrChanging
		}
		if err != nil {
			return fault.Errorf("cannot read %s: %w", version.Path, err)
		}
		d.contents[string(version.Content)] = content
		size += int64(len(content))
		if err := errors.Join(tracked.CheckSize(len(d.Revision.Files), size), ctx.Err()); err != nil {
			return err
		}
	}
	if d.scan.Followed == nil || d.Revision.Files == nil {
		return nil
	}
	// A certificate and its key must not be from before and after their links have moved.
	again, err := d.set.Scan(ctx, d.scanner, d.rules, d.paths)
	if err == nil && !maps.EqualFunc(again.Files, d.scan.Files, (*queue.Item).Matches) {
		return fault.Errorf("cannot read what %s leads to: %w", d.scan.Followed[0], install.ErrChanging)
	}
	return err
}

// addParents adds the untracked directories above the changed paths, which a node creates if it lacks them.
func (d *Draft) addParents(ctx context.Context) error {
	isListed := host.NewPathSet(pathsOf(d.Revision.Files))
	for _, version := range d.Revision.Files {
		for dir := queue.Parent(version.Path); dir != "" && !isListed[dir] && version.Kind != queue.ItemGone; dir = queue.Parent(dir) {
			isListed[dir] = true
			if d.set.Has(dir) {
				continue
			}
			found, err := d.scanner.Look(ctx, dir, true)
			if err != nil {
				return err
			}
			if found.Kind != queue.ItemDir {
				return fault.Errorf("cannot read %s: %w", dir, install.ErrChanging)
			}
			found.Kind = queue.ItemParent
			d.Revision.Files = append(d.Revision.Files, found.Item)
		}
	}
	queue.SortItems(d.Revision.Files)
	return nil
}

// Lagging returns the members that are unreachable, have not run the last push, or lack the files of a skipped one.
func (d *Draft) Lagging(ctx context.Context) ([]cluster.Node, error) {
	members, err := d.Server.Store.Statuses(ctx)
	isLagging := func(n cluster.Node) bool {
		return !d.isCurrent(n) || n.QueueState() == cluster.StateUnreachable || n.Status.Skips.Lacked != 0
	}
	if err != nil || len(d.paths) == 0 {
		return nil, err
	}
	return lists.Filter(members, isLagging), nil
}
