package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/replay"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/standby/mailcopy"
	"iwx/lib/cluster/standby/stranded"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Copier keeps the standby's copies of files, mail and databases up to date.
type Copier struct {
	Server   *local.Server
	Log      *slog.Logger
	Client   *api.Client
	Keeper   *converge.Keeper
	Replayer *replay.Replayer

	mirrored  atomic.Pointer[cluster.MirrorStatus]
	feedError atomic.Pointer[string] // why new mail is not being copied, or nil
	copying   atomic.Bool            // whether files occupy the connection to the manager
	survey    lastSurvey
	checked   lastCheck
}

// Status returns the state of the copies, or nil unless this node is the standby.
func (c *Copier) Status() *cluster.MirrorStatus { return c.mirrored.Load() }

// report replaces the status, and sends it to the manager.
func (c *Copier) report(status *cluster.MirrorStatus) {
	c.mirrored.Store(status)
	c.Replayer.WakeReporter()
}

const (
	mirrorCheck     = 2 * time.Second  // how often the standby asks for changes
	lagReports      = 10 * time.Second // how often the standby reports its progress between two runs
	firstCopyReport = 2 * time.Second  // the same during the first copy
	firstCopyRetry  = 20 * time.Second // after the first copy has failed; the node may still be installing rsync
)

// CopyFiles copies the manager's shares. It returns when this node is no longer the standby.
func (c *Copier) CopyFiles(ctx context.Context) error {
	var last time.Time // the end of the last run
	var key string     // the public one at that time
	for {
		spec, recipient := c.awaitMirror(ctx, last, key)
		if spec == nil {
			return nil
		}
		// A rejoin takes seconds, and the first copy should follow at once.
		if wait.FileAge(modified(standby.RejoinFile(spec.Directory))) < spec.Interval+time.Minute {
			continue
		}
		c.copyShares(ctx, spec, recipient)
		last, key = c.Server.Now(), recipient
	}
}

// awaitMirror waits until the interval has passed since lastEnd, the end of the
// last run, or a scan is needed. Meanwhile, it copies the changes. It returns the spec of the mirror and the standby's
// public key, or nil when ctx or the role ends.
func (c *Copier) awaitMirror(ctx context.Context, lastEnd time.Time, lastKey string) (spec *standby.Spec, recipient string) {
	var rest time.Duration // after a failure, which the next run reports
	for wait.Sleep(ctx, wait.Beat(mirrorCheck)) == nil {
		if spec = standby.Of(c.Keeper.Desired()); spec == nil {
			c.mirrored.Store(nil)
			return nil, ""
		}
		recipient, err := standby.Key(c.Server.StandbyKey).Recipient()
		pause := spec.Interval
		if status := c.mirrored.Load(); status == nil || status.LastFullCopy == 0 {
			pause = min(pause, firstCopyRetry)
		}
		if spec.Directory = filepath.Join("/", c.Server.Root, spec.Directory); err != nil {
			continue
		}
		if recipient != lastKey { // It has been chosen again, so the last run's results no longer hold.
			c.report(nil)
			return spec, recipient
		}
		if c.Server.Now().Sub(lastEnd) >= pause {
			return spec, recipient
		}
		c.recheckStandby(ctx, spec, recipient)
		if rest -= mirrorCheck; rest > 0 {
			continue
		}
		took := wait.Stopwatch()
		scan, err := c.copyChanges(ctx, spec, recipient)
		if err != nil {
			rest = min(10*took(), time.Minute)
		} else if scan && (c.mirrored.Load().Error == "" || c.Server.Now().Sub(lastEnd) >= time.Minute) {
			return spec, recipient
		}
	}
	return nil, ""
}

// transfer calls do with the mirror. The caller holds its lock.
func (c *Copier) transfer(recipient string, do func(*standby.Mirror)) {
	c.copying.Store(true)
	defer c.copying.Store(false)
	open := func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
		return c.withProgress(c.Client.Mirror(ctx, recipient, share, full))
	}
	express := func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
		return c.Client.Express(ctx, recipient, share, full)
	}
	do(&standby.Mirror{
		Priority: standby.Background, Now: c.Server.Now, Log: c.Log, Follows: true,
		Open: open, OpenExpress: express, Meanwhile: c.replicaWatcher(),
	})
}

// copyChanges calls standby.Mirror.Follow, and updates the node's status.
func (c *Copier) copyChanges(ctx context.Context, spec *standby.Spec, recipient string) (scan bool, err error) {
	last := c.mirrored.Load()
	if last == nil || last.LastFullCopy == 0 {
		return false, nil
	}
	lock, err := standby.Lock(spec.Directory)
	if err != nil {
		return false, err
	}
	defer lock.Close()
	c.transfer(recipient, func(m *standby.Mirror) { scan, err = m.Follow(ctx, spec) })
	status := *c.mirrored.Load() // The replica may have failed during a long transfer.
	describeMirror(&status, spec)
	c.mirrored.Store(&status)
	if step := lagReports.Milliseconds(); status.LastFullCopy/step != last.LastFullCopy/step {
		c.Replayer.WakeReporter()
	}
	return scan, err
}

// copyShares makes one run of the mirror: it sends the standby's public key (recipient) to the manager,
// copies the shares, and checks the replica of the databases. It puts the result into the node's status.
func (c *Copier) copyShares(ctx context.Context, spec *standby.Spec, recipient string) {
	status := cluster.MirrorStatus{Since: c.Server.Now().UnixMilli()}
	if last := c.mirrored.Load(); last != nil {
		status.Since, status.Replica, status.Lacks = last.Since, last.Replica, last.Lacks
	}
	state := describeMirror(&status, spec)
	status.Interval = (state.Took + spec.Interval).Milliseconds() // This run may scan.
	c.mirrored.Store(&status)                                     // the first run may take hours
	result := status
	err := daemon.Try(ctx, c.Log, "cannot copy the manager's files", func(ctx context.Context) error {
		lock, err := standby.Lock(spec.Directory)
		if errors.Is(err, flock.ErrTaken) {
			return nil // a promotion copies
		}
		if err != nil {
			return err
		}
		defer lock.Close()
		if !atomicfile.IsMissing(standby.RejoinFile(spec.Directory)) {
			return errors.New("this server's own files have not been merged yet; run there: iwx-standby rejoin")
		}
		if _, err := c.Client.Mirror(ctx, recipient, "", false); err != nil {
			return err
		}
		c.copyCrontabs(ctx, spec, recipient)
		c.transfer(recipient, func(m *standby.Mirror) { _, err = m.Run(ctx, spec) })
		c.checkStandby(ctx, spec, recipient, true, &result)
		if err == nil { // Catch up before the report, or a slow run would end as an old mirror.
			c.transfer(recipient, func(m *standby.Mirror) { _, _ = m.Follow(ctx, spec) })
		}
		if hint := fault.HintOf(err); hint != "" { // the log and the status have no field for a hint
			err = fmt.Errorf("%w; %s", err, strings.ReplaceAll(hint, "\n", "; "))
		}
		return err
	})
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		result.Error = strings.ReplaceAll(fault.Message(err), "\n", "; ")
	}
	describeMirror(&result, spec)
	c.report(&result)
}

// describeMirror adds the saved state of the mirror to status, and returns it.
func describeMirror(status *cluster.MirrorStatus, spec *standby.Spec) standby.State {
	state, err := standby.ReadState(spec.Directory)
	if err == nil && !state.LastFullCopy.IsZero() {
		status.LastFullCopy = state.AsOf().UnixMilli()
	}
	status.Interval, status.Continuous, status.Missed = state.Interval(spec.Interval).Milliseconds(), state.Continuous(), ""
	for _, share := range spec.Shares {
		status.Missed = cmp.Or(status.Missed, state.Shares[share].Missed)
	}
	return state
}

// modified returns when a file was last written, the zero time if it is missing.
func modified(file string) time.Time {
	info, err := os.Stat(file)
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// firstCopy is a connection of the mirror that reports to the manager how much it has received.
type firstCopy struct {
	io.ReadWriteCloser
	copier   *Copier
	status   cluster.MirrorStatus
	reported func() time.Duration
}

// withProgress makes a connection report its progress, if the mirror has never been complete.
func (c *Copier) withProgress(conn io.ReadWriteCloser, err error) (io.ReadWriteCloser, error) {
	status := c.mirrored.Load()
	if err != nil || conn == nil || status == nil || status.LastFullCopy != 0 {
		return conn, err
	}
	return &firstCopy{conn, c, *status, wait.Stopwatch()}, nil
}

func (f *firstCopy) Read(p []byte) (int, error) {
	n, err := f.ReadWriteCloser.Read(p)
	f.status.Received += int64(n)
	if n > 0 && f.reported() >= firstCopyReport {
		status := f.status
		f.copier.report(&status)
		f.reported = wait.Stopwatch()
	}
	return n, err
}

// CopyNewMail keeps a second copy of new mail while this node is the standby and has a mirror of the mailboxes.
func (c *Copier) CopyNewMail(ctx context.Context) error {
	mirror := func() string {
		if spec := standby.Of(c.Keeper.Desired()); spec != nil && slices.Contains(spec.Shares, mailserver.Mailboxes) {
			return filepath.Join("/", c.Server.Root, spec.Directory)
		}
		return ""
	}
	tries := wait.Backoff{First: time.Second, Max: 30 * time.Second}
	for wait.Sleep(ctx, wait.Beat(mirrorCheck)) == nil && standby.Of(c.Keeper.Desired()) != nil {
		dir := mirror()
		if dir == "" {
			continue
		}
		state, err := standby.ReadState(dir)
		recipient, noKey := standby.Key(c.Server.StandbyKey).Recipient()
		if err != nil || noKey != nil || state.LastFullCopy.IsZero() {
			continue
		}
		err = panics.Try(c.Log, "the copy of new mail", func() error {
			conn, err := c.Client.Feed(ctx, recipient)
			if err != nil {
				return err
			}
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { conn.Close() })()
			return mailcopy.SpoolOf(dir).Receive(conn, state.AsOf().Add(-stranded.Margin), func() {
				tries.Reset()
				if c.feedError.Store(nil); mirror() != dir {
					conn.Close()
				}
			})
		})
		if text := fault.Message(err); cluster.ReasonOf(err) != cluster.RefusedMalformed && mirror() == dir { // else the manager's version has no such copy
			c.feedError.Store(&text)
		}
		_ = wait.Sleep(ctx, tries.Failed(0))
	}
	return nil
}
