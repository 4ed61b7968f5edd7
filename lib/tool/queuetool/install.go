package queuetool

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/local/held"
	"iwx/lib/nodestatus/await"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// unpackVerb is the command that a push runs on the nodes; see queue.Push.Args.
type unpackVerb struct {
	Diff      bool     `help:"Only compare the files, which are all described on standard input."`
	Sensitive bool     `help:"Do not show the content of files."`
	Exact     bool     `help:"Replace symbolic links."`
	Undo      string   `help:"Revert this entry."`
	Args      []string `arg:"" optional:"" passthrough:"partial" help:"Description of the push."`
}

// Run installs the pushed files. Without arguments it does nothing, which tells an entry that this version has the verb.
func (v *unpackVerb) Run(c *cli.Context) error {
	if v.Diff {
		return printDiff(c, v.Sensitive)
	}
	if len(v.Args) == 0 {
		return nil
	}
	return replayPush(c, func(stdin []byte) (*queue.Push, error) {
		push, err := queue.ParsePush(v.Args[1:], stdin) // after "--"
		if err != nil {
			return nil, err
		}
		push.Exact, push.Corrects = v.Exact, queue.Corrected(os.Environ())
		if v.Undo != "" {
			push.Undoes, err = queue.ParseOpID(v.Undo)
		}
		return push, err
	})
}

// installVerb is the command that earlier versions queue for each pushed file. Its standard input is the content.
type installVerb struct {
	Path   string `required:"" help:"Absolute path of the file."`
	Mode   string `required:"" help:"File mode, in octal."`
	Owner  string `help:"Owner name, used if the user exists on this server."`
	UID    uint32 `name:"uid" help:"Numeric UID, used if the user does not exist."`
	Group  string `help:"Group name, used if the group exists on this server."`
	GID    uint32 `name:"gid" help:"Numeric GID, used if the group does not exist."`
	Check  string `help:"Command that must succeed once the file is in place."`
	Reload string `help:"Command to run after the check."`
}

// Run installs the file.
func (v *installVerb) Run(c *cli.Context) error {
	return replayPush(c, func(stdin []byte) (*queue.Push, error) {
		mode, err := install.ParseMode(v.Mode)
		file := queue.Item{Kind: queue.ItemFile, Path: v.Path, Mode: mode, Owner: v.Owner, UID: v.UID, Group: v.Group, GID: v.GID, Content: stdin}
		return &queue.Push{Items: []queue.Item{file}, Check: v.Check, Reload: v.Reload}, err
	})
}

// replayPush carries out the push that parse makes of standard input. Repeating it is safe, also after a crash: it
// records the op id of the queue entry last, and does nothing once that is recorded.
func replayPush(c *cli.Context, parse func(stdin []byte) (*queue.Push, error)) error {
	if c.Getenv("IWX_OP_ID") == "" {
		return fault.Hint(fault.New(fault.Usage, "install is an internal command that runs on nodes: IWX_OP_ID is not set"), "iwx-queue push FILE")
	}
	op, err := queue.ParseOpID(c.Getenv("IWX_OP_ID"))
	if err != nil {
		return err
	}
	stdin, err := readAll(c.Stdin, "standard input")
	if err != nil {
		return err
	}
	push, err := parse(stdin)
	if err != nil {
		return err
	}
	server, err := local.Open(c)
	if err != nil {
		return err
	}
	// All processes of an entry share its op id. The digest tells a second push from a repetition of the first.
	args, _ := push.Args()
	digest := sha256.Sum256(fmt.Appendf(nil, "%q%s", args, stdin))
	if done, err := server.Store.OpDone(c, op, digest); done || err != nil {
		return err
	}
	node := receiver(c, server)
	if err := node.Prune(time.Duration(server.Config.Queue.HistoryDays)*24*time.Hour, c.Now()); err != nil {
		c.Warnf("cannot remove old copies of replaced files: %v", err)
	}
	if err := installOrFallBack(c, server, op, push); err != nil {
		return err
	}
	return server.Store.RecordOp(c, op, digest, c.Now())
}

// receiver returns this server as a receiver of pushes.
func receiver(c *cli.Context, server *local.Server) install.Node {
	return install.Node{Paths: server.Paths, Start: server.Identity.Start, Passed: func(op queue.OpID) bool {
		void, _ := await.VoidFor(c, server.Store, op.Seq, server.Identity.NodeID) // After an error, the undo fails.
		return void != nil
	}}
}

// installOrFallBack installs a push. If that fails, it looks in the log for a correction, and a new node does not halt
// for files that are out of date anyway.
func installOrFallBack(c *cli.Context, server *local.Server, op queue.OpID, push *queue.Push) error {
	node := receiver(c, server)
	_, stdout, stderr := c.Streams()
	strict := func(line string) error { return shell(c, line, stdout, stderr) }
	fallback := sync.OnceValue(func() *baseline.Fallback { return findFallback(c, server, op, push) })

	// A retry goes straight to the correction, since the check may have run into the time limit.
	var err error
	if c.Getenv("IWX_ATTEMPT") == "1" || fallback().Correction == nil {
		if err = node.Install(c, op, push, strict, c.Stdout); err == nil || c.Err() != nil {
			return err
		}
	}
	if e := fallback().Correction; e != nil {
		c.Printf("installing entry %d in place of this push\n", e.Seq)
		if err = node.Install(c, e.OpID, e.Push, strict, c.Stdout); err == nil || slices.Contains(e.Push.Corrects, op.Seq) {
			return err
		}
	}
	switch remainder, obsolete := fallback().Remainder(); {
	case !fallback().Inherited || c.Err() != nil:
	case obsolete: // Commands may still need the files.
		c.Printf("this push is superseded, so its files are installed without the check and the reload\n")
		push.Check, push.Reload = "", ""
		return node.Install(c, op, push, strict, c.Stdout)
	case remainder != nil:
		c.Printf("trying again with the newest version of each file\n")
		return node.Install(c, op, remainder, strict, c.Stdout)
	}
	return err
}

// findFallback reads the entries that follow a push. If the log cannot be read, there is no fallback.
func findFallback(c *cli.Context, server *local.Server, op queue.OpID, push *queue.Push) *baseline.Fallback {
	self := server.Identity
	f := &baseline.Fallback{Failed: &baseline.Entry{OpID: op, Push: push}, Inherited: op.Seq < self.Start}
	_ = server.Store.Commands(c, state.EntryFilter{After: op.Seq - 1}, func(e *baseline.Entry, voids []state.Void) bool {
		if e.Seq == op.Seq {
			f.Failed.Targets = e.Targets
		} else if await.VoidOf(voids, self.NodeID) == nil {
			f.Append(e)
		}
		return true
	})
	return f
}

// shell runs the check or the reload of a push, on any server. It does nothing for "". An error has the command's exit
// code.
func shell(c *cli.Context, line string, stdout, stderr io.Writer) error {
	if line == "" {
		return nil
	}
	command := &queue.Command{Argv: []string{"/bin/sh", "-c", line}, Umask: 0o022, Stdin: []byte{}}
	code, err := held.Run(c, command, "", stdout, stderr, func(int) {})
	if err != nil || code == 0 {
		return err
	}
	return fault.New(code, "%s: exit %d", queue.Quote(line), code)
}
