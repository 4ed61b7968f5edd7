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
func (here *thisServer) managerAnswers() (bool, error) {
	ctx, cancel := context.WithTimeout(here.ctx, lostAfter)
	defer cancel()
	client, err := here.ManagerClient(ctx, nil, here.ctx.Now)
	if err != nil {
		return false, nil // a run that was killed has replaced a key, and not its certificate: the manager had ended by then
	}
	defer client.Close()
	_, err = client.Hello(ctx)
	if cluster.ReasonOf(err) != "" {
		return false, fault.Hint(fmt.Errorf("the manager at %s answers, and refuses this server: %w", here.Identity.Manager, err), "%s", fault.HintOf(err))
	}
	return err == nil, nil
}

// handover is the standby's side of a planned switch. Until the manager has ended its role, it goes on if anything fails here.
type handover struct {
	*thisServer
	succession *succession
	client     *api.Client
	recipient  string // the public half of this server's key
	replica    bool   // the databases come along
}

// switchOver takes over from a manager that answers.
func (v *promoteVerb) switchOver(here *thisServer, s *succession) error {
	if err := v.maySwitch(here, s); err != nil {
		return err
	}
	if v.DryRun {
		return here.ctx.Printf("would copy the latest files, have the manager at %s hand over, and become the manager; visitors would wait meanwhile\n%s\n", here.Identity.Manager, s.describeFiles(here.ctx.Now())+s.describeDatabases())
	}
	client, err := here.ManagerClient(here.ctx, nil, here.ctx.Now)
	if err != nil {
		return err
	}
	defer client.Close()
	recipient, err := standby.Key(here.StandbyKey).Recipient()
	if err != nil {
		return err
	}
	o := &handover{thisServer: here, succession: s, client: client, recipient: recipient}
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
	return here.withoutDaemon(func() error {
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
			if err := here.unmountShares(); err != nil {
				return err
			}
		}
		return here.becomeManager(s)
	})
}

// maySwitch fails if this server cannot become the manager, or if visitors would wait for hours.
func (v *promoteVerb) maySwitch(here *thisServer, s *succession) error {
	if v.Fenced {
		return fault.Hint(fault.New(fault.Failed, "the manager at %s answers, so it is not off; two managers would each change the cluster in their own way", here.Identity.Manager),
			"to have it hand over: iwx-cluster-setup promote\nif it does not work any more, first, there: poweroff")
	}
	if len(s.spec.Shares) > 0 && s.mirror.Whole.IsZero() && !v.Force {
		return fault.Hint(fault.New(fault.Failed, "this server has not copied all files of the sites once, which can take hours"),
			"see whether it has, on the manager: iwx-node show %s\nto copy them now, and to go on then: iwx-cluster-setup promote --force", here.Identity.Name)
	}
	config, err := conf.Load(here.ctx, here.Paths.Config)
	if err != nil {
		return err
	}
	if err := here.checkRoom(config); err != nil {
		return err
	}
	return here.checkNetwork()
}

// lockMirror waits until the daemon does not copy, and keeps it from that. The daemon does all else: without it, the
// manager would report this server as unreachable.
func (h *handover) lockMirror() (copies io.Closer, err error) {
	defer h.ctx.Slow("wait until the daemon has copied the files of the sites")()
	err = wait.Until(h.ctx, wait.Every(time.Second), func() (bool, error) {
		copies, err = standby.Lock(h.succession.spec.Directory)
		if errors.Is(err, flock.ErrTaken) {
			return false, nil
		}
		return true, err
	})
	return copies, err
}

// copy brings the mirror up to date.
func (h *handover) copy(what string) (err error) {
	defer h.ctx.Slow(what)()
	mirror := &standby.Mirror{Now: h.ctx.Now, Priority: standby.Urgent, Log: slog.New(slog.DiscardHandler), Open: func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
		return h.client.Mirror(ctx, h.recipient, share, full)
	}}
	if h.succession.mirror, err = mirror.Run(h.ctx, h.succession.spec); err != nil {
		err = fault.Hint(err, "%s\nthe manager goes on; then: iwx-cluster-setup promote", cmp.Or(fault.HintOf(err), "see whether there is room: df "+h.succession.spec.Directory))
	}
	return err
}

// copyMost copies the files while the manager serves them. The first run may have much to copy; the next one shows how
// long visitors would wait.
func (h *handover) copyMost() error {
	var took time.Duration
	for range 2 {
		began := h.ctx.Now()
		if err := h.copy("copy the files of the sites"); err != nil {
			return err
		}
		if took = h.ctx.Now().Sub(began); took <= longCopy {
			return nil
		}
	}
	return fault.Hint(fault.New(fault.Failed, "visitors would wait too long: to copy only what has changed took %s, more than %s; the manager goes on", cli.Duration(took.Round(time.Second)), cli.Duration(longCopy)),
		"when fewer files change and the servers have less to do: iwx-cluster-setup promote")
}

// stopManager has the manager serve nothing, and opens its last backup.
func (h *handover) stopManager() error {
	h.ctx.Notef("the manager hands over; visitors wait")
	name := h.shelf().Path(h.shelf().Name(h.ctx.Now())) // if this run is killed later, the next one begins with it
	conn, err := h.client.Switch(h.ctx, h.recipient)
	if err != nil {
		return err
	}
	if h.succession.handover, err = h.lastBackup(conn, name); err != nil {
		conn.Close()
		return fault.Hint(err, "%s", cmp.Or(fault.HintOf(err), "see whether there is room: df "+h.Backups+"\nthen: iwx-cluster-setup promote"))
	}
	if err := h.makeWorkDir(); err != nil {
		return err
	}
	h.succession.unpacked, err = h.unpack(name, h.succession.key)
	return err
}

// checkNetwork fails if this server cannot have the quorum IP, which the manager still has.
func (here *thisServer) checkNetwork() error {
	if here.HasRoot() {
		return nil
	}
	addresses, err := host.Addresses()
	if err == nil {
		_, err = vip.Network(addresses, here.Identity.Manager.Addr())
	}
	return err
}

// lastBackup has the manager stop, and keeps its last backup with the others.
func (here *thisServer) lastBackup(conn io.ReadWriteCloser, name string) (handover *standby.Handover, err error) {
	defer here.ctx.Slow("wait until the manager has stopped")()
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

// takeTurn ends the role of the manager, and notes that for the next run, if this one is killed.
func (here *thisServer) takeTurn(s *succession) error {
	if err := s.handover.Take(); err != nil {
		return fault.Hint(fmt.Errorf("the manager at %s has not said whether it ended: %w", here.Identity.Manager, err),
			"iwx-cluster-setup promote\nif that asks whether the manager is off, see there: iwx-cluster-setup status")
	}
	s.mirror.Ended = here.ctx.Now()
	_ = s.mirror.Write(s.spec.Directory) // without it, the next run asks whether the manager is off
	return nil
}
