package standby

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster/standby/changes"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/reserve"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// idleSeconds is how long rsync waits for the other side, in seconds. It sends something more often, also
// while it only reads directories.
const idleSeconds = 300

// bridge is rsync's replacement for a remote shell: it connects rsync to file 3, and ends when
// the manager has closed the connection.
const bridge = `sh -c 'exec 4<&0; cat <&4 >&3 & cat <&3; kill $!'`

// Exit codes of rsync.
const (
	socketError = 10
	streamError = 12
	partial     = 23 // some files were not copied
	vanished    = 24 // files were deleted while it ran
)

// errSkipped means that rsync has copied everything except paths that are longer than the kernel allows, or that have
// disappeared since they were listed.
var errSkipped = errors.New("some paths were skipped")

// errCutOff means that the manager has ended a long transfer, as it does to let go of a deleted file.
var errCutOff = errors.New("the transfer was cut off")

// transfer is a copy of one of the manager's shares to a directory.
type transfer struct {
	share, to string
	paths     []string // nil for all
	options   []string // for rsync(1)
	copied    []string // the first maxCopied files, if the options include itemize

	plan map[string]item // If it is not nil, rsync changes nothing, and this gets what it would do to each path.
}

const (
	itemPrefix = "item "
	itemize    = "--out-format=" + itemPrefix + "%i %l %M|%n"
	maxCopied  = 10_000
)

// copy makes a transfer. The caller syncs the file system: rsync leaves the files in memory, where a power cut would
// empty them. Any customer can create a path that rsync cannot copy. rsync then skips its deletions, so copy runs it
// again to ignore that error. It also resumes a transfer that was cut off.
func (m *Mirror) copy(ctx context.Context, t *transfer) error {
	const resumes = 3
	for options, cuts := t.options, 0; ; {
		switch err := m.rsync(ctx, t, options); {
		case errors.Is(err, errCutOff) && cuts < resumes:
			cuts++
		case !errors.Is(err, errSkipped):
			return err
		case slices.Contains(options, "--ignore-errors"):
			return nil // the snapshots report these paths
		default:
			options = append(slices.Clone(options), "--ignore-errors")
		}
	}
}

// rsync runs rsync(1) once. It talks to the manager through the connection from m.Open, and compares times to the
// nanosecond. It stops short of filling the disk, and deletes last, so that it does not lose a renamed file then.
func (m *Mirror) rsync(ctx context.Context, t *transfer, options []string) error {
	if t.plan != nil {
		return m.runRsync(ctx, t, append([]string{"--dry-run", itemize}, options...))
	}
	options = append([]string{"--delete-delay"}, options...)
	return reserve.Guard(ctx, t.to, func(ctx context.Context) error { return m.runRsync(ctx, t, options) })
}

func (m *Mirror) runRsync(ctx context.Context, t *transfer, options []string) error {
	share, to := t.share, t.to
	if err := atomicfile.MkdirAll(to, 0o700); err != nil {
		return err
	}
	entries, err := os.ReadDir(to)
	if err != nil {
		return err
	}
	manager, err := m.Open(ctx, share, len(entries) > 0)
	if err != nil {
		return err
	}
	defer manager.Close()

	// Start rsync with one end of a socket pair as file 3, which bridge uses.
	own, other, err := Pair()
	if err != nil {
		return err
	}
	defer own.Close()
	defer other.Close()
	args := append([]string{"-aHAXS", "--numeric-ids", "--modify-window=-1", "--delete", "--stderr=client", "--blocking-io", fmt.Sprintf("--timeout=%d", idleSeconds), "-e", bridge}, options...)
	if t.paths != nil {
		args = append(args, "--files-from=-", "--from0", "--ignore-missing-args")
	}
	cmd := command.New(ctx, "rsync", append(args, "manager::"+module+"/", to+"/")...)
	if t.paths != nil {
		cmd.Stdin = strings.NewReader("./" + strings.Join(t.paths, "\x00./")) // A name that begins with # would be a comment.
		cmd.Env = append(cmd.Environ(), "RSYNC_OLD_ARGS=1")                   // Otherwise, rsync compares each name with all others.
	}
	verdict := &complaints{transfer: t}
	lines := &command.Lines{Each: verdict.add}
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = lines, lines, []*os.File{other}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = 10 * time.Second
	if err := start(cmd, m.Priority); err != nil {
		return err
	}
	other.Close()

	// Copy between the other end and the manager until rsync exits.
	joined := panics.Start(func() error { sockets.Join(own, manager); return nil })
	exited, took := panics.Start(cmd.Wait), wait.Stopwatch()
	err = m.express.overtake(ctx, cmd.Process.Pid, exited)
	own.Close()
	<-joined
	if err != nil && cmd.ProcessState.ExitCode() != vanished {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if cmd.ProcessState.ExitCode() == partial && verdict.skipped && !verdict.other {
			return errSkipped
		}
		if verdict.full { // rsync was faster than reserve.Guard.
			err = fmt.Errorf("the standby's disk is %w", reserve.ErrFull)
		} else if code := cmd.ProcessState.ExitCode(); (code == socketError || code == streamError) && took() > deletedCheck {
			err = errCutOff
		}
		return fmt.Errorf("rsync: %w: %s", err, lastWords(verdict.last))
	}
	return nil
}

var (
	escaped     = input.Pattern(`\\#[0-7]{3}`)
	disappeared = input.Pattern(`^rsync: \[sender\] .* \((2|20|21|40)\)$`) // ENOENT, ENOTDIR, EISDIR and ELOOP
)

// complaints sorts the lines that rsync prints.
type complaints struct {
	*transfer
	last                 command.Tail
	skipped, other, full bool
}

func (c *complaints) add(line string) {
	begins := func(start string) bool { return strings.HasPrefix(line, start) }
	if head, name, _ := strings.Cut(line, "|"); begins(itemPrefix) {
		name = escaped().ReplaceAllStringFunc(name, func(octal string) string {
			n, _ := strconv.ParseUint(octal[2:], 8, 8)
			return string([]byte{byte(n)})
		})
		var it item
		if _, _ = fmt.Sscanf(head, itemPrefix+"%s %d %s", &it.change, &it.size, &it.modified); c.plan != nil {
			c.plan[filepath.Clean(name)] = it
		} else if strings.HasPrefix(it.change, ">f") && len(c.copied) < maxCopied {
			c.copied = append(c.copied, name)
		}
		return
	}
	fmt.Fprintln(&c.last, line)
	switch {
	case strings.HasSuffix(line, " (28)"): // ENOSPC
		c.full, c.other = true, true
	case c.paths != nil && disappeared().MatchString(line), begins("filename overflows max-path"), strings.HasSuffix(line, "File name too long (36)"):
		c.skipped = true
	case !slices.ContainsFunc([]string{"file has vanished", "directory has vanished", "skipping non-regular", "IO error encountered", "rsync error: some files", "rsync warning: some files"}, begins):
		c.other = true
	}
}

// Priority is that of rsync.
type Priority int // as in nice(1); with it goes that of its reads and writes

// The priorities.
const (
	Background Priority = 10 // visitors come first; at 19, the mirror of a busy manager falls far behind
	Urgent     Priority = 0  // visitors wait for it
)

// start starts an rsync command, and sets its priority.
func start(cmd *exec.Cmd, priority Priority) error {
	if err := cmd.Start(); err != nil {
		if _, missing := exec.LookPath("rsync"); missing != nil {
			err = fault.Hint(err, "install it on the manager and the standby: %s", host.FamilyOf("").Install(host.Rsync))
		}
		return err
	}
	_ = unix.Setpriority(unix.PRIO_PROCESS, cmd.Process.Pid, int(priority))
	return nil
}

// module is the name of a share for rsync.
const module = "share"

// marker is an empty file in a share that was mirrored. It is missing where the mirror may have the
// only copy: in the new share of a restored manager, and at a mount point whose file system is not mounted.
const marker = ".iwx-mirrored"

// Unmark removes that file from a share that is no longer mirrored.
func Unmark(share string) error { return os.Remove(filepath.Join(share, marker)) }

// checkMarker protects the mirror from a share that is empty by accident. If the share lacks the marker file
// and the mirror has files (full), it fails: rsync would delete them. If the mirror is empty, it creates the
// marker.
func checkMarker(share string, full bool) error {
	file := filepath.Join(share, marker)
	_, err := os.Lstat(file)
	switch {
	case !errors.Is(err, fs.ErrNotExist):
		return err
	case !full:
		return atomicfile.Write(file, nil, 0o600)
	}
	return fault.Hint(fault.New(fault.Failed, "%s on the manager is not the directory that the standby mirrored, and may be missing files that now exist only on the standby", share),
		"on the manager, check that its file system is mounted: df %s\nonce all files are back: touch %s", share, file)
}

// Serve starts an rsync(1) daemon on the manager, which can only read share, and returns the connection to
// it. rsync ends with the connection. Serve writes rsyncd.conf to dir. full says that the standby's mirror
// has files; then Serve fails if they came from a different share, see checkMarker. If a large file is deleted
// while rsync reads it, Serve ends the transfer, so that the space is freed.
func Serve(ctx context.Context, dir, share string, full bool, priority Priority, log *slog.Logger) (*os.File, error) {
	if err := checkMarker(share, full); err != nil {
		return nil, err
	}
	settings := "read only = yes\nlist = no\nnumeric ids = yes\n"
	if os.Geteuid() == 0 {
		settings += "use chroot = yes\nuid = 0\ngid = 0\n" // no link leads out of it
	} else {
		settings += "use chroot = no\n"
	}
	path, files := share, []*os.File(nil)
	if mount, err := changes.Mount(share); err == nil { // Otherwise, the share has no journal either.
		defer mount.Close()
		path, files = "/proc/self/fd/3", append(files, mount)
	}
	file := filepath.Join(dir, "rsyncd.conf")
	if err := atomicfile.Write(file, []byte(settings+"["+module+"]\npath = "+path+"\n"), 0o600); err != nil {
		return nil, err
	}
	own, other, err := Pair()
	if err != nil {
		return nil, err
	}
	defer other.Close()
	cmd := command.New(ctx, "rsync", "--server", "--daemon", "--config="+file, ".")
	output := &command.Tail{}
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = other, other, output, files
	if err := start(cmd, priority); err != nil {
		own.Close()
		return nil, err
	}
	ctx, ended := context.WithCancel(ctx)
	go panics.Try(log, "the check for deleted files", func() error {
		if path := awaitDeleted(ctx, cmd.Process.Pid, share); path != "" {
			log.Info("stopped copying a deleted file to the standby", "file", path)
			ended()
			return cmd.Process.Kill()
		}
		return nil
	})
	go func() {
		defer ended()
		if err := panics.Catch(cmd.Wait); err != nil && ctx.Err() == nil && cmd.ProcessState.ExitCode() != vanished {
			log.Warn("rsync for the standby failed", "share", share, "error", err, "output", lastWords(*output))
		}
	}()
	return own, nil
}

// Pair returns the two ends of a socket pair. own is for this process: it is non-blocking, so closing it ends
// a pending read. other is to be passed on.
func Pair() (own, other *os.File, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err == nil {
		err = unix.SetNonblock(fds[0], true)
	}
	if err != nil {
		return nil, nil, err
	}
	return os.NewFile(uintptr(fds[0]), "connection"), os.NewFile(uintptr(fds[1]), "rsync connection"), nil
}

// lastWords returns the end of a program's output in one line, for an error message.
func lastWords(output command.Tail) string {
	const size = 500
	return strings.Join(strings.Fields(strings.ToValidUTF8(string(output[max(0, len(output)-size):]), "")), " ")
}
