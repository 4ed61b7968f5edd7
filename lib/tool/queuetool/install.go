package queuetool

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/local/held"
	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// installVerb is the command that a push queues for the nodes. Its standard input is the content of
// the file.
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

// Run installs a pushed file on a node, from standard input, and runs the commands of --check and
// --reload. Repeating it is safe, also after a crash: it records the op id of the queue entry last, and
// does nothing once that is recorded.
func (v *installVerb) Run(c *cli.Context) error {
	if c.Getenv("IWX_OP_ID") == "" {
		return fault.Hint(fault.New(fault.Usage, "install is an internal command that runs on nodes: IWX_OP_ID is not set"), "iwx-queue push FILE")
	}
	op, err := queue.ParseOpID(c.Getenv("IWX_OP_ID"))
	if err != nil {
		return err
	}
	content, err := readAll(c.Stdin, "standard input")
	if err != nil {
		return err
	}
	server, err := local.Open(c)
	if err != nil {
		return err
	}
	digest := v.digest(content)
	if done, err := server.Store.OpDone(c, op, digest); done || err != nil {
		return err
	}
	f, err := v.file(c, server.Root, op, content)
	if err != nil {
		return err
	}
	var check func() error
	if v.Check != "" {
		check = func() error { return shell(c, v.Check) }
	}
	if err := f.Install(check); err != nil {
		return err
	}
	if err := shell(c, v.Reload); err != nil {
		return fault.Errorf("%s was installed, but the reload failed: %w", v.Path, err)
	}
	return server.Store.RecordOp(c, op, digest, c.Now())
}

// digest returns a digest of the arguments and the content. The op id names a queue entry, and all processes
// of the entry inherit it in IWX_OP_ID, so a script that runs install twice uses one id for both. The digest
// tells the second install from a repetition of the first.
func (v *installVerb) digest(content []byte) queue.Hash {
	h := sha256.New()
	for _, field := range [][]byte{
		[]byte(v.Path), []byte(v.Mode), []byte(v.Owner), []byte(v.Group), fmt.Appendf(nil, "%d:%d", v.UID, v.GID),
		[]byte(v.Check), []byte(v.Reload), content,
	} {
		h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(field))))
		h.Write(field)
	}
	return queue.Hash(h.Sum(nil))
}

// file describes the file to install below root. Owner and group are looked up by name on this server, and
// fall back to the given numbers. It fails if the directory does not exist.
func (v *installVerb) file(c *cli.Context, root string, op queue.OpID, content []byte) (*install.File, error) {
	if !filepath.IsAbs(v.Path) || filepath.Clean(v.Path) != v.Path {
		return nil, fault.New(fault.Usage, "path %q is not a normalized absolute path", v.Path)
	}
	mode, err := parseMode(v.Mode)
	if err != nil {
		return nil, err
	}
	f := &install.File{Path: filepath.Join(root, v.Path), Content: content, Mode: fs.FileMode(mode & 0o777), UID: int(v.UID), GID: int(v.GID), Op: op}
	for bit, flag := range map[uint32]fs.FileMode{syscall.S_ISUID: fs.ModeSetuid, syscall.S_ISGID: fs.ModeSetgid, syscall.S_ISVTX: fs.ModeSticky} {
		if mode&bit != 0 {
			f.Mode |= flag
		}
	}
	if f.Path, err = atomicfile.Follow(f.Path); err != nil {
		return nil, err
	}
	switch u, err := host.LookupUser(c, v.Owner); {
	case err == nil && v.Owner != "":
		f.UID = int(u.UID)
	case err != nil && !errors.Is(err, host.ErrNoAccount):
		return nil, err
	}
	switch _, gid, err := host.LookupGroup(c, v.Group); {
	case err == nil && v.Group != "":
		f.GID = int(gid)
	case err != nil && !errors.Is(err, host.ErrNoAccount):
		return nil, err
	}
	switch info, err := os.Stat(filepath.Dir(f.Path)); {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fault.Hint(fault.New(fault.Failed, "%s: directory %s does not exist on this node", v.Path, filepath.Dir(v.Path)),
			"iwx-queue add -- install -d %s", queue.Quote(filepath.Dir(v.Path)))
	case err != nil:
		return nil, err
	case !info.IsDir():
		return nil, fault.New(fault.Failed, "%s: %s is not a directory on this node", v.Path, filepath.Dir(v.Path))
	}
	return f, nil
}

// shell runs a command line with sh(1), nothing for "". An error has the command's exit code.
func shell(c *cli.Context, line string) error {
	if line == "" {
		return nil
	}
	cmd := command.Verbatim(context.WithoutCancel(c), "/bin/sh", "-c", line)
	_, cmd.Stdout, cmd.Stderr = c.Streams()
	return runShell(cmd, line)
}

// runShell runs cmd, a shell for the command line. If it fails, the error names line and carries its exit
// code.
func runShell(cmd *exec.Cmd, line string) error {
	err := cmd.Run()
	var exit *exec.ExitError
	if !errors.As(err, &exit) {
		return err
	}
	code, err := held.ExitStatus(exit.ProcessState, err)
	if err != nil {
		return err
	}
	return fault.New(code, "%s: exit %d", queue.Quote(line), code)
}
