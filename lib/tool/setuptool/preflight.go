package setuptool

import (
	"net/netip"

	"iwx/lib/cli"
	"iwx/lib/cluster/preflight"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/fault"
	"iwx/lib/tool/view"
)

type preflightVerb struct {
	cli.Output
	Role     string `placeholder:"ROLE" complete:"role" help:"Role to check for: manager or node (default: manager with --quorum-ip, otherwise the current role, or node)."`
	QuorumIP ip     `name:"quorum-ip" placeholder:"IP" complete:"address" help:"For a manager: the address at which nodes will reach it."`
	Manager  string `placeholder:"ADDR" help:"For a node: also test the connection to the manager at this IP[:PORT]."`
	Address  ip     `placeholder:"IP" complete:"address" help:"With --root: the server's own address."`
}

// Run makes the checks and prints them. People get those for what the cluster uses, and scripts get all. The exit code
// is 3 when one fails, which those for unused parts never do.
func (v *preflightVerb) Run(c *cli.Context) error {
	if v.Role != "" && v.Role != string(preflight.Manager) && v.Role != string(preflight.Node) {
		return fault.New(fault.Usage, "--role %q: expected manager or node", v.Role)
	}
	here, err := setup.OpenWithFacts(c, local.At(c), v.Address.Addr, v.QuorumIP.Addr)
	if err != nil {
		return err
	}

	// The role that was given, or the present one.
	role := preflight.Node
	switch {
	case v.Role != "":
		role = preflight.Role(v.Role)
	case v.QuorumIP.IsValid():
		role = preflight.Manager
	case here.Identity != nil:
		role = preflight.Role(here.Identity.Role)
	}
	var manager netip.AddrPort
	if addr, err := netip.ParseAddr(v.Manager); err == nil {
		manager = netip.AddrPortFrom(addr, uint16(here.Config.Cluster.Port))
	} else if manager, err = netip.ParseAddrPort(v.Manager); err != nil && v.Manager != "" {
		return fault.New(fault.Usage, "--manager %q: expected IP or IP:PORT", v.Manager)
	}
	checks, err := here.Preflight(role, v.QuorumIP.Addr, manager, !v.Human())
	if err != nil {
		return err
	}
	return view.Checks(c, v.Output, checks,
		"this server meets the requirements of a "+string(role), "this server does not meet the requirements of a "+string(role))
}
