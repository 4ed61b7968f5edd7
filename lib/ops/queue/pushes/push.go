package pushes

import (
	"context"
	"slices"
	"strings"
	"time"

	"iwx/lib/local"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/filelint"
	"iwx/lib/queue/install"
	"iwx/lib/queue/lint"
	"iwx/lib/state"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Options say what to push, and how.
type Options struct {
	entries.Audience
	NoBaseline  bool     // do not track the paths, although the push is for all nodes
	Names       []string // files and directories on this server
	Mode, Owner string   // see install.Reader
	Delete      bool     // also delete what this server does not have
	Follow      bool     // copy the targets of symbolic links

	Check, Reload string         // shell commands
	IfChanged     bool           // reload only after a change
	Timeout       *time.Duration // nil means queue.timeout
	NodesOnly     bool           // the commands do not run on the manager first
	Sensitive     bool
	Quiet         bool // print only warnings

	// These are for the pushes that FindRepeats returns.
	isRepeat    bool
	hasNewFiles bool                   // it has files that are not tracked yet
	overrides   []Options              // other ways to read some of its files
	skip        func(path string) bool // see install.Reader.Skip
	pushedNext  host.PathSet           // the paths that the following pushes change
}

// IsZero reports whether the options neither name files nor say how to push them.
func (o Options) IsZero() bool {
	return len(o.Names) == 0 && o.flags() == nil && o.Check == "" && o.Reload == "" && !o.IfChanged && !o.Delete
}

// flags returns the words of the options that a queue.Push has no field for.
func (o Options) flags() (words []string) {
	add := func(flag, value string) {
		if value != "" {
			words = append(words, flag, value)
		}
	}
	if o.Baseline {
		words = append(words, "--baseline")
	}
	if o.NoBaseline {
		words = append(words, "--no-baseline")
	}
	add("--node", strings.Join(o.Include, ","))
	add("--exclude", strings.Join(o.Exclude, ","))
	add("--rolling", o.Rolling)
	add("--mode", o.Mode)
	add("--owner", o.Owner)
	if o.Follow {
		words = append(words, "--follow-links")
	}
	if o.Timeout != nil {
		add("--timeout", o.Timeout.String())
	}
	if o.NodesOnly {
		words = append(words, "--nodes-only")
	}
	if o.Sensitive {
		words = append(words, "--sensitive")
	}
	return words
}

// Draft is a push that has not been queued yet.
type Draft struct {
	*entries.Batch
	Push *queue.Push

	options   Options
	files     *install.Reader
	key       queue.DigestKey
	versions  []queue.Item // of the items of Push, in the same order; see package tracked
	set       *tracked.Set // the tracked pushes of its paths
	history   *tracked.History
	secrets   state.Secrets
	readAt    uint64         // the end of the log before the files were read
	known     baseline.Files // what the baseline has at the pushed paths
	isTracked bool           // set by Prepare
	mistakes  []lint.Finding // serious ones, beside those that the reader has found; set by Prepare
	cautions  []lint.Finding // the others, which do not stop a script; set by Prepare
}

// Read reads the files of a push on the manager. It changes nothing.
func Read(ctx context.Context, server *local.Server, o Options) (*Draft, error) {
	batch, err := entries.NewBatch(ctx, server, o.Audience)
	if err != nil {
		return nil, err
	}
	batch.Quiet = o.Quiet
	head, err := server.Store.Head(ctx)
	if err != nil {
		return nil, err
	}
	files, err := readFiles(ctx, server, o)
	if err != nil {
		return nil, err
	}
	push := &queue.Push{
		Items: files.Items, Check: o.Check, Reload: o.Reload, IfChanged: o.IfChanged, Exact: o.Delete || o.Follow,
		Flags: o.flags(),
	}
	draft := &Draft{Batch: batch, Push: push, options: o, files: files, readAt: head.Seq}
	batch.Append = draft.appendIfNewest
	if batch.Targets.Scope == queue.ScopeMembers && !o.NoBaseline && (o.isRepeat || !isTemporary(push)) {
		batch.Targets.Scope = queue.ScopeBaseline
	}
	if draft.key, err = tracked.Key(server); err != nil {
		return nil, err
	}
	draft.versions = tracked.VersionsOf(draft.key, push.Items)
	if draft.set, err = tracked.Load(ctx, server, push.NamedPaths()); err != nil {
		return nil, err
	}
	draft.known = draft.set.Files
	return draft, draft.markSecrets(ctx)
}

// isTemporary reports whether all paths of a push are in directories that the system empties by itself.
func isTemporary(push *queue.Push) bool {
	return !slices.ContainsFunc(push.NamedPaths(), func(name string) bool { return !tracked.IsTemporary(name) })
}

// readFiles reads the files that the options name.
func readFiles(ctx context.Context, server *local.Server, o Options) (*install.Reader, error) {
	files := &install.Reader{
		Paths: server.Paths, Shares: server.Config.Storage.Paths(),
		Mode: o.Mode, Owner: o.Owner, Delete: o.Delete, Follow: o.Follow,
		Skip: install.Node{Paths: server.Paths}.IsManaged,
	}
	if o.skip != nil {
		files.Skip = o.skip
	}
	if err := files.Read(ctx, o.Names); err != nil {
		return nil, err
	}
	for _, override := range o.overrides {
		part, err := readFiles(ctx, server, override)
		if err != nil {
			return nil, err
		}
		files.Override(part)
	}
	return files, nil
}

// Compare asks the nodes what the push would change there.
func (d *Draft) Compare(ctx context.Context) ([]adhoc.Answer, error) {
	return compare(ctx, d.Batch, d.Nodes, d.Push, d.options.Timeout, false)
}

// Prepare checks the push unless force is set, fits it in with the earlier ones, and fills the batch with its entries.
func (d *Draft) Prepare(ctx context.Context, force bool) (err error) {
	limitGarbage(d.Push)
	if d.history, err = tracked.ReadHistory(ctx, d.Server, d.key, d.Push.NamedPaths(), nil); err != nil {
		return err
	}
	if !force {
		if err := d.check(ctx); err != nil {
			return err
		}
	}
	if d.options.isRepeat {
		if err := d.checkEmptied(); err != nil {
			return err
		}
	}
	if len(d.set.Pushes) > 0 && d.Targets.Scope == queue.ScopeMembers && !d.options.NoBaseline {
		d.Targets.Scope = queue.ScopeBaseline
	}
	push, isSensitive := d.entryPush()
	push.Unchanged = !d.options.isRepeat && d.isUnchanged() // A repeat may repair a node's own edit.
	d.isTracked = d.Targets.Scope == queue.ScopeBaseline
	if err := d.checkJobs(ctx); err != nil {
		return err
	}
	if err := d.relate(ctx, push); err != nil {
		return err
	}
	if err := addEntries(d.Batch, push, d.options.Timeout, isSensitive); err != nil {
		return err
	}
	return d.checkLinkedParents(ctx)
}

// RecordEdits notes the files that the check and the reload of a queued push have changed on this server. A new node
// generates them too, so they are not out of date.
func (d *Draft) RecordEdits(ctx context.Context) error {
	if !d.isTracked || !d.Push.HasCommands() || d.options.NodesOnly {
		return nil
	}
	versions := *d.Push
	versions.Items = d.versions
	return tracked.WatchPush(d.Server, d.key, &versions).Record(ctx, d.Last())
}

// Mistakes returns the likely mistakes in the push. If they are serious, a script must not continue without --yes.
func (d *Draft) Mistakes() (found []lint.Finding, serious bool) {
	if d.options.isRepeat && !d.options.hasNewFiles {
		return d.cautions, false // The operator has accepted the others before.
	}
	found = lists.Map(d.files.Findings, func(f filelint.Finding) lint.Finding { return lint.Finding(f) })
	found = append(found, d.mistakes...)
	serious = len(found) > 0
	found = append(found, d.cautions...)
	managed := lists.Filter(d.Push.Items, func(it queue.Item) bool {
		return it.Kind != queue.ItemParent && filelint.Managed(it.Path, it.Content)
	})
	if managed != nil {
		found = append(found, lint.Finding{
			Detail: "iwx manages these on each server, where they may have to differ: " + pathList(managed),
			Remedy: "push only your own files; change these with iwx's tools, such as iwx-site edit and iwx-cluster-setup config",
		})
	}
	return found, serious
}

// pathList returns the quoted paths of the items, and leaves some out if there are many.
func pathList(items []queue.Item) string {
	return human.JoinAtMost(lists.Map(items, func(it queue.Item) string { return queue.Quote(it.Path) }), 12)
}
