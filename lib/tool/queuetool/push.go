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
	Force     bool           `help:"Push even if this manager has missed entries, and so may have older files than the nodes."`
	Quiet     bool           `short:"q" help:"Print only warnings and errors."`
	waitFlags
	cli.Yes
	File []string `arg:"" complete:"file" help:"Files and directories to copy to the same path on the nodes."`
}

// Run queues the files as one entry. Check and reload have to succeed on this server first, where the
// files are already in place, so that a broken file halts no node.
func (v *pushVerb) Run(c *cli.Context, server *local.Server) error {
	draft, err := pushes.Read(c, server, pushes.Options{
		Audience: v.audience(), Names: v.File, Mode: v.Mode, Owner: v.Owner, Delete: v.Delete, Follow: v.Follow,
		Check: v.Check, Reload: v.Reload, IfChanged: v.IfChanged, Timeout: v.Timeout, Sensitive: v.Sensitive, Quiet: v.Quiet,
	})
	if err != nil {
		return err
	}
	if v.Diff || v.DryRun {
		answers, err := draft.Compare(c)
		if err != nil {
			return err
		}
		return printComparison(c, answers, v.JSON)
	}
	if !v.Force {
		if err := draft.CheckSource(c); err != nil {
			return err
		}
	}
	if err := draft.Prepare(c); err != nil {
		return err
	}
	mistakes, serious := draft.Mistakes()
	if err := launch.Confirm(c, server, v.Yes, mistakes, serious, "queue it anyway?"); err != nil {
		return err
	}
	if !v.Yes.Yes {
		if err := draft.ConfirmDeletions(c, c.CanAsk()); err != nil {
			return err
		}
	}
	if !v.NodesOnly {
		variables := entries.Variables(c, server, fmt.Sprintf("p%d", server.Now().UnixMilli()))
		runHere := func(step, line string) error { return v.runHere(c, step, line, variables) }
		if err := install.Rehearse(server.Paths, draft.Push, runHere); err != nil {
			return err
		}
	}
	draft.WarnOfMovedLink()
	err = queueBatch(c, draft.Batch, v.waitFlags, v.JSON)
	if fault.CodeOf(err) == fault.Unhealthy && v.Check+v.Reload != "" {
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
