package queuetool

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/ops/queue/pushes"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/sys/fault"
	"iwx/lib/tool/launch"
)

type pushVerb struct {
	targetFlags
	NoBaseline bool           `help:"Do not track the paths, so nodes that join later do not get them."`
	All        bool           `help:"Push the changes of all tracked files, as one entry."`
	Mode       string         `placeholder:"MODE" help:"Mode of the files on the nodes, in octal (default: each file's mode)."`
	Owner      string         `placeholder:"USER[:GROUP]" complete:"user" help:"Owner on the nodes (default: each file's owner)."`
	Check      *string        `placeholder:"COMMAND" empty:"" help:"Shell command to run after writing; if it fails, all old files are restored."`
	Reload     *string        `placeholder:"COMMAND" empty:"" help:"Shell command to run once all files are in place."`
	IfChanged  bool           `name:"if-changed" help:"Skip --reload on servers where nothing has changed."`
	Diff       bool           `journal:"no" help:"Only show what would change on each node."`
	DryRun     bool           `help:"Same as --diff."`
	ExitCode   bool           `help:"With --diff, exit with status 1 if anything differs."`
	Timeout    *time.Duration `placeholder:"TIME" help:"Time limit for --check and --reload, or 0 for none (default: queue.timeout in iwx.toml(5))."`
	JSON       bool           `name:"json" xor:"stdout" help:"Print the entry number as JSON."`
	NodesOnly  bool           `name:"nodes-only" help:"Do not run --check and --reload on the manager first."`
	Delete     bool           `help:"Also delete what the manager does not have, on the nodes and in the baseline."`
	Follow     bool           `name:"follow-links" short:"L" help:"Copy the targets of symbolic links instead of the links."`
	Sensitive  bool           `help:"Never display the files, now or in later pushes."`
	Overwrite  bool           `help:"Also replace and delete what the nodes have changed themselves."`
	Force      bool           `help:"Push even if the files may be older than the nodes', or a link would dangle."`
	Quiet      bool           `short:"q" help:"Print only warnings and errors."`
	waitFlags
	cli.Yes
	File []string `arg:"" optional:"" complete:"file" help:"Files and directories to copy to the same path on the nodes."`
}

// maxStarts limits how often a push starts over because other entries have changed its files.
const maxStarts = 10

// Run queues the changes as one entry, or compares the files.
func (v *pushVerb) Run(c *cli.Context, server *local.Server) error {
	if err := v.checkFlags(); err != nil {
		return err
	}
	if v.Diff || v.DryRun {
		return v.compare(c, server)
	}
	end := func(error) {}
	if v.All {
		var err error
		if end, err = tracked.BeginAll(server); err != nil {
			return err
		}
	}
	draft, err := v.queue(c, server)
	for starts := 1; errors.Is(err, pushes.ErrOvertaken) && starts < maxStarts; starts++ {
		draft, err = v.queue(c, server)
	}
	if errors.Is(err, pushes.ErrOvertaken) {
		err = fault.Hint(fault.New(fault.Failed, "nothing was queued: %w", err), "repeat this push")
	}
	if err != nil {
		end(err)
		return err
	}
	end(draft.Lost)
	return exitIfLost(c, draft, v.await(c, draft))
}

// exitIfLost adds the error for the paths that the manager has lost to the result of the rest of a push.
func exitIfLost(c *cli.Context, draft *pushes.Draft, result error) error {
	if draft.Lost == nil || result == nil {
		return cmp.Or(result, draft.Lost)
	}
	c.PrintError(draft.Lost)
	return result
}

// options returns what the flags say about the files and the nodes.
func (v *pushVerb) options() pushes.Options {
	return pushes.Options{
		Audience: v.audience(), All: v.All, Names: v.File, NoBaseline: v.NoBaseline, Sensitive: v.Sensitive,
		Overwrite: v.Overwrite, Force: v.Force, Quiet: v.Quiet, Mode: v.Mode, Owner: v.Owner, Delete: v.Delete, Follow: v.Follow,
		Check: v.Check, Reload: v.Reload, IfChanged: v.IfChanged, NodesOnly: v.NodesOnly, Timeout: v.Timeout,
	}
}

// checkFlags refuses the flags that contradict each other.
func (v *pushVerb) checkFlags() error {
	switch {
	case v.Baseline && v.NoBaseline:
		return fault.New(fault.Usage, "--baseline and --no-baseline cannot be used together")
	case v.ExitCode && !v.Diff && !v.DryRun:
		return fault.New(fault.Usage, "--exit-code requires --diff")
	case v.All && v.options().NamesAnything():
		return fault.Hint(fault.New(fault.Usage, "--all takes the files and the flags from the rules, and is for all nodes"),
			"to change a rule, name its path without --all; to list them: iwx-queue tracked")
	case !v.All && len(v.File) == 0:
		return fault.Hint(fault.New(fault.Usage, "no file given"), "iwx-queue push FILE, or for all tracked files: iwx-queue push --all")
	}
	return nil
}

// queue queues a push, unless it has nothing to do.
func (v *pushVerb) queue(c *cli.Context, server *local.Server) (*pushes.Draft, error) {
	draft, err := pushes.Read(c, server, v.options(), false)
	if err != nil {
		return nil, err
	}
	draft.ReportLost()
	if draft.IsEmpty() {
		return draft, nil
	}
	if err := draft.Prepare(c); err != nil {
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
	variables := entries.Variables(c, server, fmt.Sprintf("p%d", server.Now().UnixMilli()))
	noteGenerated, err := draft.Rehearse(func(step, line string) error { return v.runHere(c, step, line, variables) })
	if err != nil {
		return nil, err
	}
	if err := announceBatch(c, draft.Batch, v.waitFlags, v.JSON); err != nil {
		return nil, err
	}
	if err := noteGenerated(c); err != nil {
		c.Warnf("cannot tell which files the check and the reload have changed: %s", fault.Message(err))
	}
	return draft, nil
}

// await waits for a queued push if the flags say so.
func (v *pushVerb) await(c *cli.Context, draft *pushes.Draft) error {
	if draft.IsEmpty() {
		return v.reportIdle(c, draft)
	}
	err := v.waitRun(c, draft.Server, draft.First.Seq, draft.Last(), draft.Targets)
	if err != nil || !v.flags().Wanted() || v.Quiet {
		return err
	}
	return draft.NoteOldFiles(c)
}

// reportIdle ends a push that had nothing to do. Success would claim that all servers have the files, so it fails for
// a node that is not about to catch up by itself.
func (v *pushVerb) reportIdle(c *cli.Context, draft *pushes.Draft) error {
	if !v.Quiet && draft.Lost == nil {
		c.Notef("nothing to do: no tracked file has changed")
	}
	lagging, err := draft.Lagging(c)
	if err != nil {
		return err
	}
	var result error
	for _, node := range lagging {
		if skipped := node.Status.Skips.Lacked; skipped != 0 {
			c.Warnf("%s lacks the files of entry %d, which it has skipped; see iwx-cluster-setup status", node.Name, skipped)
			continue
		}
		c.Warnf("%s may lack tracked files; its queue is %s", node.Name, node.QueueState())
		if node.Halted() || node.QueueState() == cluster.StateUnreachable || node.QueueState() == cluster.StatePaused {
			result = cli.Exit(fault.Busy)
		}
	}
	return result
}

// runHere runs the command line of a step on the manager.
func (v *pushVerb) runHere(c *cli.Context, step, line string, variables []string) error {
	var err error
	_, _, out := c.Streams() // Standard output is for the number.
	if v.Quiet {
		err = shellQuietly(c, line, variables, func(output []byte) { _, _ = c.Stderr.Write(output) })
	} else {
		err = shell(c, line, variables, out, out)
	}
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
