package takeover

import (
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster/backup"
	"iwx/lib/lb/vip"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// openNewestBackup unpacks the newest backup that the standby's key opens. It skips damaged backups with a warning.
func (p *promotion) openNewestBackup() error {
	list, err := p.Shelf().List(p.Now())
	if err != nil {
		return err
	}
	for _, kept := range list {
		err := p.openBackup(p.Shelf().Path(kept.Name))
		if err == nil {
			return nil
		}
		if !errors.Is(err, backup.ErrWrongKey) {
			p.Warnf("%s: %v", kept.Name, err)
		}
	}
	return fault.Hint(fault.New(fault.Failed, "none of the %s in %s can be opened: all predate this standby or are damaged", cli.Count(len(list), "backup", "backups"), p.Backups),
		"if the manager is still up, create a new backup on it: iwx-cluster-setup backup\notherwise use the recovery key on a server outside the cluster: iwx-cluster-setup restore FILE")
}

// fenceLimit limits the command that switches the manager off.
const fenceLimit = 2 * time.Minute

// fence makes sure that the old manager is off. It runs the command
// standby.fence of the manager's settings, or asks the administrator if there is none.
func (p *promotion) fence() error {
	command := p.backup.config.Standby.Fence
	if command == "" {
		err := p.Ask("the manager at %s is not responding. If it is still running, any further changes to its files and databases will be lost. Is it powered off or disconnected from the network?", p.Identity.Manager)
		if fault.CodeOf(err) == fault.Usage {
			err = fault.Hint(fault.New(fault.Usage, "the manager at %s is not responding but may still be running, and there is no terminal to ask for confirmation", p.Identity.Manager),
				"if you are sure it is off: iwx-cluster-setup promote --fenced")
		}
		return err
	}
	ended := p.AnnounceIfSlow("fence the manager: " + command)
	defer ended()
	ctx, cancel := fault.WithTimeout(p.Ctx, fenceLimit, "the fence command")
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.WaitDelay = time.Second // a child of the shell may keep the output open
	output, err := cmd.CombinedOutput()
	if err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		text := strings.Join(strings.Fields(string(output)), " ")
		return fault.Hint(fault.New(fault.Failed, "the manager may still be running: the fence command %q failed: %v: %.300s", command, fault.ExplainTimeout(ctx, err), text),
			"power it off manually, then: iwx-cluster-setup promote --fenced")
	}
	return nil
}

// checkQuorum fails if another host has the quorum IP, or it is in no network of this server.
func (p *promotion) checkQuorum() error {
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
