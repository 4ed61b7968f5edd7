package takeover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/standby"
	"iwx/lib/lb/vip"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// lostAfter is how long promote waits for an answer of the manager.
const lostAfter = 5 * time.Second

// longCopy is how long the copy of changed files may take. Visitors wait for it, and the manager limits the
// time of a switch.
const longCopy = 3 * time.Minute

// settleLimit is how long promote waits for the switch of a run that was killed. The manager ends a switch
// after ten minutes, and then needs a moment to serve again.
const settleLimit = 12 * time.Minute

// errGone means that the manager has stopped answering before the switch began.
var errGone = errors.New("the manager does not answer any more")

// managerAnswers reports whether the manager answers. It fails if the manager refuses this server.
func (here *server) managerAnswers(s *succession) (bool, error) {
	client, err := here.ManagerClient(here.Ctx, nil, here.Now)
	if err != nil {
		return false, nil // a killed run has replaced the key and not the certificate, after the manager had ended
	}
	defer client.Close()
	return here.tryManager(s, func() error {
		ctx, cancel := context.WithTimeout(here.Ctx, lostAfter)
		defer cancel()
		_, err := client.Hello(ctx)
		return err
	})
}

// tryManager sends a request, and reports whether the manager answers it. It fails if the manager refuses.
//
// The manager may still be in the switch of a run that was killed. Then it refuses until it serves again, or its
// daemon has ended, and tryManager repeats the request for up to settleLimit. If that run has ended the
// manager's role, any refusal counts, since the run may have replaced this server's certificate.
func (here *server) tryManager(s *succession, request func() error) (answers bool, err error) {
	mayPass := func(err error) bool {
		reason := cluster.ReasonOf(err)
		return reason == cluster.RefusedFailed || reason != "" && !s.mirror.Ended.IsZero()
	}
	if err = request(); mayPass(err) {
		here.Notef("waiting for up to %s: %v", cli.Duration(settleLimit), err)
		ctx, cancel := context.WithTimeout(here.Ctx, settleLimit)
		defer cancel()
		_ = wait.Until(ctx, wait.Every(250*time.Millisecond), func() (bool, error) {
			err = request()
			return !mayPass(err), nil
		})
	}
	if here.Ctx.Err() != nil {
		return false, here.Ctx.Err()
	}
	if cluster.ReasonOf(err) != "" {
		return false, fault.Hint(fmt.Errorf("the manager at %s answers, and refuses this server: %w", here.Identity.Manager, err), "%s", fault.HintOf(err))
	}
	return err == nil, nil
}

// handover is the standby's side of a planned switch. If anything fails before the manager has ended its
// role, the manager serves again.
type handover struct {
	*server
	succession *succession
	client     *api.Client
	recipient  string // the public half of this server's key
	replica    bool   // the databases come along
}

// switchOver takes over from a manager that answers. It copies most files while the manager still serves, has
// the manager stop, copies the remaining files and database writes, and becomes the manager. It fails with
// errGone if the manager stops answering first, as one does that has handed over to a run that was killed.
func (v *PromoteOptions) switchOver(here *server, s *succession) error {
	if err := v.checkSwitch(here, s); err != nil {
		return err
	}
	if v.DryRun {
		return here.Printf("would copy the latest files, have the manager at %s hand over, and become the manager; visitors would wait meanwhile\n%s\n", here.Identity.Manager, s.describeFiles(here.Now())+s.describeDatabases())
	}
	client, err := here.ManagerClient(here.Ctx, nil, here.Now)
	if err != nil {
		return err
	}
	defer client.Close()
	recipient, err := standby.Key(here.StandbyKey).Recipient()
	if err != nil {
		return err
	}
	h := &handover{server: here, succession: s, client: client, recipient: recipient}
	mirrorLock, err := h.lockMirror()
	if err != nil {
		return err
	}
	defer mirrorLock.Close()
	if err := h.awaitServing(); err != nil {
		return err
	}
	if err := h.copyMost(); err != nil {
		return err
	}
	if err := h.checkReplica(v.Force); err != nil {
		return err
	}
	return here.withoutDaemon(func() error {
		if err := h.stopManager(); err != nil {
			return err
		}
		if err := h.copy("copy the last files"); err != nil {
			return err
		}
		if err := h.awaitLastWrites(); err != nil {
			return err
		}
		if s.config.Storage.Server == "" {
			if err := here.unmountShares(); err != nil {
				return err
			}
		}
		return here.becomeManager(s)
	})
}

// checkSwitch fails if a planned switch must not begin: --fenced contradicts the manager's answer, the mirror
// was never complete, or this server lacks disk space or the quorum IP's network.
func (v *PromoteOptions) checkSwitch(here *server, s *succession) error {
	if v.Fenced {
		return fault.Hint(fault.New(fault.Failed, "the manager at %s answers, so it is not off; two managers would each change the cluster in their own way", here.Identity.Manager),
			"to have it hand over: iwx-cluster-setup promote\nif it does not work any more, first, there: poweroff")
	}
	if len(s.spec.Shares) > 0 && s.mirror.LastFullCopy.IsZero() && !v.Force {
		return fault.Hint(fault.New(fault.Failed, "this server has not copied all files of the sites once, which can take hours"),
			"see whether it has, on the manager: iwx-node show %s\nto copy them now, and to go on then: iwx-cluster-setup promote --force", here.Identity.Name)
	}
	config, err := conf.Load(here.Ctx, here.Paths.Config)
	if err != nil {
		return err
	}
	if err := here.checkHost(s, config); err != nil {
		return err
	}
	return here.checkNetwork()
}

// lockMirror waits until the daemon has ended its run of the mirror, and locks the mirror. The daemon keeps
// running, or the manager would report this server as unreachable.
func (h *handover) lockMirror() (lock io.Closer, err error) {
	defer h.AnnounceIfSlow("wait until the daemon has copied the files of the sites")()
	err = wait.Until(h.Ctx, wait.Every(time.Second), func() (bool, error) {
		lock, err = standby.Lock(h.succession.spec.Directory)
		if errors.Is(err, flock.ErrTaken) {
			return false, nil
		}
		return true, err
	})
	return lock, err
}

// awaitServing waits until the manager is in no switch, which it says by accepting the standby's key. It fails
// with errGone if the manager does not answer. The caller holds the lock of the mirror: the manager takes one
// signed request of a node at a time.
func (h *handover) awaitServing() error {
	answers, err := h.tryManager(h.succession, func() error {
		_, err := h.client.Mirror(h.Ctx, h.recipient, "", false)
		return err
	})
	if err == nil && !answers {
		return fault.Hint(errGone, "run it again: iwx-cluster-setup promote")
	}
	return err
}

// copy makes one run of the mirror, with high priority. what names the step in the progress message.
func (h *handover) copy(what string) (err error) {
	defer h.AnnounceIfSlow(what)()
	mirror := &standby.Mirror{Now: h.Now, Priority: standby.Urgent, Log: slog.New(slog.DiscardHandler), Open: func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
		return h.client.Mirror(ctx, h.recipient, share, full)
	}}
	if h.succession.mirror, err = mirror.Run(h.Ctx, h.succession.spec); err != nil {
		err = fault.Hint(err, "%s\nthe manager goes on; then: iwx-cluster-setup promote", cmp.Or(fault.HintOf(err), "see whether there is room: df "+h.succession.spec.Directory))
	}
	return err
}

// copyMost copies the files while the manager still serves them. It fails unless one of two runs ends within
// longCopy: the first may have much to copy, and the second shows how long visitors would wait.
func (h *handover) copyMost() error {
	var took time.Duration
	for range 2 {
		began := h.Now()
		if err := h.copy("copy the files of the sites"); err != nil {
			return err
		}
		if took = h.Now().Sub(began); took <= longCopy {
			return nil
		}
	}
	return fault.Hint(fault.New(fault.Failed, "visitors would wait too long: to copy only what has changed took %s, more than %s; the manager goes on", cli.Duration(took.Round(time.Second)), cli.Duration(longCopy)),
		"when fewer files change and the servers have less to do: iwx-cluster-setup promote")
}

// stopManager asks the manager to stop serving, and unpacks its last backup into h.succession.
func (h *handover) stopManager() error {
	at, err := h.Shelf().AwaitFreeName(h.Ctx, h.Now())
	if err != nil {
		return err
	}
	h.Notef("the manager hands over; visitors wait")
	name := h.Shelf().Path(h.Shelf().Name(at)) // if this run is killed later, the next one begins with it
	conn, err := h.client.Switch(h.Ctx, h.recipient)
	if err != nil {
		return err
	}
	if h.succession.handover, err = h.receiveLastBackup(conn, name); err != nil {
		conn.Close()
		return fault.Hint(err, "%s", cmp.Or(fault.HintOf(err), "see whether there is room: df "+h.Backups+"\nthen: iwx-cluster-setup promote"))
	}
	if err := h.MakeWorkDir(); err != nil {
		return err
	}
	h.succession.unpacked, err = h.unpack(name, h.succession.key)
	return err
}

// checkNetwork fails if the quorum IP is in no network of this server.
func (here *server) checkNetwork() error {
	if here.Sandboxed() {
		return nil
	}
	addresses, err := host.Addresses()
	if err == nil {
		_, err = vip.Network(addresses, here.Identity.Manager.Addr())
	}
	return err
}

// receiveLastBackup waits on conn until the manager has stopped, and saves its last backup as the file name.
// It returns the handover with which the switch goes on.
func (here *server) receiveLastBackup(conn io.ReadWriteCloser, name string) (handover *standby.Handover, err error) {
	defer here.AnnounceIfSlow("wait until the manager has stopped")()
	if err := atomicfile.MkdirAll(here.Backups, 0o700); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(name+".part", os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	if handover, err = standby.Ask(conn, file); err != nil {
		return nil, err
	}
	if err := file.Sync(); err != nil {
		return nil, err
	}
	return handover, os.Rename(file.Name(), name)
}

// endManagerRole tells the old manager to end its role for good. It records that in the state of the mirror,
// so that the next run, if this one is killed, need not ask whether the manager is off.
func (here *server) endManagerRole(s *succession) error {
	if err := s.handover.Take(); err != nil {
		return fault.Hint(fmt.Errorf("the manager at %s has not said whether it ended: %w", here.Identity.Manager, err),
			"iwx-cluster-setup promote\nif that asks whether the manager is off, see there: iwx-cluster-setup status")
	}
	s.mirror.Ended = here.Now()
	_ = s.mirror.Write(s.spec.Directory) // without it, the next run asks whether the manager is off
	return nil
}
