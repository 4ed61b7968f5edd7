package setuptool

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

// longCopy is how long the copy of changed files may take. Visitors wait for it, and the manager does not wait for ever.
const longCopy = 3 * time.Minute

// managerAnswers reports whether the manager answers. It fails if the manager refuses this server.
func (h *thisServer) managerAnswers() (bool, error) {
	ctx, cancel := context.WithTimeout(h.c, lostAfter)
	defer cancel()
	client, err := h.ManagerClient(ctx, nil, h.c.Now)
	if err != nil {
		return false, nil // a run that was killed has replaced a key, and not its certificate: the manager had ended by then
	}
	defer client.Close()
	_, err = client.Hello(ctx)
	if cluster.ReasonOf(err) != "" {
		return false, fault.Hint(fmt.Errorf("the manager at %s answers, and refuses this server: %w", h.Identity.Manager, err), "%s", fault.HintOf(err))
	}
	return err == nil, nil
}

// handover is the standby's side of a planned switch. Until the manager has ended its role, it goes on if anything fails here.
type handover struct {
	*thisServer
	s         *succession
	client    *api.Client
	recipient string // the public half of this server's key
	replica   bool   // the databases come along
}

// switchOver takes over from a manager that answers.
func (v *promoteVerb) switchOver(h *thisServer, s *succession) error {
	if err := v.maySwitch(h, s); err != nil {
		return err
	}
	if v.DryRun {
		return h.c.Printf("would copy the latest files, have the manager at %s hand over, and become the manager; visitors would wait meanwhile\n%s\n", h.Identity.Manager, s.files(h.c.Now())+s.databases())
	}
	client, err := h.ManagerClient(h.c, nil, h.c.Now)
	if err != nil {
		return err
	}
	defer client.Close()
	recipient, err := standby.Key(h.StandbyKey).Recipient()
	if err != nil {
		return err
	}
	o := &handover{thisServer: h, s: s, client: client, recipient: recipient}
	copies, err := o.lockMirror()
	if err != nil {
		return err
	}
	defer copies.Close()
	if err := o.copyMost(); err != nil {
		return err
	}
	if err := o.checkReplica(v.Force); err != nil {
		return err
	}
	return h.withoutDaemon(func() error {
		if err := o.stopManager(); err != nil {
			return err
		}
		if err := o.copy("copy the last files"); err != nil {
			return err
		}
		if err := o.lastWrites(); err != nil {
			return err
		}
		if s.config.Storage.Server == "" {
			if err := h.unmountShares(); err != nil {
				return err
			}
		}
		return h.succeed(s)
	})
}

// maySwitch fails if this server cannot become the manager, or if visitors would wait for hours.
func (v *promoteVerb) maySwitch(h *thisServer, s *succession) error {
	if v.Fenced {
		return fault.Hint(fault.New(fault.Failed, "the manager at %s answers, so it is not off; two managers would each change the cluster in their own way", h.Identity.Manager),
			"to have it hand over: iwx-cluster-setup promote\nif it does not work any more, first, there: poweroff")
	}
	if len(s.spec.Shares) > 0 && s.mirror.Whole.IsZero() && !v.Force {
		return fault.Hint(fault.New(fault.Failed, "this server has not copied all files of the sites once, which can take hours"),
			"see whether it has, on the manager: iwx-node show %s\nto copy them now, and to go on then: iwx-cluster-setup promote --force", h.Identity.Name)
	}
	config, err := conf.Load(h.c, h.Paths.Config)
	if err != nil {
		return err
	}
	if err := h.checkRoom(config); err != nil {
		return err
	}
	return h.checkNetwork()
}

// lockMirror waits until the daemon does not copy, and keeps it from that. The daemon does all else: without it, the
// manager would report this server as unreachable.
func (o *handover) lockMirror() (copies io.Closer, err error) {
	defer o.c.Slow("wait until the daemon has copied the files of the sites")()
	err = wait.Until(o.c, wait.Every(time.Second), func() (bool, error) {
		copies, err = standby.Lock(o.s.spec.Directory)
		if errors.Is(err, flock.ErrTaken) {
			return false, nil
		}
		return true, err
	})
	return copies, err
}

// copy brings the mirror up to date.
func (o *handover) copy(what string) (err error) {
	defer o.c.Slow(what)()
	mirror := &standby.Mirror{Now: o.c.Now, Priority: standby.Urgent, Log: slog.New(slog.DiscardHandler), Open: func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
		return o.client.Mirror(ctx, o.recipient, share, full)
	}}
	if o.s.mirror, err = mirror.Run(o.c, o.s.spec); err != nil {
		err = fault.Hint(err, "%s\nthe manager goes on; then: iwx-cluster-setup promote", cmp.Or(fault.HintOf(err), "see whether there is room: df "+o.s.spec.Directory))
	}
	return err
}

// copyMost copies the files while the manager serves them. The first run may have much to copy; the next one shows how
// long visitors would wait.
func (o *handover) copyMost() error {
	var took time.Duration
	for range 2 {
		began := o.c.Now()
		if err := o.copy("copy the files of the sites"); err != nil {
			return err
		}
		if took = o.c.Now().Sub(began); took <= longCopy {
			return nil
		}
	}
	return fault.Hint(fault.New(fault.Failed, "visitors would wait too long: to copy only what has changed took %s, more than %s; the manager goes on", cli.Duration(took.Round(time.Second)), cli.Duration(longCopy)),
		"when fewer files change and the servers have less to do: iwx-cluster-setup promote")
}

// stopManager has the manager serve nothing, and opens its last backup.
func (o *handover) stopManager() error {
	o.c.Notef("the manager hands over; visitors wait")
	name := o.shelf().Path(o.shelf().Name(o.c.Now())) // if this run is killed later, the next one begins with it
	conn, err := o.client.Switch(o.c, o.recipient)
	if err != nil {
		return err
	}
	if o.s.handover, err = o.lastBackup(conn, name); err != nil {
		conn.Close()
		return fault.Hint(err, "%s", cmp.Or(fault.HintOf(err), "see whether there is room: df "+o.Backups+"\nthen: iwx-cluster-setup promote"))
	}
	if err := o.makeWorkDir(); err != nil {
		return err
	}
	o.s.unpacked, err = o.unpack(name, o.s.key)
	return err
}

// checkNetwork fails if this server cannot have the quorum IP, which the manager still has.
func (h *thisServer) checkNetwork() error {
	if h.HasRoot() {
		return nil
	}
	here, err := host.Addresses()
	if err == nil {
		_, err = vip.Network(here, h.Identity.Manager.Addr())
	}
	return err
}

// lastBackup has the manager stop, and keeps its last backup with the others.
func (h *thisServer) lastBackup(conn io.ReadWriteCloser, name string) (handover *standby.Handover, err error) {
	defer h.c.Slow("wait until the manager has stopped")()
	if err := atomicfile.MkdirAll(h.Backups, 0o700); err != nil {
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

// takeTurn ends the role of the manager, and notes that for the next run, if this one is killed.
func (h *thisServer) takeTurn(s *succession) error {
	if err := s.handover.Take(); err != nil {
		return fault.Hint(fmt.Errorf("the manager at %s has not said whether it ended: %w", h.Identity.Manager, err),
			"iwx-cluster-setup promote\nif that asks whether the manager is off, see there: iwx-cluster-setup status")
	}
	s.mirror.Ended = h.c.Now()
	_ = s.mirror.Write(s.spec.Directory) // without it, the next run asks whether the manager is off
	return nil
}
