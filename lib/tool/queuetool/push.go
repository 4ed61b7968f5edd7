package queuetool

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/queue/lint"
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
	Delete    bool           `help:"Also delete what the manager does not have, on the nodes and in the baseline."`
	Follow    bool           `name:"follow-links" short:"L" help:"Copy the targets of symbolic links instead of the links."`
	Sensitive bool           `help:"Never display the files, and erase them from the queue once all nodes have them."`
	Quiet     bool           `short:"q" help:"Print only warnings and errors."`
	waitFlags
	cli.Yes
	File []string `arg:"" complete:"file" help:"Files and directories to copy to the same path on the nodes."`
}

// Run queues the files as one entry. Check and reload have to succeed on this server first, where the
// files are already in place, so that a broken file halts no node.
func (v *pushVerb) Run(c *cli.Context, server *local.Server) error {
	flags := &commandFlags{Flags: launch.Flags{Timeout: v.Timeout}, Sensitive: v.Sensitive}
	if err := keepOrForget(&v.targetFlags, flags); err != nil {
		return err
	}
	batch, err := newBatch(c, server, &v.targetFlags)
	if err != nil {
		return err
	}
	batch.quiet = v.Quiet
	files := install.Reader{
		Paths: server.Paths, Mode: v.Mode, Owner: v.Owner, Delete: v.Delete, Follow: v.Follow, Shares: server.Config.Storage.Paths(),
	}
	if err := files.Read(c, v.File); err != nil {
		return err
	}
	push := &queue.Push{Items: files.Items, Check: v.Check, Reload: v.Reload, IfChanged: v.IfChanged, Exact: v.Delete || v.Follow}
	if push.Exact {
		if err := batch.needUndo("delete files or replace links"); err != nil {
			return err
		}
	}
	if v.Diff || v.DryRun {
		answers, err := compare(batch, batch.nodes, push, v.Timeout, v.Sensitive)
		if err != nil {
			return err
		}
		return printComparison(c, answers, v.JSON)
	}
	known, err := v.relate(batch, push)
	if err != nil {
		return err
	}
	if err := addEntries(batch, flags, push); err != nil {
		return err
	}
	if err := v.confirm(batch, push, files.Findings, known); err != nil {
		return err
	}
	if !v.NodesOnly {
		if err := install.Rehearse(server.Paths, push, func(step, line string) error { return v.runHere(c, step, line) }); err != nil {
			return err
		}
	}
	err = batch.queue(v.waitFlags, v.JSON)
	if fault.CodeOf(err) == fault.Unhealthy && v.Check != "" {
		return fault.Hint(err, "%s\nif a file is wrong, fix it and repeat this push, which replaces the failed one", fault.HintOf(err))
	}
	if err != nil || !v.flags().Wanted() || v.Quiet {
		return err
	}
	return noteReplaced(batch)
}

// confirm points out likely mistakes, and asks about the serious ones. known has the files of the baseline.
func (v *pushVerb) confirm(b *batch, push *queue.Push, found []lint.Finding, known baseline.Files) error {
	warnOfLinks(b.ctx, push)
	strict := found != nil
	if managed := lists.Filter(push.Items, func(it queue.Item) bool {
		return it.Kind != queue.ItemParent && lint.Managed(it.Path, it.Content)
	}); managed != nil {
		found = append(found, lint.Finding{
			Detail: "iwx manages these on each server, where they may have to differ: " + pathList(managed),
			Remedy: "push only your own files; change these with iwx's tools, such as iwx-site edit and iwx-cluster-setup config",
		})
	}
	if err := launch.Confirm(b.ctx, b.server, v.Yes, found, strict, "queue it anyway?"); err != nil {
		return err
	}

	// An empty or missing directory is more often a failed checkout or mount than an order to delete everything.
	filled := lists.Set(lists.Map(push.Items, func(it queue.Item) string { return filepath.Dir(it.Path) }))
	doubtful := lists.Filter(push.Named(), func(it queue.Item) bool {
		old, isKnown := known[it.Path]
		return it.Kind == queue.ItemTree && !filled[it.Path] || it.Kind == queue.ItemGone && (!isKnown || old.Kind.IsDir())
	})
	if doubtful == nil {
		return nil
	}
	return b.ctx.Confirm(v.Yes.Yes, "this server has nothing in %s: delete all that the nodes have there?", pathList(doubtful))
}

func pathList(items []queue.Item) string {
	return human.JoinAtMost(lists.Map(items, func(it queue.Item) string { return queue.Quote(it.Path) }), 12)
}

// addEntries adds the push to the batch. Files that are too large for one entry get one each, unless they are in a
// directory.
func addEntries(b *batch, flags *commandFlags, push *queue.Push) error {
	build := func(p *queue.Push) (*queue.Command, error) {
		argv, env, stdin := p.Command()
		flags.Env, flags.Rerun = env, true // Repeating a push is safe.
		return flags.command(b.server, argv, stdin)
	}
	whole, err := build(push)
	if err != nil {
		return err
	}
	if err = b.add(whole); err == nil || len(push.Named()) == 1 && push.Named()[0].Kind == queue.ItemFile {
		return err
	}
	if push.IsUndo() || slices.ContainsFunc(push.Named(), func(it queue.Item) bool { return it.Kind.IsDir() }) {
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

// warnOfLinks warns if symbolic links lead to files that are not pushed with them.
func warnOfLinks(c *cli.Context, push *queue.Push) {
	var outside []string
	covers := push.Covers()
	for _, it := range push.Items {
		if it.Kind != queue.ItemLink {
			continue
		}
		target := string(it.Content)
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(it.Path), target)
		}
		if !covers(filepath.Clean(target)) {
			outside = append(outside, queue.Quote(it.Path))
		}
	}
	if outside != nil {
		c.Warnf("these symbolic links are copied without their targets: %s", human.JoinAtMost(outside, 3))
		c.Hint("to copy the targets instead, add --follow-links")
	}
}

// runHere runs the command line of a step on the manager, nothing for "".
func (v *pushVerb) runHere(c *cli.Context, step, line string) (err error) {
	_, _, out := c.Streams() // Standard output is for the number.
	if v.Quiet {
		// The output is only shown after a failure. Unlike a pipe, a file can stay open in a service that the command starts.
		fd, failed := unix.MemfdCreate(step, unix.MFD_CLOEXEC)
		if failed != nil {
			return os.NewSyscallError("memfd_create", failed)
		}
		kept := os.NewFile(uintptr(fd), step)
		defer kept.Close()
		defer func() {
			if err != nil {
				_, _ = io.Copy(c.Stderr, io.NewSectionReader(kept, 0, maxAnswer))
			}
		}()
		out = kept
	}
	if err := shell(c, line, out, out); err != nil {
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
