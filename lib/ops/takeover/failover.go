package takeover

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/desired"
	"iwx/lib/lb/vip"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
)

// openBackup unpacks the newest backup that the standby's key opens. It skips damaged backups with a warning.
func (p *promotion) openBackup() error {
	list, err := p.Shelf().List(p.Now())
	if err != nil {
		return err
	}
	for _, kept := range list {
		err := p.useBackup(p.Shelf().Path(kept.Name))
		if err == nil {
			return nil
		}
		if !errors.Is(err, statebackup.ErrWrongKey) {
			p.Warnf("%s: %v", kept.Name, err)
		}
	}
	return fault.Hint(fault.New(fault.Failed, "none of the %s in %s can be opened: all predate this standby or are damaged", human.Count(len(list), "backup", "backups"), p.Backups),
		"if the manager is still up, create a new backup on it: iwx-cluster-setup backup\notherwise use the recovery key on a server outside the cluster: iwx-cluster-setup restore FILE")
}

// managerSettings returns the manager's settings as of the last run of the mirror, or else of the backup.
func (p *promotion) managerSettings() conf.Config {
	if text := p.known.Mirror.Settings; text != "" {
		if config, err := conf.Parse("iwx.toml", []byte(text)); err == nil {
			return config
		}
	}
	return p.backup.config
}

// findFence returns the fence of the present manager. Its command is "" if there is none.
func (p *promotion) findFence() (failover.Fence, error) {
	if p.known.Automatic { // the one that has been tested
		saved, err := p.Store.Profile().Load(p.Ctx)
		if err != nil {
			return failover.Fence{}, err
		}
		fence := failover.Of(saved.Desired.Items).Fence
		return fence, fence.Check()
	}
	fence := (&desired.Cluster{Identity: p.backup.identity, Config: p.managerSettings()}).Fence()
	formers, err := p.backup.store.FormerManagers(p.Ctx)
	for _, f := range formers {
		if fence.Off != "" && fence.Off == f.Fence && f.Name != fence.Target.Name && !failover.HasTarget(fence.Off) {
			p.Warnf("standby.fence is not used: it has not changed since %s was the manager, and does not use $IWX_TARGET", f.Name)
			fence.Off = ""
		}
	}
	return fence, err
}

// announce keeps this server and the witness from clearing the old manager if that boots.
func (p *promotion) announce() error {
	if p.announced {
		return nil
	}
	p.announced = true
	saved, err := p.Store.Profile().Load(p.Ctx)
	if err != nil {
		return err
	}
	lock, err := flock.File(failover.LockFile(p.Run), flock.Lock)
	if err != nil {
		return err
	}
	p.held = append(p.held, func() { lock.Close() })
	if spec := failover.Of(saved.Desired.Items); spec.Armed() && !p.known.Automatic { // otherwise the daemon has told it
		if _, err := spec.Call(p.Ctx, failover.Witness, failover.Begin); err != nil {
			p.Warnf("the witness has not recorded this failover, so start the old manager only while this server is running: %v", err)
		}
	}
	return nil
}

// fence makes sure that the old manager is off. It runs standby.fence, or asks the administrator if there is none.
func (p *promotion) fence() error {
	fence, err := p.findFence()
	if err != nil {
		return err
	}
	if err := p.announce(); err != nil {
		return err
	}
	if fence.Off == "" {
		state := "is not responding"
		if p.known.fencesBroken() {
			state = "cannot hand over"
		}
		err := p.Ask("the manager at %s %s. If it is still running, whatever it still writes will be lost. Is it powered off or disconnected from the network?", p.Identity.Manager, state)
		if fault.CodeOf(err) == fault.Usage {
			err = fault.Hint(fault.New(fault.Usage, "the manager at %s %s but may still be running, and there is no terminal to ask for confirmation", p.Identity.Manager, state),
				"if you are sure it is off: iwx-standby promote --fenced")
		}
		return err
	}
	defer p.AnnounceIfSlow("fence the manager")()
	if err := fence.PowerOff(p.Ctx); err != nil {
		return fault.Hint(fmt.Errorf("the manager may still be running: %w", err), "power it off manually, then: iwx-standby promote --fenced")
	}
	return nil
}

// checkQuorum fails if the manager answers although it should be off, or another host has the quorum IP. An address
// that a provider routes has to be moved before that can be checked.
func (p *promotion) checkQuorum() error {
	if p.known.Fenced && !p.known.DryRun {
		if err := p.announce(); err != nil {
			return err
		}
	}
	held := p.inBackground(func(context.Context) error {
		if p.managerSettings().Standby.AddressCommand != "" {
			return nil
		}
		return p.checkQuorumIP()
	})
	answers, err := p.askManager(briefProbe)
	if answers {
		err = fault.Hint(fault.New(fault.Failed, "the manager at %s should be off, but it is responding; a cluster must never have two managers", p.known.Manager),
			"check that standby.fence powers off the right server, and does not restart it")
	}
	return cmp.Or(err, <-held)
}

// checkQuorumIP fails if another host has the quorum IP, or it is in no network of this server.
func (p *promotion) checkQuorumIP() error {
	if p.Sandboxed() {
		return nil
	}
	future := p.Identity
	if p.backup != nil {
		future = p.backup.identity
	}
	addresses, err := host.Addresses()
	if err != nil {
		return err
	}
	if err := vip.Usable(p.Ctx, addresses, future.Manager.Addr(), host.ProbeAddress); err != nil {
		return fault.Hint(fmt.Errorf("cannot take over the quorum IP: %w", err), "%s\nif the old manager still has it, power that server off", fault.HintOf(err))
	}
	return nil
}
