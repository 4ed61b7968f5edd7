package takeover

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/database/replication"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// longCopy is how long the copy of changed files may take. Visitors wait for it, and the manager limits the
// time of a switch.
const longCopy = 3 * time.Minute

// awaitMirrorLock waits until standby.Lock succeeds.
func awaitMirrorLock(ctx context.Context, directory string) (lock io.Closer, err error) {
	err = flock.Retry(ctx, 100*time.Millisecond, func() (err error) {
		lock, err = standby.Lock(directory)
		return err
	})
	return lock, err
}

// holdMirror waits until the daemon's run of the mirror has ended, and locks the mirror. The daemon keeps running, or
// the manager would report this server as unreachable.
//
// It then waits until the manager is in no earlier switchover, which it shows by accepting the standby's key. That
// needs the lock too: the manager takes one signed request of a node at a time.
func (p *promotion) holdMirror() (err error) {
	p.client, err = p.ManagerClient(p.Ctx, nil, p.Now)
	if err != nil {
		return err
	}
	p.held = append(p.held, p.client.Close)
	p.recipient, err = statebackup.Recipient(p.key)
	if err != nil {
		return err
	}
	done := p.AnnounceIfSlow("wait for the current run of the mirror")
	brief, cancel := context.WithTimeout(p.Ctx, briefLag)
	defer cancel()
	lock, err := awaitMirrorLock(brief, p.known.Spec.Directory)
	if err != nil && brief.Err() != nil && p.Ctx.Err() == nil {
		p.offerFailover()
		lock, err = awaitMirrorLock(p.Ctx, p.known.Spec.Directory)
	}
	done()
	if err != nil {
		return err
	}
	p.held = append(p.held, func() { lock.Close() })
	p.known.Answers, err = p.tryManager(func() error {
		_, err := p.client.Mirror(p.Ctx, p.recipient, "", false)
		return err
	})
	p.known.Missed = !p.known.Answers
	return err
}

// offerFailover names the quicker way if a switchover is waiting for files while the manager's MariaDB is broken. It
// does so only if the replica has everything, which cannot be checked once the manager is off.
func (p *promotion) offerFailover() {
	if !p.known.switches() || !p.known.Mirror.Databases {
		return
	}
	open := func(share string) (io.ReadWriteCloser, error) {
		return p.client.Express(p.Ctx, p.recipient, share, false)
	}
	primary, _ := replication.AskPrimary(open)
	if primary == nil && wait.Sleep(p.Ctx, time.Second) == nil { // The daemon may have used the same challenge.
		primary, _ = replication.AskPrimary(open)
	}
	if primary == nil || primary.Broken == nil || replication.ReplicaOf(p.Server).HasAll(p.Ctx, *primary.Broken, 0) != nil {
		return
	}
	p.Notef("the manager's MariaDB is down and the replica has all its commits, but files are still being copied")
	p.Hint("to go without those files until the manager rejoins, press Ctrl-C, power the manager off, and run: " +
		"iwx-standby promote --fenced")
}

// lockMirror locks the mirror, and fails if the manager would not hand over.
func (p *promotion) lockMirror() error {
	if err := p.holdMirror(); err != nil {
		return err
	}
	if p.known.Missed {
		return nil
	}
	return p.askReady()
}

// copy makes one run of the mirror, with high priority. what names the step in the progress message.
func (p *promotion) copy(what string, mirror standby.Mirror) (err error) {
	defer p.AnnounceIfSlow(what)()
	mirror.Now, mirror.Priority, mirror.Follows, mirror.Log = p.Now, standby.Urgent, true, slog.New(slog.DiscardHandler)
	mirror.Open = func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
		return p.client.Mirror(ctx, p.recipient, share, full)
	}
	p.known.Mirror, err = mirror.Run(p.Ctx, &p.known.Spec)
	if err != nil {
		hint := cmp.Or(fault.HintOf(err), "check the free space: df "+p.known.Spec.Directory)
		return fault.Hint(err, "%s\nthe manager keeps serving; to try again: iwx-standby promote", hint)
	}
	return nil
}

// copyMost copies the files while the manager still serves them. The first run scans, which also repairs a damaged mirror.
// If that takes a while, a second one shows how long visitors would wait: without Force, at most longCopy.
// A manager that is shutting down cannot wait for a scan, so the mirror then scans only if it has lost track of the changes.
func (p *promotion) copyMost() error {
	var took time.Duration
	for i, limit := range []time.Duration{10 * time.Second, longCopy} {
		began := p.Now()
		if err := p.copy("copy the shared files", standby.Mirror{Scan: i == 0 && p.known.Until.IsZero()}); err != nil {
			return err
		}
		took = p.Now().Sub(began)
		if took <= limit {
			return nil
		}
	}
	if p.known.Force {
		p.Warnf("visitors will wait for about %s while the last files are copied", human.Duration(took.Round(time.Second)))
		return nil
	}
	err := fault.New(fault.Failed, "the downtime would be too long: copying only the changes took %s, more than %s; the manager keeps serving",
		human.Duration(took.Round(time.Second)), human.Duration(longCopy))
	return fault.Hint(err, "try again at a quieter time: iwx-standby promote\nor accept that downtime: iwx-standby promote --force")
}

// stopManager asks the manager to stop serving, and unpacks its last backup.
func (p *promotion) stopManager() error {
	stopForwarding, err := p.forwardRequests()
	if err != nil {
		return err
	}
	defer stopForwarding()
	at, err := p.Shelf().AwaitFreeName(p.Ctx, p.Now())
	if err != nil {
		return err
	}
	name := p.Shelf().Path(p.Shelf().Name(at)) // if this run is killed later, the next one begins with it
	conn, err := p.client.Switch(p.Ctx, p.recipient)
	if err != nil {
		return err
	}
	p.Notef("the manager is handing over; client connections are on hold")
	p.handover, err = p.receiveBackup("wait until the manager has stopped", conn, name)
	if err != nil {
		conn.Close()
		return fault.Hint(err, "%s", cmp.Or(fault.HintOf(err), "check the free space: df "+p.Backups+"\nthen: iwx-standby promote"))
	}
	return p.useBackup(name)
}

// receiveBackup waits on conn for the manager's backup, and saves it as the file name. what names the step in the
// progress message. It returns the handover with which a switch goes on.
func (p *promotion) receiveBackup(what string, conn io.ReadWriteCloser, name string) (handover *standby.Handover, err error) {
	defer p.AnnounceIfSlow(what)()
	defer context.AfterFunc(p.Ctx, func() { conn.Close() })()
	if err := atomicfile.MkdirAll(p.Backups, 0o700); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(name+".part", os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	handover, err = standby.Ask(conn, file)
	if err != nil {
		return nil, cmp.Or(p.Ctx.Err(), err)
	}
	if err := file.Sync(); err != nil {
		return nil, err
	}
	return handover, os.Rename(file.Name(), name)
}

// copyRest copies the last files and database writes of the stopped manager, and unmounts its shares.
func (p *promotion) copyRest() (err error) {
	if p.backup.config.Storage.Server == "" { // at the same time, since clients wait
		unmounted := p.inBackground(func(ctx context.Context) error {
			if err := p.pauseViews(ctx, ownShares(&p.backup.config)); err != nil {
				return err
			}
			return p.unmountShares(ctx)
		})
		defer func() { err = cmp.Or(err, <-unmounted) }()
	}
	if p.replica {
		if _, err := p.awaitReplica(true); err != nil {
			return fault.Hint(err, "%s\nthe manager keeps serving; to try again: iwx-standby promote", fault.HintOf(err))
		}
	}
	if err := p.copyCaches(); err != nil {
		return err
	}
	var mirror standby.Mirror
	if !p.known.Force {
		mirror.ScanLimit = longCopy
	}
	return p.copy("copy the last files", mirror) // last, since it makes the manager stop mail
}

// release tells the old manager to end its role for good. It records that in the state of the mirror,
// so that the next run, if this one is killed, need not ask whether the manager is off.
func (p *promotion) release() error {
	if err := p.Ctx.Err(); err != nil { // the last moment at which an interruption can be undone
		return err
	}
	if err := p.handover.Take(); err != nil {
		return fault.Hint(fmt.Errorf("the manager at %s did not confirm the handover: %w", p.Identity.Manager, err),
			"iwx-standby promote\nif that asks whether the manager is off, check on the manager: iwx-cluster-setup status")
	}
	p.known.Mirror.Ended = p.Now()
	_ = p.known.Mirror.Write(p.known.Spec.Directory) // without it, the next run asks whether the manager is off
	return nil
}

// closeHandover ends the switchover's connection, if there is one. Before release, the old manager then serves again;
// after it, the old manager gives up its addresses. Repeating it is safe.
func (p *promotion) closeHandover() {
	if p.handover != nil {
		p.handover.Close()
	}
}
