package setuptool

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/standby"
	"iwx/lib/desired"
	"iwx/lib/ops/setup"
	"iwx/lib/site/realip"
	"iwx/lib/sys/fault"
)

type preflightVerb struct {
	cli.Output
	Role     string `placeholder:"ROLE" help:"Role to check for: manager or node (default: manager with --quorum-ip, otherwise the current role, or node)."`
	QuorumIP ip     `name:"quorum-ip" placeholder:"IP" complete:"address" help:"For a manager: the address at which nodes will reach it."`
	Manager  string `placeholder:"ADDR" help:"For a node: also test the connection to the manager at this IP[:PORT]."`
	Address  ip     `placeholder:"IP" complete:"address" help:"With --root: the server's own address."`
}

// Run makes all checks and prints them. The exit code is 3 when one fails.
func (v *preflightVerb) Run(c *cli.Context) error {
	if v.Role != "" && v.Role != string(preflight.Manager) && v.Role != string(preflight.Node) {
		return fault.New(fault.Usage, "--role %q: expected manager or node", v.Role)
	}
	here, err := setup.OpenWithFacts(c, v.Address.Addr, v.QuorumIP.Addr)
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
	s := here.PreflightHost(role)
	s.QuorumIP = v.QuorumIP.Addr
	if here.Identity != nil && !s.QuorumIP.IsValid() {
		s.QuorumIP = here.Identity.Manager.Addr()
	}
	if here.Identity != nil && here.Identity.Role == cluster.RoleNode {
		// The profile says whether the cluster uses BIND, and from which addresses the manager
		// may check this node's services.
		saved, err := here.Store.Profile().Load(c)
		if err != nil {
			return err
		}
		s.DNS.Provider, s.Checkers = "", []netip.Addr{here.Identity.Manager.Addr()}
		if spec := standby.Of(saved.Desired.Document.Items); spec != nil {
			mirror, _ := standby.ReadState(filepath.Join("/", here.Root, spec.Directory)) // status reports a damaged one
			s.Standby, s.Replica, s.Port = true, !mirror.Replica.IsZero(), here.Identity.Manager.Port()
		}
		for _, item := range saved.Desired.Document.Items {
			switch item.Kind {
			case desired.KindDNS:
				s.DNS.Provider = "bind"
			case realip.Kind:
				var spec realip.Spec
				if err := json.Unmarshal(item.Spec, &spec); err != nil {
					return err
				}
				for _, p := range spec.Balancers {
					if p.IsSingleIP() && !slices.Contains(s.Checkers, p.Addr()) {
						s.Checkers = append(s.Checkers, p.Addr())
					}
				}
			}
		}
	}

	probes := s.Probes()
	if v.Manager != "" {
		at, err := netip.ParseAddrPort(v.Manager)
		if err != nil {
			addr, err := netip.ParseAddr(v.Manager)
			if err != nil {
				return fault.New(fault.Usage, "--manager %q: expected IP or IP:PORT", v.Manager)
			}
			at = netip.AddrPortFrom(addr, uint16(here.Config.Cluster.Port))
		}
		probes = append(probes, managerProbes(here, at)...)
	}
	return preflight.Show(c, v.Output, preflight.Run(c, probes, setup.CheckLimit),
		"this server meets the requirements of a "+string(role), "this server does not meet the requirements of a "+string(role))
}

// managerProbes returns the probes of a manager that this server has not joined yet: whether it
// answers, whether the clocks agree, and whether it is in a network of this server. They share one
// request, which anybody may send.
func managerProbes(here *setup.Host, at netip.AddrPort) []preflight.Probe {
	ask := sync.OnceValues(func() (ahead time.Duration, err error) {
		ctx, cancel := context.WithTimeout(here.Ctx, setup.CheckLimit)
		defer cancel()
		_, ahead, err = api.FetchCA(ctx, at, here.Address, here.Now)
		return ahead, err
	})
	return []preflight.Probe{
		{Name: preflight.NamePorts, Run: func(context.Context) preflight.Result {
			if _, err := ask(); err != nil {
				return preflight.Result{Status: preflight.Fail, Detail: fault.Message(err), Remedy: fault.HintOf(err)}
			}
			return preflight.Result{Status: preflight.OK, Detail: "the manager is responding at " + at.String()}
		}},
		{Name: preflight.NameClock, Run: func(context.Context) preflight.Result {
			ahead, err := ask()
			if err != nil {
				return preflight.Result{Status: preflight.Skip, Detail: "the manager is not responding"}
			}
			return setup.ClockResult(ahead)
		}},
		{Name: preflight.NameSegment, Run: func(context.Context) preflight.Result {
			for _, a := range here.Facts.Addresses {
				if a.Prefix.Masked().Contains(at.Addr()) {
					return preflight.Result{Status: preflight.OK, Detail: fmt.Sprintf("%s is in %s", at.Addr(), a.Prefix.Masked())}
				}
			}
			return preflight.Result{
				Status: preflight.Fail, Remedy: "assign this server an address in the manager's network",
				Detail: fmt.Sprintf("%s is not in any of this server's networks", at.Addr()),
			}
		}},
	}
}
