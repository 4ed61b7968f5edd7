package queuetool

import (
	"bytes"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/tool/launch"
)

type pushVerb struct {
	targetFlags
	Mode      string         `placeholder:"MODE" help:"Mode of the files on the nodes, in octal (default: each file's mode)."`
	Owner     string         `placeholder:"USER[:GROUP]" complete:"user" help:"Owner on the nodes (default: each file's owner)."`
	Check     string         `placeholder:"COMMAND" help:"Shell command to run after writing; if it fails, all old files are restored."`
	Reload    string         `placeholder:"COMMAND" help:"Shell command to run once all files are in place."`
	IfChanged bool           `name:"if-changed" help:"Skip --reload on servers where nothing has changed."`
	Diff      bool           `journal:"no" help:"Only show what would change on each node."`
	DryRun    bool           `help:"Same as --diff."`
	Timeout   *time.Duration `placeholder:"TIME" help:"Time limit for --check and --reload, or 0 for none (default: queue.timeout in iwx.toml(5))."`
	JSON      bool           `name:"json" xor:"stdout" help:"Print the entry number as JSON."`
	NodesOnly bool           `name:"nodes-only" help:"Do not run --check and --reload on the manager first."`
	waitFlags
	cli.Yes
	File []string `arg:"" complete:"file" help:"Files and directories to copy to the same path on the nodes."`
}

// Run queues the files as one entry. Check and reload have to succeed on this server first, where the
// files are already in place, so that a broken file halts no node.
func (v *pushVerb) Run(c *cli.Context, server *local.Server) error {
	batch, err := newBatch(c, server, &v.targetFlags)
	if err != nil {
		return err
	}
	files := install.Reader{Paths: server.Paths, Mode: v.Mode, Owner: v.Owner}
	if err := files.Read(c, v.File); err != nil {
		return err
	}
	push := &queue.Push{Items: files.Items, Check: v.Check, Reload: v.Reload, IfChanged: v.IfChanged}
	if v.Diff || v.DryRun {
		return v.diff(batch, push)
	}
	if err := followBaseline(batch, push); err != nil {
		return err
	}
	if err := v.addEntries(batch, push); err != nil {
		return err
	}
	warnOfLinks(c, push)
	if err := launch.Confirm(c, server, v.Yes, files.Findings, true, "queue it anyway?"); err != nil {
		return err
	}
	if !v.NodesOnly {
		if err := install.Rehearse(server.Paths, push, func(step, line string) error { return runHere(c, step, line) }); err != nil {
			return err
		}
	}
	if err := batch.queue(v.waitFlags, v.JSON); err != nil || !v.flags().Wanted() {
		return err
	}
	return noteReplaced(batch)
}

// addEntries adds the push to the batch. Files that are too large for one entry get one each, unless they are in a
// directory.
func (v *pushVerb) addEntries(b *batch, push *queue.Push) error {
	// Repeating a push is safe.
	flags := commandFlags{Flags: launch.Flags{Timeout: v.Timeout}, Rerun: true}
	build := func(p *queue.Push) (*queue.Command, error) {
		argv, stdin := p.Command()
		return flags.command(b.server, argv, stdin)
	}
	whole, err := build(push)
	if err != nil {
		return err
	}
	if err = b.add(whole); err == nil || len(push.Named()) == 1 && push.Named()[0].Kind == queue.ItemFile {
		return err
	}
	if slices.ContainsFunc(push.Items, func(it queue.Item) bool { return it.Kind == queue.ItemDir }) {
		return install.ErrTooLarge()
	}
	b.ctx.Warnf("the files exceed %s together, so each is a separate entry, with its own check and reload", human.Size(queue.MaxBody))
	b.drafts = nil
	for _, file := range push.Named() {
		part := *push
		part.Items = lists.Filter(push.Items, func(it queue.Item) bool { return host.Within(file.Path, it.Path) })
		command, err := build(&part)
		if err == nil {
			err = b.add(command)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// followBaseline makes a push to all nodes part of the baseline if that has one of its paths. Otherwise nodes that join
// later would end up with an older version than the others.
func followBaseline(b *batch, push *queue.Push) error {
	if b.targets.Scope == queue.ScopeBaseline {
		return nil
	}
	shared, named := "", push.Named()
	filter := state.EntryFilter{Kind: queue.KindCommand, Baseline: true, Newest: true, Limit: 1, Matches: func(r *queue.Record) bool {
		command, err := queue.DecodeCommand(r.Body)
		if err != nil || command.Push() == nil {
			return false
		}
		// Two trees overlap if one contains the top of the other.
		for _, old := range command.Push().Named() {
			for _, it := range named {
				if host.Within(it.Path, old.Path) || host.Within(old.Path, it.Path) {
					shared = max(it.Path, old.Path) // the longer one
					return true
				}
			}
		}
		return false
	}}
	return b.server.Store.Entries(b.ctx, filter, func(r *queue.Record) error {
		if b.targets.Scope == queue.ScopeMembers {
			b.targets.Scope = queue.ScopeBaseline
			b.remark = queue.Quote(shared) + " is in the baseline, so this push updates the baseline"
		} else {
			b.remark = "the baseline is unchanged: nodes that join later will get the earlier version of " + queue.Quote(shared)
		}
		return nil
	})
}

// warnOfLinks warns if symbolic links lead to files that are not pushed with them.
func warnOfLinks(c *cli.Context, push *queue.Push) {
	var outside []string
	named := &queue.Push{Items: push.Named()}
	for _, it := range push.Items {
		if it.Kind != queue.ItemLink {
			continue
		}
		target := string(it.Content)
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(it.Path), target)
		}
		if !named.Covers(filepath.Clean(target)) {
			outside = append(outside, queue.Quote(it.Path))
		}
	}
	if outside != nil {
		c.Warnf("these symbolic links are copied without their targets: %s", human.JoinAtMost(outside, 3))
	}
}

// runHere runs the command line of a step on the manager, nothing for "".
func runHere(c *cli.Context, step, line string) error {
	_, _, messages := c.Streams() // Standard output is for the number.
	if err := shell(c, line, messages); err != nil {
		return fault.Hint(fault.New(fault.Failed, "the %s command failed on this server, so nothing was queued: %w", step, err),
			"fix the file, or use --nodes-only if it is only meant for the nodes")
	}
	return nil
}

// keptIn returns the directory in which nodes keep the files that a push has replaced.
func keptIn(op queue.OpID) string { return install.KeptIn(host.At(""), op) }

// noteReplaced names the nodes on which the finished push has replaced files, since those may have been edited there.
func noteReplaced(b *batch) error {
	for i := range b.drafts {
		op := queue.OpID{Epoch: b.first.Epoch, Seq: b.first.Seq + uint64(i)}
		attempts, err := b.server.Store.LastAttempts(b.ctx, op)
		if err != nil {
			return err
		}
		var names []string
		for _, n := range b.nodes {
			a := lists.Find(attempts, func(a state.Attempt) bool { return a.Node == n.ID })
			if a != nil && bytes.Contains(slices.Concat(a.Stdout.Head, a.Stdout.Tail), []byte(keptIn(op)+"/")) {
				names = append(names, n.Name)
			}
		}
		if names != nil {
			b.ctx.Notef("replaced files are kept in %s on %s", keptIn(op), human.JoinAtMost(names, 12))
		}
	}
	return nil
}
