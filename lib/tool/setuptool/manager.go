package setuptool

import (
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

type managerVerb struct {
	QuorumIP ip       `name:"quorum-ip" placeholder:"IP" complete:"address" help:"Floating address at which nodes reach the manager; iwx adds it if no interface has it. Omit it for a single server."`
	Name     string   `placeholder:"NAME" help:"Cluster name (default: the host name)."`
	Shares   []string `name:"share" sep:"none" placeholder:"DIR" complete:"file" help:"Share this existing directory with the nodes, in addition to /srv/iwx. May be repeated."`
	Address  ip       `placeholder:"IP" complete:"address" help:"With --root: the server's own address, as distinct from the quorum IP."`
	Ignore   []string `placeholder:"CHECK" complete:"check" help:"Continue even if this check fails."`
	DryRun   bool     `help:"Run the checks and show what would be done, without doing it."`
	cli.Yes
}

// Run makes this server the manager of a new cluster. Only the recovery key goes to standard
// output.
func (v *managerVerb) Run(c *cli.Context) error {
	alone := !v.QuorumIP.IsValid()
	if alone {
		addresses, _ := host.Addresses()
		own := host.Outward(addresses)
		if own == nil || host.At(c.Root).Sandboxed() {
			return fault.Hint(fault.New(fault.Usage, "missing required flag: --quorum-ip=IP"), "iwx-cluster-setup manager --help")
		}
		v.QuorumIP.Addr = own[0]
	}
	here, err := setup.OpenWithFacts(c, local.At(c), v.Address.Addr, v.QuorumIP.Addr)
	if err != nil {
		return err
	}
	if here.Lost != nil {
		return here.Lost
	}
	id, err := v.identity(here)
	if err != nil {
		return err
	}
	sharedBefore := here.Config.Storage.Paths()
	sharesStep, err := here.PlanShares(v.Shares)
	if err != nil {
		return err
	}
	if existing := here.Identity; existing == nil {
		s := here.PreflightHost(preflight.Manager)
		s.QuorumIP, s.New, s.Alone = v.QuorumIP.Addr, true, alone
		if err := here.RequireChecks(s, v.Ignore); err != nil {
			return err
		}
	} else if existing.Role != id.Role || existing.ClusterName != id.ClusterName || existing.Manager.Addr() != id.Manager.Addr() {
		return fault.Hint(fault.New(fault.Failed, "this server is %s; it cannot become %s", here.Description(), setup.Describe(id)),
			"show its setup: iwx-cluster-setup status\nundo its setup: iwx-cluster-setup reset")
	} else if existing.Manager != id.Manager {
		return fault.Hint(fault.New(fault.Failed, "this server is %s, but %s sets port %d", here.Description(), here.Paths.Config, id.Manager.Port()),
			"the nodes connect to the original port; set [cluster] port back to %d", existing.Manager.Port())
	}
	steps := here.ManagerSteps(id, sharesStep)
	if !slices.Contains(v.Ignore, prereq.NameNFSServer) {
		steps = slices.Insert(steps, 0, here.NFSServerStep())
	}
	if v.DryRun {
		return here.PrintSteps(steps)
	}

	newShares := slices.DeleteFunc(slices.Clone(here.Config.Storage.Paths()), func(share string) bool { return slices.Contains(sharedBefore, share) })
	if err := here.ConfirmSharedHomes(newShares, v.Yes.Yes); err != nil {
		return err
	}

	// Take the steps, and print the result.
	if err := here.Lock(); err != nil {
		return err
	}
	before := here.Identity
	sharesDone, err := sharesStep.Done()
	if err != nil {
		return err
	}
	changed, err := here.TakeSteps(steps)
	if err == nil && changed {
		err = here.AwaitAPI(id.Manager)
	}
	switch {
	case err != nil:
		return err
	case !changed:
		here.Notef("already %s", here.Description())
		return nil
	case before != nil && !sharesDone:
		here.Notef("the shares are now %s", strings.Join(here.Config.Storage.Paths(), " "))
		here.Notef("hint: if a node has files there: iwx-node exec -- iwx-cluster-setup node --move-aside")
		return nil
	case before != nil:
		here.Notef("finished the incomplete setup")
		return nil
	}
	here.Notef("this server is now %s", here.Description())
	if name, why := here.Engine(here.Ctx); why != nil {
		here.Notef("the load balancing engine is %s: %v", name, why)
	} else {
		here.Notef("the load balancing engine is %s", name)
	}
	here.PrintStart()
	here.Notef("next, for each node: iwx-node add NAME --ssh root@HOST")
	here.Notef("to have iwx set up hosting too, see THE HOSTING PATH in iwx-tutorial(7)")
	return nil
}

// identity returns the future identity of this server.
func (v *managerVerb) identity(here *setup.Host) (*cluster.Identity, error) {
	name := v.Name
	if name == "" {
		name = here.ShortName()
		if here.Identity != nil {
			name = here.Identity.ClusterName
		}
	}
	if err := cluster.CheckName(name); err != nil {
		return nil, fault.Hint(err, "name the cluster: --name NAME")
	}
	return &cluster.Identity{
		Role: cluster.RoleManager, ClusterName: name, Name: here.ShortName(), MachineID: here.Facts.MachineID,
		Manager: netip.AddrPortFrom(v.QuorumIP.Addr, uint16(here.Config.Cluster.Port)),
		Address: here.OwnAddress(v.QuorumIP.Addr),
	}, nil
}
