package nfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"iwx/lib/converge"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// ProbeLimit is the time in which the server of a healthy mount answers.
const ProbeLimit = 4 * time.Second

// probeGrace is the time in which a killed probe ends, unless it hangs in the kernel.
const probeGrace = 500 * time.Millisecond

// Mount is a desired mount.
type Mount struct {
	Path   string
	Source string
}

// Prober checks mounts. It is safe for concurrent use.
type Prober struct {
	Mountinfo string // "/proc/self/mountinfo" except in tests
	// Probe checks a path in another process, which it kills when ctx ends. It returns
	// when that process has ended, which may be much later.
	Probe func(ctx context.Context, path string) error
	Limit time.Duration // 0: ProbeLimit
	Now   func() time.Time
	Log   *slog.Logger // of panics; nil in a tool

	calls wait.Calls // of Probe, by path
	mu    sync.Mutex
	last  map[string]converge.MountHealth // the last results, by path
}

// Check returns the health of the mounts, in their order, within little more than the limit.
// If a probe of a mount cannot be killed, the mount is not probed again until it ends.
func (p *Prober) Check(ctx context.Context, mounts []Mount) []converge.MountHealth {
	info, err := os.ReadFile(p.Mountinfo)
	found := make([]converge.MountHealth, len(mounts))
	var probes sync.WaitGroup
	for i, m := range mounts {
		found[i] = converge.MountHealth{Path: m.Path, State: converge.MountMissing, Error: "it is not mounted"}
		if err != nil {
			found[i].Error = err.Error()
			continue
		}
		all := host.ParseMounts(string(info))
		if here := all.At(m.Path); len(here) == 0 || !isNFS(here[0]) {
			continue
		} else if here[0].Source != m.Source {
			found[i].Error = here[0].Source + " is mounted instead"
			continue
		}
		probes.Go(func() { // check whether the server answers
			ctx, cancel := context.WithTimeout(ctx, cmp.Or(p.Limit, ProbeLimit))
			defer cancel()
			// A tool that ended before the probe was killed would leave it behind, hence the grace.
			_, err := p.calls.Do(ctx, m.Path, p.Now(), probeGrace, func(ctx context.Context) error {
				return panics.Try(p.Log, "check of "+m.Path, func() (err error) {
					// If the share is a whole file system, its own handle survives a takeover, but those of its directories do not.
					for _, path := range append([]string{m.Path}, views(all, m.Source)...) {
						if err == nil {
							err = p.Probe(ctx, path)
						}
					}
					return err
				})
			})
			switch {
			case err == nil:
				found[i].State, found[i].Error = converge.MountOK, ""
			case errors.Is(err, wait.ErrHangs), errors.Is(ctx.Err(), context.DeadlineExceeded):
				found[i].State, found[i].Error = converge.MountHung, ""
			default:
				found[i].Error = err.Error()
			}
		})
	}
	probes.Wait()
	// Keep the time of a mount whose state has not changed, and forget other mounts.
	p.mu.Lock()
	defer p.mu.Unlock()
	last := p.last
	p.last = map[string]converge.MountHealth{}
	for i, h := range found {
		found[i].Since = p.Now().UnixMilli()
		if before, known := last[h.Path]; known && before.State == h.State {
			found[i].Since = before.Since
		}
		p.last[h.Path] = found[i]
	}
	return found
}

// Statfs checks whether the file system at path answers, with statfs(2) in a process of its
// own, stat(1). It is for Prober.Probe.
func Statfs(ctx context.Context, path string) error {
	_, err := command.Run(ctx, "stat", "--file-system", "--format=%T", "--", path)
	return fault.WithStderr(err)
}

// TryLimit is the time limit for a test mount.
const TryLimit = 8 * time.Second

// tryOptions make a test mount fail instead of wait. timeo is in tenths of a second, retry in
// minutes, nfs(5).
const tryOptions = "nfsvers=4.2,nosuid,nodev,noexec,soft,timeo=20,retrans=2,retry=0"

// ErrSquashed is the error of a source on which root may not make a directory for
// another user.
var ErrSquashed = errors.New("root cannot create user directories there")

// Try mounts a source on a new directory below dir and unmounts it again. With write, it also makes a
// directory for another user there, and removes it again. The error has the text of mount.nfs(8). Try ends
// within TryLimit, also if the server does not answer. Repeating it is safe.
func Try(ctx context.Context, command Command, dir, source string, write bool) error {
	ctx, cancel := context.WithTimeout(ctx, TryLimit)
	defer cancel()
	conn, err := (&net.Dialer{Timeout: TryLimit / 2}).DialContext(ctx, "tcp", Endpoint(source))
	if err != nil {
		return fmt.Errorf("the NFS server is not responding: %w", err)
	}
	conn.Close()
	mountPoint, err := os.MkdirTemp(dir, "iwx-mount-")
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- panics.Catch(func() error { return tryAt(ctx, command, source, mountPoint, write) }) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done(): // the mount command may not even be killable
		return fmt.Errorf("%s did not respond within %s", source, TryLimit)
	}
}

// tryAt mounts the source at mountPoint, and with write makes a directory for another user there. Afterwards
// it unmounts the source, and removes mountPoint.
func tryAt(ctx context.Context, command Command, source, mountPoint string, write bool) error {
	access := ",ro"
	if write {
		access = ",rw"
	}
	_, err := command(ctx, "mount", "-t", "nfs", "-o", tryOptions+access, source, mountPoint)
	if err != nil {
		return errors.Join(fault.WithStderr(err), os.Remove(mountPoint))
	}
	if write {
		// Other programs make and remove the directory: a dead server would hang this one.
		const user = "64999" // any except root
		path := filepath.Join(mountPoint, filepath.Base(mountPoint))
		if _, err = command(ctx, "install", "--directory", "--owner="+user, "--group="+user, path); err != nil {
			err = fmt.Errorf("%w: %w", ErrSquashed, fault.WithStderr(err))
		}
		_, _ = command(ctx, "rmdir", path) // install may have made it, and failed to change its owner
	}
	// Unmount also after the time limit.
	_, unmountErr := command(context.WithoutCancel(ctx), "umount", "--lazy", "--no-canonicalize", mountPoint)
	return errors.Join(err, unmountErr, os.Remove(mountPoint))
}
