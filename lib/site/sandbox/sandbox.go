// Package sandbox starts a program as the user of a site, in namespaces where it sees no other site. It also has
// the relay through which a program without a network is reached. See namespaces(7).
package sandbox

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/panics"
)

// Command is a program to start. Its listening socket is file descriptor 3.
type Command struct {
	Argv   []string
	Env    []string
	UID    uint32 // and group
	Groups []uint32
	Socket *os.File
	Output *os.File
	Held   []*os.File // stay open for as long as it runs

	streams  []*os.File // standard input, output and error, instead of Output; see Run
	terminal *os.File   // the controlling terminal, if any

	Dir     string   // of the site; stays visible
	Hidden  []string // directories that appear empty, apart from Dir; missing ones are skipped
	Private []string // directories that are replaced by empty ones in memory, which the user can write
	Label   string   // SELinux context of those empty directories; "" without SELinux
	Proc    bool     // /proc shows only the user's processes
	Offline bool     // it gets a network of its own, with only loopback

	Filter func() error // if set, installs a seccomp filter on the thread that starts the program
}

// Hold adds a file to Held, and returns its descriptor in the program.
func (c *Command) Hold(file *os.File) (fd int) {
	const gateDescriptor = 4
	c.Held = append(c.Held, file)
	return gateDescriptor + len(c.Held)
}

// gate waits for a line on file descriptor 4, and then becomes the program.
const gate = `read -r line <&4 || exit 0; umask 022; ulimit -c 0; exec "$@" 4<&-`

// Start creates the process, and calls prepare with its PID before the program runs, so that a control group
// can account for all of it. If prepare returns false, the process exits instead. The process leads a session.
//
// Where mount namespaces are forbidden, as in some containers, only file permissions separate the sites, and an
// Offline command fails. Start blocks while the storage does not answer.
func (c *Command) Start(prepare func(pid int) bool) (*exec.Cmd, error) {
	if _, err := os.Stat(c.Dir); err != nil { // also triggers the automount, which a copy of the namespace cannot
		return nil, err
	}
	cmd := exec.Command("/bin/sh", append([]string{"-c", gate, "sh"}, c.Argv...)...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = "/", c.Env, c.Output, c.Output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Credential: &syscall.Credential{Uid: c.UID, Gid: c.UID, Groups: c.Groups}}
	if c.streams != nil {
		cmd.Stdin, cmd.Stdout, cmd.Stderr = c.streams[0], c.streams[1], c.streams[2]
		cmd.SysProcAttr.Setctty, cmd.SysProcAttr.Ctty = c.terminal != nil, slices.Index(c.streams, c.terminal)
	}
	held, release, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer held.Close()
	defer release.Close()
	cmd.ExtraFiles = append([]*os.File{c.Socket, held}, c.Held...)
	err = OnOwnThread(func() error {
		if err := c.enter(); err != nil {
			return err
		}
		return cmd.Start()
	})
	if err != nil {
		return nil, err
	}
	if prepare(cmd.Process.Pid) {
		_, _ = release.Write([]byte("\n")) // if it was killed meanwhile, Wait says so
	}
	return cmd, nil
}

// OnOwnThread runs f on a thread that ends with it, so that f can change the thread's namespaces.
func OnOwnThread(f func() error) error {
	return <-panics.Start(func() error {
		runtime.LockOSThread()
		if unix.Gettid() != os.Getpid() {
			return f()
		}
		// The main thread never ends, and /proc/self shows its namespaces. Keep it busy, and use another.
		defer runtime.UnlockOSThread()
		return OnOwnThread(f)
	})
}

// Check fails if this server does not permit the namespaces of an Offline command.
func Check() error { return OnOwnThread((&Command{Offline: true}).enter) }

// enter moves this thread into the namespaces of the command.
func (c *Command) enter() error {
	if c.Offline {
		if err := UnshareNetwork(); err != nil {
			return err
		}
	}
	if c.Filter != nil {
		if err := c.Filter(); err != nil {
			return err
		}
	}
	err := unix.Unshare(unix.CLONE_NEWNS)
	if err == nil {
		err = unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, "")
	}
	switch {
	case !c.Offline && (errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES)):
		return nil
	case err != nil:
		return fmt.Errorf("mount namespace: %w", err)
	case c.Dir == "":
		return nil
	}

	// O_PATH needs no permission on the directory itself, which root lacks on an NFS share.
	dir, err := os.OpenFile(c.Dir, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	for _, path := range c.Hidden {
		if err := c.mountEmpty(path, "mode=755,size=64k"); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(c.Dir, 0o755); err != nil {
		return err
	}
	if err := unix.Mount(fmt.Sprintf("/proc/thread-self/fd/%d", dir.Fd()), c.Dir, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return &os.PathError{Op: "bind", Path: c.Dir, Err: err}
	}
	for _, path := range c.Private {
		if rel, _ := filepath.Rel(path, c.Dir); filepath.IsLocal(rel) {
			continue // it would hide the site
		}
		if err := c.mountEmpty(path, "mode=1777,size=512m"); err != nil {
			return err
		}
	}
	if c.Proc {
		_ = unix.Mount("proc", "/proc", "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "hidepid=invisible") // containers forbid it
	}
	return nil
}

// mountEmpty mounts a tmpfs(5) at a directory, unless that is missing.
func (c *Command) mountEmpty(path, options string) error {
	if c.Label != "" {
		options += ",context=" + c.Label
	}
	if err := unix.Mount("iwx", path, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, options); err != nil && !errors.Is(err, unix.ENOENT) {
		return &os.PathError{Op: "mount", Path: path, Err: err}
	}
	return nil
}

// UnshareNetwork moves this thread into a new network namespace, and brings its loopback up.
func UnshareNetwork() error {
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("network namespace: %w", err)
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	lo, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	lo.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, lo)
}
