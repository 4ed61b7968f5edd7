package queuetool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/queue/lint"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

type pushVerb struct {
	targetFlags
	Mode      string         `placeholder:"MODE" help:"Mode on the nodes, in octal (default: the file's mode)."`
	Owner     string         `placeholder:"USER[:GROUP]" complete:"user" help:"Owner on the nodes (default: the file's owner)."`
	Check     string         `placeholder:"COMMAND" help:"Shell command to run after writing; if it fails, the old file is restored."`
	Reload    string         `placeholder:"COMMAND" help:"Shell command to run once the file is in place."`
	Timeout   *time.Duration `placeholder:"TIME" help:"Time limit for --check and --reload, or 0 for none (default: queue.timeout in iwx.toml(5))."`
	JSON      bool           `name:"json" help:"Print the entry numbers as JSON."`
	NodesOnly bool           `name:"nodes-only" help:"Do not run --check and --reload on the manager first."`
	await.Flags
	cli.Yes
	File []string `arg:"" complete:"file" help:"Files to copy to the same path on the nodes."`
}

// Run queues all files, or none. Check and reload have to succeed on this server first, where the
// files are already in place, so that a broken file halts no node.
func (v *pushVerb) Run(c *cli.Context, server *local.Server) error {
	batch, err := newBatch(c, server, &v.targetFlags)
	if err != nil {
		return err
	}
	var asked []located
	for _, name := range v.File {
		command, findings, err := v.command(c, server, name)
		if err == nil {
			err = batch.add(command)
		}
		if err != nil {
			return err
		}
		for _, f := range findings {
			asked = append(asked, located{Finding: f})
		}
	}
	if err := confirmFindings(c, server, v.Yes, asked); err != nil {
		return err
	}
	if !v.NodesOnly {
		for _, step := range []struct{ name, line string }{{"check", v.Check}, {"reload", v.Reload}} {
			if step.line == "" {
				continue
			}
			cmd := command.Verbatim(c, "/bin/sh", "-c", step.line)
			_, _, messages := c.Streams()
			cmd.Stdout, cmd.Stderr = messages, messages // standard output is for the number
			if server.Sandboxed() {
				cmd.Env = append(os.Environ(), "IWX_ROOT="+server.Root)
			}
			if err := runShell(cmd, step.line); err != nil {
				return fault.Hint(fault.New(fault.Failed, "the %s command failed on this server, so nothing was queued: %w", step.name, err),
					"fix the file, or use --nodes-only if it is only meant for the nodes")
			}
		}
	}
	return batch.queue(v.Flags, v.JSON)
}

// command returns the "iwx-queue install" command that writes the named file on a node, with the content
// as its standard input. It also returns the lint findings about the file.
func (v *pushVerb) command(c *cli.Context, server *local.Server, name string) (*queue.Command, []lint.Finding, error) {
	path, err := filepath.Abs(name)
	if err != nil {
		return nil, nil, err
	}
	path, inside := lint.Within(server.Root, path)
	if err := lint.CheckNotState(server.Paths, path); err != nil {
		return nil, nil, err
	}
	content, info, err := readFile(path)
	if err != nil {
		return nil, nil, err
	}
	mode := info.Sys().(*syscall.Stat_t).Mode & 0o7777
	if v.Mode != "" {
		if mode, err = install.ParseMode(v.Mode); err != nil {
			return nil, nil, err
		}
	}
	owner, err := v.owner(c, info)
	if err != nil {
		return nil, nil, err
	}
	argv := []string{"iwx-queue", "install", "--path", inside, "--mode", fmt.Sprintf("%04o", mode)}
	argv = append(argv, owner...)
	if v.Check != "" {
		argv = append(argv, "--check", v.Check)
	}
	if v.Reload != "" {
		argv = append(argv, "--reload", v.Reload)
	}
	// Repeating install is safe.
	t := commandFlags{Timeout: v.Timeout, Rerun: true}
	command, err := t.command(c, server, argv, content)
	return command, lint.File(server.Paths, path, inside, content), err
}

// readFile reads a file to push. It refuses a symbolic link: push would replace the link on the
// nodes by a file.
func readFile(path string) ([]byte, fs.FileInfo, error) {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil, fault.Hint(fault.New(fault.Usage, "cannot push %s: no such file", path),
			"create it on this server first; nothing was queued")
	case err != nil:
		return nil, nil, fault.WithCode(err, fault.Usage)
	}
	if info.Mode()&fs.ModeSymlink != 0 {
		target, _ := os.Readlink(path)
		return nil, nil, fault.Hint(fault.New(fault.Usage, "%s is a symbolic link to %s", path, target),
			"push its target instead; to create the link: iwx-queue add -- ln -sfn %s %s", queue.Quote(target), queue.Quote(path))
	}
	if info.IsDir() {
		return nil, nil, fault.Hint(fault.New(fault.Usage, "%s is a directory", path),
			"push the files in it instead; to create the directory: iwx-queue add -- install -d %s", queue.Quote(path))
	}
	if !info.Mode().IsRegular() {
		return nil, nil, fault.New(fault.Usage, "%s is not a regular file", path)
	}
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return nil, nil, err
	}
	defer f.Close()
	content, err := readAll(f, path)
	if err == nil {
		info, err = f.Stat() // the file that was read may have been replaced
	}
	return content, info, err
}

// owner returns the flags of install for the owner and the group of the file. It looks --owner up on
// this server, so that every node gets the same. A node uses the names if it knows them, else the
// numbers.
func (v *pushVerb) owner(c *cli.Context, info fs.FileInfo) ([]string, error) {
	stat := info.Sys().(*syscall.Stat_t)
	uid, gid := stat.Uid, stat.Gid
	name, group, hasGroup := strings.Cut(v.Owner, ":")
	if name != "" {
		u, err := host.LookupUser(c, name)
		if err != nil {
			return nil, unknownAccount("user", name, err)
		}
		uid, gid = u.UID, u.GID
	}
	if hasGroup {
		var err error
		if _, gid, err = host.LookupGroup(c, group); err != nil {
			return nil, unknownAccount("group", group, err)
		}
	}
	var flags []string
	u, err := host.LookupUser(c, fmt.Sprint(uid))
	if err == nil {
		flags = append(flags, "--owner", u.Name)
	} else if !errors.Is(err, host.ErrNoAccount) {
		return nil, err
	}
	flags = append(flags, "--uid", fmt.Sprint(uid))
	group, _, err = host.LookupGroup(c, fmt.Sprint(gid))
	if err == nil {
		flags = append(flags, "--group", group)
	} else if !errors.Is(err, host.ErrNoAccount) {
		return nil, err
	}
	return append(flags, "--gid", fmt.Sprint(gid)), nil
}

// unknownAccount makes a usage error of an unknown name.
func unknownAccount(what, name string, err error) error {
	if !errors.Is(err, host.ErrNoAccount) {
		return err
	}
	return fault.Hint(fault.New(fault.Usage, "this server has no %s %q%s", what, name, host.FilesOnly(err)), "look it up: getent %s %s",
		map[string]string{"user": "passwd", "group": "group"}[what], queue.Quote(name))
}
