package queuetool

import (
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/local/held"
	"iwx/lib/ops/queue/receive"
	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/sys/fault"
)

// syncVerb is the command of a queue.Revision. It reads that from the log, with the entries around it.
type syncVerb struct{}

// Run brings the tracked files up to the entry.
func (*syncVerb) Run(c *cli.Context) error {
	delivery, err := deliveryOf(c)
	if err != nil {
		return err
	}
	server, err := local.Open(c)
	if err != nil {
		return err
	}
	return receive.Sync(c, server, delivery)
}

// deliveryOf describes the attempt in which this process runs.
func deliveryOf(c *cli.Context) (receive.Delivery, error) {
	if c.Getenv("IWX_OP_ID") == "" {
		err := fault.New(fault.Usage, "this is an internal command that runs on nodes: IWX_OP_ID is not set")
		return receive.Delivery{}, fault.Hint(err, "iwx-queue push FILE")
	}
	op, err := queue.ParseOpID(c.Getenv("IWX_OP_ID"))
	_, stdout, stderr := c.Streams()
	run := func(line string, isSecret bool) error {
		if isSecret {
			return shellQuietly(c, line, nil, func(output []byte) { printSecretOutput(c, output) })
		}
		return shell(c, line, nil, stdout, stderr)
	}
	return receive.Delivery{Op: op, IsFirstAttempt: c.Getenv("IWX_ATTEMPT") == "1", Shell: run, Out: c.Stdout}, err
}

// printSecretOutput prints the output of a failed command for iwx-queue show. The status and the alerts never take an
// indented line for the cause of a failure; see replay.Cause.
func printSecretOutput(c *cli.Context, output []byte) {
	c.Notef("its output, which may quote a secret")
	for line := range strings.FieldsFuncSeq(string(output), func(r rune) bool { return strings.ContainsRune("\n\r\f\v", r) }) {
		fmt.Fprintf(c.Stderr, "  %s\n", line)
	}
}

// unpackVerb is the command that releases up to 0.2.3587 queue for a push; see queue.Push.Args.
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

// replayPush carries out the push that parse makes of standard input.
func replayPush(c *cli.Context, parse func(stdin []byte) (*queue.Push, error)) error {
	delivery, err := deliveryOf(c)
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
	return receive.Unpack(c, server, delivery, push, stdin)
}

// shellQuietly is like shell, but only passes the command's output to show if it fails.
func shellQuietly(c *cli.Context, line string, variables []string, show func(output []byte)) error {
	// Unlike a pipe, a file can stay open in a service that the command starts.
	fd, err := unix.MemfdCreate("output", unix.MFD_CLOEXEC)
	if err != nil {
		return os.NewSyscallError("memfd_create", err)
	}
	kept := os.NewFile(uintptr(fd), "output")
	defer kept.Close()
	failure := shell(c, line, variables, kept, kept)
	if failure == nil {
		return nil
	}
	if output, _ := io.ReadAll(io.NewSectionReader(kept, 0, maxKeptOutput)); len(output) > 0 {
		show(output)
	}
	return failure
}

// maxKeptOutput limits that output, so that an attempt keeps all of it.
const maxKeptOutput = 16 << 10

// shell runs the check or the reload of a push, on any server, with some more variables. An error has the command's
// exit code.
func shell(c *cli.Context, line string, variables []string, stdout, stderr io.Writer) error {
	command := &queue.Command{Argv: []string{"/bin/sh", "-c", line}, Env: variables, Umask: 0o022, Stdin: []byte{}}
	code, err := held.Run(c, command, "", stdout, stderr, func(int) {})
	if err != nil || code == 0 {
		return err
	}
	return fault.New(code, "%s: exit %d", queue.Quote(line), code)
}
