package setup

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/lb"
	"iwx/lib/lb/ipvs"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/ops/balancer"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/packages"
	"iwx/lib/sys/wait"
)

// ManagerSteps returns the steps that make this server the manager id. shares is the step from PlanShares.
func (here *Host) ManagerSteps(id *cluster.Identity, shares Step) []Step {
	return []Step{
		here.nftablesStep(), here.stateStep(), here.MakeDirectories(), here.configStep(), shares, here.includeStep(),
		here.firewallStep(), here.ufwStep(), here.processesStep(), here.keysStep(), here.engineStep(), here.managerStep(id),
		here.UnitStep(local.DaemonUnit, BackupTimer), here.LockFilterStep(),
	}
}

// NFSServerStep installs the NFS server on a new manager that will export the shares.
func (here *Host) NFSServerStep() Step {
	family := host.FamilyOf(here.Root)
	names := family.Packages(host.NFSServer)
	return Step{
		what: "install " + strings.Join(names, " "),
		done: func() (bool, error) {
			storage := here.Config.Storage
			if here.Identity != nil || here.Sandboxed() || !storage.Enabled || storage.Server != "" {
				return true, nil
			}
			missing, err := packages.Manager{Family: family}.Missing(here.Ctx, names)
			if !here.Facts.OS.Known() && !atomicfile.IsMissing("/usr/sbin/rpc.nfsd") { // its packages have other names
				return true, nil
			}
			return len(missing) == 0, err
		},
		do: func() error {
			err := packages.Manager{Family: family}.Install(here.Ctx, names...)
			return fault.Hint(err, "%s\nor continue without it: --ignore nfs-server", cmp.Or(fault.HintOf(err), "run this again"))
		},
	}
}

// managerStep makes the recovery key, and the server the manager. It prints the key before it
// stores the public half: after a run that was killed in between, the next one prints another key.
func (here *Host) managerStep(id *cluster.Identity) Step {
	return Step{
		what: fmt.Sprintf("become %s, and show the recovery key", Describe(id)),
		done: func() (bool, error) { return here.Identity != nil, nil },
		do: func() error {
			ca, err := here.Keys.CA()
			if err != nil {
				return err
			}
			logKey, err := here.Keys.LogPublic()
			if err != nil {
				return err
			}
			secret, recipient, err := statebackup.NewRecoveryKey()
			if err != nil {
				return err
			}
			again := ""
			if here.Begun {
				again = "# Any key shown by an earlier, unfinished setup is invalid.\n"
			}
			// The output has the form of a key file.
			if err := here.Printf(`# The recovery key of cluster %s. You need it to restore the cluster's
# backups. It is shown only once and is not stored anywhere. Keep it off this
# server, in a password manager or on paper, along with a copy of iwx-takeover(7),
# which explains what to do if this server is lost.
%s%s
`, id.ClusterName, human.Text(again), secret); err != nil {
				return err
			}
			if _, configured := here.Facts.Find(id.Manager.Addr()); !configured {
				if err := here.Store.HoldQuorumIP(here.Ctx); err != nil {
					return err
				}
			}
			id.ClusterID, id.LogKey, id.Recovery, id.SetupAt = ca.ClusterID(), logKey, recipient, here.Now()
			if err := here.Store.SetIdentity(here.Ctx, id); err != nil {
				return err
			}
			here.Identity = id
			return nil
		},
	}
}

// Engines to choose from.
const (
	inKernel = "ipvs" // keeps the clients' addresses, and replies pass the manager by
	inProxy  = "haproxy"
)

// engineStep chooses the engine of load balancing: the kernel if it can, else HAProxy. It keeps an
// earlier choice.
func (here *Host) engineStep() Step {
	name, _ := here.Engine(here.Ctx)
	return Step{
		what: "use " + name + " for load balancing",
		done: func() (bool, error) {
			if here.Store == nil {
				return false, nil
			}
			setup, err := here.Store.Balancing(here.Ctx)
			return setup.Engine != "", err
		},
		do: func() error {
			if !here.Sandboxed() {
				if err := cmp.Or(atomicfile.Write(here.EngineOpen, nil, 0o600), balancer.ResetPaths(here.Server)); err != nil {
					return err
				}
			}
			return here.Store.ChangeBalancing(here.Ctx, func(setup lb.Setup) (lb.Setup, error) {
				changed, _, err := setup.UseEngine(name)
				return changed, err
			})
		},
	}
}

// Engine returns the engine to use on this server: IPVS, or else HAProxy, with why IPVS is not available.
// With --root it is always HAProxy, which leaves the kernel alone.
func (here *Host) Engine(ctx context.Context) (name string, why error) {
	if here.Sandboxed() {
		return inProxy, nil
	}
	if why = ipvs.Available(ctx); why != nil {
		return inProxy, why
	}
	return inKernel, nil
}

// OwnAddress returns the manager's cluster address: the one from --address, else another one in the quorum IP's network,
// else the one on the route there. On a server that has no other, it is the quorum IP itself.
func (here *Host) OwnAddress(quorum netip.Addr) netip.Addr {
	if here.Address.IsValid() {
		return here.Address
	}
	for _, a := range here.Facts.Addresses {
		if !a.Loopback && a.Addr() != quorum && a.Prefix.Contains(quorum) {
			return a.Addr()
		}
	}
	link, _ := vip.Network(here.Facts.Addresses, quorum)
	return cmp.Or(link.Addr(), quorum)
}

// apiLimit is how long AwaitAPI waits.
const apiLimit = 5 * time.Minute

// AwaitAPI waits until nodes can connect: the daemon has systemd start iwx-api, which takes minutes on an overloaded
// server. Without systemd it does nothing.
func (here *Host) AwaitAPI(manager netip.AddrPort) error {
	if !here.HasSystemd() {
		return nil
	}
	defer here.AnnounceIfSlow("wait until nodes can connect")()
	ctx, cancel := context.WithTimeout(here.Ctx, apiLimit)
	defer cancel()
	err := wait.Until(ctx, wait.Every(time.Second), func() (bool, error) {
		_, _, err := api.FetchCA(ctx, manager, netip.Addr{}, here.Now)
		return err == nil, nil
	})
	if err != nil && here.Ctx.Err() == nil {
		return fault.Hint(fault.New(fault.TimedOut, "nodes cannot connect to %s yet", manager), "journalctl -u iwx-queued -u iwx-api")
	}
	return err
}

// PrintStart prints how to start the daemon if systemd does not do it.
func (here *Host) PrintStart() {
	if !here.HasSystemd() {
		here.Notef("start the daemon manually: %s", here.QueueDaemon().Start)
	}
}
