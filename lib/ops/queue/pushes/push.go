package pushes

import (
	"context"
	"strings"
	"time"

	"iwx/lib/local"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/filelint"
	"iwx/lib/queue/install"
	"iwx/lib/queue/lint"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Options say what to push, and how.
type Options struct {
	entries.Audience
	Names       []string // files and directories on this server
	Mode, Owner string   // see install.Reader
	Delete      bool     // also delete what this server does not have
	Follow      bool     // copy the targets of symbolic links

	Check, Reload string         // shell commands
	IfChanged     bool           // reload only after a change
	Timeout       *time.Duration // nil means queue.timeout
	Sensitive     bool
	Quiet         bool // print only warnings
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
	add("--node", strings.Join(o.Include, ","))
	add("--exclude", strings.Join(o.Exclude, ","))
	add("--rolling", o.Rolling)
	add("--mode", o.Mode)
	add("--owner", o.Owner)
	if o.Follow {
		words = append(words, "--follow-links")
	}
	return words
}

// Draft is a push that has not been queued yet.
type Draft struct {
	*entries.Batch
	Push *queue.Push

	options  Options
	files    *install.Reader
	readAt   uint64         // the end of the log before the files were read
	known    baseline.Files // what the baseline has at the pushed paths; set by Prepare
	mistakes []lint.Finding // serious ones, beside those that the reader has found; set by Prepare
}

// Read reads the files of a push on the manager. It changes nothing.
func Read(ctx context.Context, server *local.Server, o Options) (*Draft, error) {
	if err := o.CheckSensitive(o.Sensitive); err != nil {
		return nil, err
	}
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
	return draft, nil
}

// readFiles reads the files that the options name.
func readFiles(ctx context.Context, server *local.Server, o Options) (*install.Reader, error) {
	files := &install.Reader{
		Paths: server.Paths, Shares: server.Config.Storage.Paths(),
		Mode: o.Mode, Owner: o.Owner, Delete: o.Delete, Follow: o.Follow,
	}
	return files, files.Read(ctx, o.Names)
}

// Compare asks the nodes what the push would change there.
func (d *Draft) Compare(ctx context.Context) ([]adhoc.Answer, error) {
	return compare(ctx, d.Batch, d.Nodes, d.Push, d.options.Timeout, d.options.Sensitive)
}

// Prepare fits the push in with the earlier ones, and fills the batch with its entries.
func (d *Draft) Prepare(ctx context.Context) error {
	known, err := relate(ctx, d.Batch, d.Push, d.options.Sensitive)
	if err != nil {
		return err
	}
	d.known = known
	if err := addEntries(d.Batch, d.Push, d.options.Timeout, d.options.Sensitive); err != nil {
		return err
	}
	d.warnOfLinks()
	return d.checkLinkedParents(ctx)
}

// Mistakes returns the likely mistakes in the push. If they are serious, a script must not continue without --yes.
func (d *Draft) Mistakes() (found []lint.Finding, serious bool) {
	found = lists.Map(d.files.Findings, func(f filelint.Finding) lint.Finding { return lint.Finding(f) })
	found = append(found, d.mistakes...)
	serious = len(found) > 0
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
