package queuetool

import (
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/ops/queue/pushes"
	"iwx/lib/queue/install"
	"iwx/lib/sys/fault"
	"iwx/lib/tool/launch"
)

type pushVerb struct {
	targetFlags
	NoBaseline bool           `help:"Do not track the paths, so nodes that join later do not get them."`
	All        bool           `help:"Repeat each tracked push whose files differ on any server."`
	Mode       string         `placeholder:"MODE" help:"Mode of the files on the nodes, in octal (default: each file's mode)."`
	Owner      string         `placeholder:"USER[:GROUP]" complete:"user" help:"Owner on the nodes (default: each file's owner)."`
	Check      string         `placeholder:"COMMAND" help:"Shell command to run after writing; if it fails, all old files are restored."`
	Reload     string         `placeholder:"COMMAND" help:"Shell command to run once all files are in place."`
	IfChanged  bool           `name:"if-changed" help:"Skip --reload on servers where nothing has changed."`
	Diff       bool           `journal:"no" help:"Only show what would change on each node."`
	DryRun     bool           `help:"Same as --diff."`
	ExitCode   bool           `help:"With --diff, exit with status 1 if anything differs."`
	Timeout    *time.Duration `placeholder:"TIME" help:"Time limit for --check and --reload, or 0 for none (default: queue.timeout in iwx.toml(5))."`
	JSON       bool           `name:"json" xor:"stdout" help:"Print the entry number as JSON."`
	NodesOnly  bool           `name:"nodes-only" help:"Do not run --check and --reload on the manager first."`
	Delete     bool           `help:"Also delete what the manager does not have, on the nodes and in the baseline."`
	Follow     bool           `name:"follow-links" short:"L" help:"Copy the targets of symbolic links instead of the links."`
	Sensitive  bool           `help:"Never display the files or keep them in the queue, now or in later pushes."`
	Force      bool           `help:"Push even if the files may be older than the nodes', or a link would dangle."`
	Quiet      bool           `short:"q" help:"Print only warnings and errors."`
	waitFlags
	cli.Yes
	File []string `arg:"" optional:"" complete:"file" help:"Files and directories to copy to the same path on the nodes."`
}

// Run queues the files as one entry, or compares them.
func (v *pushVerb) Run(c *cli.Context, server *local.Server) error {
	if err := v.checkFlags(); err != nil {
		return err
	}
	if v.All {
		return v.runAll(c, server)
	}
	options := v.options()
	options.Quiet = v.Quiet
	if v.Diff || v.DryRun {
		return v.compare(c, server, []pushes.Options{options})
	}
	draft, err := v.queue(c, server, options)
	if err != nil {
		return err
	}
	return v.await(c, draft)
}

// options returns what the flags say about the files and the nodes.
func (v *pushVerb) options() pushes.Options {
	return pushes.Options{
		Audience: v.audience(), NoBaseline: v.NoBaseline, Names: v.File, Mode: v.Mode, Owner: v.Owner, Delete: v.Delete, Follow: v.Follow,
		Check: v.Check, Reload: v.Reload, IfChanged: v.IfChanged, Timeout: v.Timeout, NodesOnly: v.NodesOnly, Sensitive: v.Sensitive,
	}
}

// checkFlags refuses the flags that contradict each other.
func (v *pushVerb) checkFlags() error {
	switch {
	case v.Baseline && v.NoBaseline:
		return fault.New(fault.Usage, "--baseline and --no-baseline cannot be used together")
	case v.ExitCode && !v.Diff && !v.DryRun:
		return fault.New(fault.Usage, "--exit-code requires --diff")
	case v.All && !v.options().IsZero():
		return fault.Hint(fault.New(fault.Usage, "--all repeats each push with its own files, nodes and flags"),
			"to change those of a push, name its files without --all")
	case !v.All && len(v.File) == 0:
		return fault.Hint(fault.New(fault.Usage, "no file given"), "iwx-queue push FILE, or for all tracked files: iwx-queue push --all")
	}
	return nil
}

// queue queues a push. Its check and its reload have to succeed on this server first, where the files are already in
// place, so that a broken file halts no node.
func (v *pushVerb) queue(c *cli.Context, server *local.Server, options pushes.Options) (*pushes.Draft, error) {
	draft, err := pushes.Read(c, server, options)
	if err != nil {
		return nil, err
	}
	if err := draft.Prepare(c, v.Force); err != nil {
		return nil, err
	}
	mistakes, serious := draft.Mistakes()
	if err := launch.Confirm(c, server, v.Yes, mistakes, serious, "queue it anyway?"); err != nil {
		return nil, err
	}
	if !v.Yes.Yes {
		if err := draft.ConfirmDeletions(c, c.CanAsk()); err != nil {
			return nil, err
		}
	}
	if !options.NodesOnly {
		variables := entries.Variables(c, server, fmt.Sprintf("p%d", server.Now().UnixMilli()))
		runHere := func(step, line string) error { return v.runHere(c, step, line, variables) }
		if err := install.Rehearse(server.Paths, draft.Push, runHere); err != nil {
			return nil, err
		}
	}
	draft.WarnOfMovedLink()
	if err := announceBatch(c, draft.Batch, v.waitFlags, v.JSON); err != nil {
		return nil, err
	}
	if err := draft.RecordEdits(c); err != nil {
		c.Warnf("cannot tell which files the check and the reload have changed: %s", fault.Message(err))
	}
	return draft, nil
}

// await waits for a queued push if the flags say so.
func (v *pushVerb) await(c *cli.Context, draft *pushes.Draft) error {
	err := v.waitRun(c, draft.Server, draft.First.Seq, draft.Last(), draft.Targets)
	if fault.CodeOf(err) == fault.Unhealthy && draft.Push.HasCommands() {
		return fault.Hint(err, "%s\nif a file is wrong, fix it and repeat this push, which replaces the failed one", fault.HintOf(err))
	}
	if err != nil || !v.flags().Wanted() || v.Quiet {
		return err
	}
	return draft.NoteOldFiles(c)
}

// runHere runs the command line of a step on the manager, nothing for "".
func (v *pushVerb) runHere(c *cli.Context, step, line string, variables []string) (err error) {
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
				_, _ = io.Copy(c.Stderr, io.NewSectionReader(kept, 0, adhoc.MaxAnswer))
			}
		}()
		out = kept
	}
	err = shell(c, line, variables, out, out)
	if fault.CodeOf(err) == 128+fault.Code(unix.SIGINT) {
		interrupted := fault.New(fault.Failed, "the %s command was interrupted on this server, so nothing was queued", step)
		return fault.Hint(interrupted, "run the push again")
	}
	if err != nil {
		return fault.Hint(fault.New(fault.Failed, "the %s command failed on this server, so nothing was queued: %w", step, err),
			"fix the file, or use --nodes-only if it is only meant for the nodes")
	}
	return nil
}
