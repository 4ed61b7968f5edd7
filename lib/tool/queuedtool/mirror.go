package queuedtool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/backup"
	"iwx/lib/cluster/standby"
	"iwx/lib/local/database"
	"iwx/lib/local/history"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/wait"
)

// mirror implements cluster.Manager's Mirror. The proof of the request was verified.
func (m *managerDaemon) mirror(ctx context.Context, id string, req *cluster.MirrorRequest) (*os.File, error) {
	is, err := m.Store.Standby(ctx)
	if err != nil {
		return nil, err
	}
	if is.Node != id {
		return nil, cluster.Refuse(cluster.RefusedMalformed, "", "this node is not the standby")
	}
	if is.Recipient != req.Recipient {
		if _, err := backup.Seal(req.Recipient, nil); err != nil || strings.ContainsRune(req.Recipient, ' ') {
			return nil, cluster.Refuse(cluster.RefusedMalformed, "", "%.80q is not the key of a standby", req.Recipient)
		}
		if err := m.Store.SetStandbyKey(ctx, id, req.Recipient); err != nil {
			return nil, err
		}
		m.log.Info("the standby has a key; backups and recorded changes are encrypted to it from now on", "recipient", req.Recipient)
	}
	if req.Switch {
		return m.yield(ctx, id)
	}
	if req.Share == "" {
		return nil, nil
	}
	if req.Share == database.Share {
		return m.servePrimary(ctx)
	}
	if source := m.read.Load(); source == nil || !slices.Contains(source.Mirrored(), req.Share) {
		return nil, cluster.Refuse(cluster.RefusedMalformed, "", "the manager has no files at %.120q for the standby", req.Share)
	}
	lost, err := history.LostSites(ctx, m.Server)
	if err != nil {
		return nil, err
	}
	if len(lost) > 0 && req.Share != mailserver.Mailboxes {
		return nil, cluster.Refuse(cluster.RefusedFailed, "on the manager: iwx-site recover --all; or copy them back from "+standby.Files(m.config.Load().Standby.Directory, req.Share)+" on the standby",
			"the manager lacks the files of %s, which the mirror may have: %s", cli.Count(len(lost), "site", "sites"), lost[0].Domain)
	}
	priority := standby.Background
	if m.switching.Load() {
		priority = standby.Urgent
	}
	file, err := standby.Serve(m.ctx, m.Run, filepath.Join("/", m.Root, req.Share), req.Full, priority, m.log) // it outlives the request
	if err != nil {
		return nil, cluster.Refuse(cluster.RefusedFailed, fault.HintOf(err), "%s", fault.Plain(err))
	}
	return file, nil
}

// mirrorCheck is how often a node checks whether it is the standby.
const mirrorCheck = 2 * time.Second

// mirror copies the manager's shares while this node is the standby.
func (n *nodeDaemon) mirror(ctx context.Context) error {
	var last time.Time // the end of the last run
	for {
		spec, recipient := n.awaitMirror(ctx, last)
		if spec == nil {
			return nil
		}
		n.copyShares(ctx, spec, recipient)
		last = n.ctx.Now()
	}
}

// awaitMirror waits until this node is the standby, and the next run is due. It returns nil when ctx ends.
func (n *nodeDaemon) awaitMirror(ctx context.Context, last time.Time) (spec *standby.Spec, recipient string) {
	for wait.Sleep(ctx, mirrorCheck) == nil {
		if spec = standby.Of(n.keeper.Desired()); spec == nil {
			n.mirrored.Store(nil)
			continue
		}
		recipient, err := standby.Key(n.StandbyKey).Recipient()
		if err == nil && n.ctx.Now().Sub(last) >= spec.Interval {
			spec.Directory = filepath.Join("/", n.Root, spec.Directory)
			return spec, recipient
		}
	}
	return nil, ""
}

// copyShares sends the key, copies everything, and reports the result.
func (n *nodeDaemon) copyShares(ctx context.Context, spec *standby.Spec, recipient string) {
	status := cluster.MirrorStatus{Since: n.ctx.Now().UnixMilli()}
	if last := n.mirrored.Load(); last != nil {
		status.Since, status.Replica = last.Since, last.Replica
	}
	describeMirror(&status, spec)
	n.mirrored.Store(&status) // the first run may take hours
	copier := &standby.Mirror{Priority: standby.Background, Now: n.ctx.Now, Log: n.log, Open: func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
		return n.client.Mirror(ctx, recipient, share, full)
	}}
	done := status
	err := n.tryLogged(ctx, "cannot copy the manager's files", func(ctx context.Context) error {
		copies, err := standby.Lock(spec.Directory)
		if errors.Is(err, flock.ErrTaken) {
			return nil // a promotion copies
		}
		if err != nil {
			return err
		}
		defer copies.Close()
		if _, err := n.client.Mirror(ctx, recipient, "", false); err != nil {
			return err
		}
		_, err = copier.Run(ctx, spec)
		_ = n.tryLogged(ctx, "cannot check the replica of the databases", func(ctx context.Context) error { return n.keepReplica(ctx, spec, recipient, &done) })
		if hint := fault.HintOf(err); hint != "" { // neither the log nor the status has another place for it
			err = fmt.Errorf("%w; %s", err, strings.ReplaceAll(hint, "\n", "; "))
		}
		return err
	})
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		done.Error = strings.ReplaceAll(fault.Plain(err), "\n", "; ")
	}
	describeMirror(&done, spec)
	n.mirrored.Store(&done)
	n.replayer.Touch()
}

// describeMirror adds what the mirror has, which an earlier daemon may have copied.
func describeMirror(status *cluster.MirrorStatus, spec *standby.Spec) {
	state, err := standby.ReadState(spec.Directory)
	if err == nil && !state.Whole.IsZero() {
		status.Whole = state.Whole.UnixMilli()
	}
	status.Interval = state.Interval(spec.Interval).Milliseconds()
}
