package snapshot

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// call is one run of restic.
type call struct {
	args        []string
	dir         string
	stdin       string
	recoveryKey bool                           // open the repository with the recovery key
	stdout      func(io.Reader) error          // nil discards it
	stderr      func(line string) (taken bool) // sees each line first; a line that it takes is not part of the error
}

// endLimit is how long restic may take to remove its lock after an interrupt.
const endLimit = 30 * time.Second

// restic runs restic(1). If the repository is locked, it removes the locks of dead processes and tries once more.
func (r *Repository) restic(ctx context.Context, c call) error {
	err := r.run(ctx, c)
	if errors.Is(err, errLocked) && r.run(ctx, call{args: []string{"unlock"}}) == nil {
		err = r.run(ctx, c)
	}
	return err
}

// command runs restic for its effect.
func (r *Repository) command(ctx context.Context, args ...string) error {
	return r.restic(ctx, call{args: args})
}

// decode runs restic and decodes its JSON output into v.
func (r *Repository) decode(ctx context.Context, v any, args ...string) error {
	return r.restic(ctx, call{args: args, stdout: func(out io.Reader) error { return json.NewDecoder(out).Decode(v) }})
}

func (r *Repository) run(parent context.Context, c call) error {
	ctx, stop := context.WithCancelCause(parent)
	defer stop(nil)
	cmd := command.New(ctx, "restic", c.args...)
	cmd.Dir, cmd.Env, cmd.Stdin = c.dir, r.environ(c.recoveryKey), strings.NewReader(c.stdin)
	// Before 0.17, restic removes its lock only on SIGINT.
	command.StopWith(cmd, os.Interrupt, min(endLimit, r.settings.Timeout))
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGINT}
	m := &messages{take: c.stderr, giveUp: func() { stop(errHopeless) }}
	out, pipe := io.Pipe()
	cmd.Stdout, cmd.Stderr = pipe, &command.Lines{Each: m.read}
	ended, err := command.Start(cmd)
	if errors.Is(err, exec.ErrNotFound) {
		return fault.Hint(fault.New(fault.Failed, "restic(1), which stores the snapshots, is not installed"), "install it: apt-get install restic, or dnf install restic (from EPEL)")
	} else if err != nil {
		return err
	}

	var readErr error
	var group sync.WaitGroup
	shown := &progress{ctx: ctx}
	if c.stdout == nil {
		c.stdout = shown.read
	}
	group.Go(func() { _ = panics.Catch(func() error { shown.follow(cmd.Process.Pid); return nil }) })
	group.Go(func() {
		readErr = panics.Catch(func() error { return c.stdout(bufio.NewReader(out)) })
		_, _ = io.Copy(io.Discard, out)
	})
	group.Go(func() { stop(panics.Catch(func() error { return r.watch(ctx, cmd.Process.Pid) })) })
	err = ended()
	stalled := errors.Is(context.Cause(ctx), errStalled)
	pipe.Close()
	stop(nil)
	group.Wait()
	switch {
	case parent.Err() != nil:
		return fault.ExplainTimeout(parent, parent.Err())
	case stalled:
		return fault.Hint(fault.New(fault.Busy, "%s", strings.TrimSuffix(fmt.Sprintf("repository %s: no progress for %s: %s", r.Location, r.settings.Timeout, m), ": ")),
			"check that its server is responding: %s", r.ByHand("snapshots"))
	case err != nil:
		return r.explain(err, m.String())
	case strings.Contains(m.String(), "unable to remove"): // some versions exit with 0
		return r.explain(errDenied, m.String())
	}
	return readErr
}

// Reasons to interrupt restic.
var (
	errStalled  = errors.New("stalled")
	errHopeless = errors.New("retries will not help")
)

// minProgress is how many bytes restic must read, from files or the network, to count as working. Refreshing its lock
// and retrying a request take less.
const minProgress = 64 << 10

// watch returns errStalled when the process has made no progress for backup.timeout. A fixed time limit would not do,
// since a first snapshot can take days.
func (r *Repository) watch(ctx context.Context, pid int) error {
	var last int64
	for idle := wait.Stopwatch(); idle() < r.settings.Timeout; {
		if err := wait.Sleep(ctx, r.settings.Timeout/4); err != nil {
			return err
		}
		if read, err := bytesRead(pid); err != nil || read-last >= minProgress {
			last, idle = read, wait.Stopwatch()
		}
	}
	return errStalled
}

// isModern reports whether restic is version 0.17 or later.
func (r *Repository) isModern(ctx context.Context) bool {
	if r.version == nil {
		r.version = make([]int, 2)
		out, _ := command.New(ctx, "restic", "version").Output() // the next run reports a failure
		_, _ = fmt.Sscanf(string(out), "restic %d.%d", &r.version[0], &r.version[1])
	}
	return slices.Compare(r.version, []int{0, 17}) >= 0
}
