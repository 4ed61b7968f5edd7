package queuetool

import (
	"io"
	"os"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/local/held"
	"iwx/lib/ops/queue/receive"
	"iwx/lib/queue"
	"iwx/lib/queue/install"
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

// replayPush carries out the push that parse makes of standard input.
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
	_, stdout, stderr := c.Streams()
	return receive.Push(c, server, receive.Delivery{
		Op: op, Push: push, Stdin: stdin, IsFirstAttempt: c.Getenv("IWX_ATTEMPT") == "1", Out: c.Stdout,
		Shell: func(line string, isSilent bool) error {
			if isSilent {
				return shell(c, line, nil, nil, nil)
			}
			return shell(c, line, nil, stdout, stderr)
		},
	})
}

// shell runs the check or the reload of a push, on any server, with some more variables. It does nothing for "". An
// error has the command's exit code.
func shell(c *cli.Context, line string, variables []string, stdout, stderr io.Writer) error {
	if line == "" {
		return nil
	}
	command := &queue.Command{Argv: []string{"/bin/sh", "-c", line}, Env: variables, Umask: 0o022, Stdin: []byte{}}
	code, err := held.Run(c, command, "", stdout, stderr, func(int) {})
	if err != nil || code == 0 {
		return err
	}
	return fault.New(code, "%s: exit %d", queue.Quote(line), code)
}
