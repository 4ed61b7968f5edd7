package queued

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/standby/stranded"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/database"
	"iwx/lib/desired"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/takeover"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// mirror answers a request of the standby, whose node id is id; it implements cluster.Manager's Mirror, which
// has verified the proof. It saves the standby's public key, and returns a connection for a switch, the
// databases, or a share. If the request only sends the key, it returns nil, or a refusal during and after a
// switch: the standby sends it before it copies, to learn whether this manager serves.
func (m *managerDaemon) mirror(ctx context.Context, id string, req *cluster.MirrorRequest) (*os.File, error) {
	if req.Share == stranded.Share {
		return m.serveMerge(ctx, id)
	}
	saved, err := m.Store.Standby(ctx)
	if err != nil {
		return nil, err
	}
	if saved.Node != id {
		return nil, cluster.Refuse(cluster.RefusedMalformed, "", "this node is not the standby")
	}
	if saved.Recipient != req.Recipient {
		if _, err := statebackup.Seal(req.Recipient, nil); err != nil || strings.ContainsRune(req.Recipient, ' ') {
			return nil, cluster.Refuse(cluster.RefusedMalformed, "", "%.80q is not a standby key", req.Recipient)
		}
		if err := m.Store.SetStandbyKey(ctx, id, req.Recipient); err != nil {
			return nil, err
		}
		m.log.Info("received the standby's key; backups and recorded changes are now encrypted to it too", "recipient", req.Recipient)
		m.backupDue.Set()
	}
	if req.Switch {
		return m.yield(ctx, id)
	}
	if req.Feed {
		return m.serveMail()
	}
	if req.Share == takeover.UsesShare {
		return m.serveUses(ctx)
	}
	if req.Share == takeover.ReadyShare {
		return nil, m.checkSwitch(ctx)
	}
	if req.Share == takeover.RehearsalShare {
		return m.rehearse()
	}
	if req.Share == desired.CephKeyShare {
		sealed, err := desired.SealCephKey(m.config.Load().Storage, req.Recipient)
		if err != nil {
			return nil, err
		}
		return m.converse("the Ceph key", func(conn *os.File) error { _, err := conn.Write(sealed); return err })
	}
	if req.Share == "" {
		if m.switching.Load() || m.ended.Load() != nil {
			return nil, errSwitching()
		}
		return nil, nil
	}
	if query, ok := standby.ParseQuery(req.Share); ok {
		return m.serveChanges(query)
	}
	if req.Share == database.Share {
		return m.servePrimary(ctx)
	}
	if source := m.read.Load(); source == nil || !slices.Contains(source.Mirrored(), req.Share) {
		return nil, cluster.Refuse(cluster.RefusedMalformed, "", "the manager has no files at %.120q for the standby", req.Share)
	}

	// Refuse while the manager lacks files of sites: rsync would delete the mirror's copy of them.
	lost, err := snapshot.LostSites(ctx, m.Server)
	if err != nil {
		return nil, err
	}
	if len(lost) > 0 && req.Share != mailserver.Mailboxes {
		return nil, cluster.Refuse(cluster.RefusedFailed, "restore them on the manager: iwx-backup restore --all; or copy them back from "+standby.Files(m.config.Load().Standby.Directory, req.Share)+" on the standby",
			"the manager is missing the files of %s, which the mirror may still have: %s", human.Count(len(lost), "site", "sites"), lost[0].Domain)
	}
	priority := standby.Background
	if m.switching.Load() {
		priority = standby.Urgent
	}
	file, err := standby.Serve(m.ctx, m.Run, filepath.Join("/", m.Root, req.Share), req.Full, priority, m.log) // it outlives the request
	if err != nil {
		return nil, cluster.Refuse(cluster.RefusedFailed, fault.HintOf(err), "%s", fault.Message(err))
	}
	if stop := m.beforeMailCopy.Load(); stop != nil && req.Share == mailserver.Mailboxes {
		return m.afterMailStops(*stop, file)
	}
	return file, nil
}

// mirrorCheck is how often a node checks whether it is the standby, and a standby asks for changes.
const mirrorCheck = 2 * time.Second

// lagReports is how often the standby tells the manager how far the mirror has come between two runs.
const lagReports = 10 * time.Second

// mirror copies the manager's shares while this node is the standby.
func (n *nodeDaemon) mirror(ctx context.Context) error {
	var last time.Time // the end of the last run
	var key string     // the public one at that time
	for {
		spec, recipient := n.awaitMirror(ctx, last, key)
		if spec == nil {
			return nil
		}
		// A rejoin takes seconds, and the first copy should follow at once.
		if wait.FileAge(modified(standby.RejoinFile(spec.Directory))) < spec.Interval+time.Minute {
			continue
		}
		n.copyShares(ctx, spec, recipient)
		last, key = n.ctx.Now(), recipient
	}
}

// awaitMirror waits until this node is the standby, and the interval has passed since lastEnd, the end of the
// last run, or a scan is needed. Meanwhile, it copies the changes. It returns the spec of the mirror and the standby's
// public key, or nil when ctx ends.
func (n *nodeDaemon) awaitMirror(ctx context.Context, lastEnd time.Time, lastKey string) (spec *standby.Spec, recipient string) {
	var rest time.Duration // after a failure, which the next run reports
	for wait.Sleep(ctx, mirrorCheck) == nil {
		if spec = standby.Of(n.keeper.Desired()); spec == nil {
			n.mirrored.Store(nil)
			continue
		}
		recipient, err := standby.Key(n.StandbyKey).Recipient()
		pause := spec.Interval
		if status := n.mirrored.Load(); status == nil || status.LastFullCopy == 0 {
			pause = min(pause, firstCopyRetry)
		}
		if spec.Directory = filepath.Join("/", n.Root, spec.Directory); err != nil {
			continue
		}
		if recipient != lastKey { // It has been chosen again, so the last run's results no longer hold.
			n.mirrored.Store(nil)
			n.replayer.WakeReporter()
			return spec, recipient
		}
		if n.ctx.Now().Sub(lastEnd) >= pause {
			return spec, recipient
		}
		n.recheckStandby(ctx, spec, recipient)
		if rest -= mirrorCheck; rest > 0 {
			continue
		}
		took := wait.Stopwatch()
		scan, err := n.copyChanges(ctx, spec, recipient)
		if err != nil {
			rest = min(10*took(), time.Minute)
		} else if scan && (n.mirrored.Load().Error == "" || n.ctx.Now().Sub(lastEnd) >= time.Minute) {
			return spec, recipient
		}
	}
	return nil, ""
}

func (n *nodeDaemon) copier(recipient string) *standby.Mirror {
	open := func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
		return n.withProgress(n.client.Mirror(ctx, recipient, share, full))
	}
	express := func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
		return n.client.Express(ctx, recipient, share, full)
	}
	return &standby.Mirror{Priority: standby.Background, Now: n.ctx.Now, Log: n.log, Open: open, OpenExpress: express, Follows: true}
}

// copyChanges calls standby.Mirror.Follow, and updates the node's status.
func (n *nodeDaemon) copyChanges(ctx context.Context, spec *standby.Spec, recipient string) (scan bool, err error) {
	last := n.mirrored.Load()
	if last == nil || last.LastFullCopy == 0 {
		return false, nil
	}
	lock, err := standby.Lock(spec.Directory)
	if err != nil {
		return false, err
	}
	defer lock.Close()
	scan, err = n.copier(recipient).Follow(ctx, spec)
	status := *last
	describeMirror(&status, spec)
	n.mirrored.Store(&status)
	if step := lagReports.Milliseconds(); status.LastFullCopy/step != last.LastFullCopy/step {
		n.replayer.WakeReporter()
	}
	return scan, err
}

// copyShares makes one run of the mirror: it sends the standby's public key (recipient) to the manager,
// copies the shares, and checks the replica of the databases. It puts the result into the node's status.
func (n *nodeDaemon) copyShares(ctx context.Context, spec *standby.Spec, recipient string) {
	status := cluster.MirrorStatus{Since: n.ctx.Now().UnixMilli()}
	if last := n.mirrored.Load(); last != nil {
		status.Since, status.Replica, status.Lacks = last.Since, last.Replica, last.Lacks
	}
	state := describeMirror(&status, spec)
	status.Interval = (state.Took + spec.Interval).Milliseconds() // This run may scan.
	n.mirrored.Store(&status)                                     // the first run may take hours
	result := status
	err := n.tryLogged(ctx, "cannot copy the manager's files", func(ctx context.Context) error {
		lock, err := standby.Lock(spec.Directory)
		if errors.Is(err, flock.ErrTaken) {
			return nil // a promotion copies
		}
		if err != nil {
			return err
		}
		defer lock.Close()
		if !setup.IsMissing(standby.RejoinFile(spec.Directory)) {
			return errors.New("this server's own files have not been merged yet; run there: iwx-standby rejoin")
		}
		if _, err := n.client.Mirror(ctx, recipient, "", false); err != nil {
			return err
		}
		_, err = n.copier(recipient).Run(ctx, spec)
		n.checkStandby(ctx, spec, recipient, true, &result)
		if err == nil { // Catch up before the report, or a slow run would end as an old mirror.
			_, _ = n.copier(recipient).Follow(ctx, spec)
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
	n.mirrored.Store(&result)
	n.replayer.WakeReporter()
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
