package setup

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/join"
	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/preflight/siteprobes"
	"iwx/lib/cluster/prereq"
	"iwx/lib/cluster/standby"
	"iwx/lib/converge"
	"iwx/lib/converge/storage"
	"iwx/lib/dns/dnsitem"
	"iwx/lib/lb/relay"
	"iwx/lib/ops/setup/feature"
	"iwx/lib/site/siteitem"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// CheckLimit limits the time of all checks. Only a hung mount takes so long.
const CheckLimit = 10 * time.Second

// limitFor returns the time for all checks of a server. A manager's test of external storage needs longer than
// CheckLimit even when all is well, and notices a dead server by itself.
func limitFor(h preflight.Host) time.Duration {
	if h.Role == preflight.Manager && h.Storage.Server != "" {
		return CheckLimit + storage.SharingLimit + time.Duration(len(h.Storage.Shares))*storage.TryLimit
	}
	return CheckLimit
}

// PreflightHost returns the description of this server for the checks, which are limited to what its cluster uses.
func (here *Host) PreflightHost(role preflight.Role) preflight.Host {
	usage := feature.InUse(here.Ctx, here.Server)
	s := preflight.Host{
		Paths: here.Paths, Facts: here.Facts, Role: role, Port: uint16(here.Config.Cluster.Port),
		EndpointPort: uint16(here.Config.LB.EndpointPort), Storage: here.Config.Storage, Homes: here.Config.Homes(), DNS: here.Config.DNS, WebServer: here.Config.Site.WebServer,
		Database: here.Config.Database, Sys: "/", Command: command.Run, ProbeAddress: host.ProbeAddress, AddsIP: true,
		SiteProbes: siteprobes.Of, Uses: &usage,
	}
	if id := here.Identity; id != nil {
		held, _ := here.Store.Standby(here.Ctx) // if the state is unreadable, the address has to be there
		s.AddsIP = held.Quorum
		here.addClients(&s)
		s.Existing = preflight.Existing{Role: preflight.Role(id.Role), Cluster: id.ClusterName, Same: preflight.Role(id.Role) == role}
	}
	return s
}

// Preflight runs the checks for a role. Both addresses may be invalid: quorum defaults to the current one, and
// without a manager the connection to it is not tested. all adds the checks for what the cluster does not use.
func (here *Host) Preflight(role preflight.Role, quorum netip.Addr, manager netip.AddrPort, all bool) ([]prereq.Check, error) {
	s := here.PreflightHost(role)
	if all {
		s.Uses = nil
	}
	s.QuorumIP = quorum
	if here.Identity != nil && !s.QuorumIP.IsValid() {
		s.QuorumIP = here.Identity.Manager.Addr()
	}
	if here.Identity != nil && here.Identity.Role == cluster.RoleNode {
		// The profile says whether the cluster uses BIND, and from which addresses the manager
		// may check this node's services.
		saved, err := here.Store.Profile().Load(here.Ctx)
		if err != nil {
			return nil, err
		}
		s.DNS.Provider, s.Checkers = "", []netip.Addr{here.Identity.Manager.Addr()}
		if spec := standby.Of(saved.Desired.Document.Items); spec != nil {
			mirror, _ := standby.ReadState(filepath.Join("/", here.Root, spec.Directory)) // status reports a damaged one
			s.Standby, s.Replica, s.Port = true, !mirror.Replica.IsZero(), here.Identity.Manager.Port()
		}
		for _, item := range saved.Desired.Document.Items {
			switch item.Kind {
			case dnsitem.Kind:
				s.DNS.Provider = "bind"
			case relay.Kind:
				spec := converge.SpecOf[relay.Spec]([]converge.Item{item}, relay.Kind)
				s.Checkers = appendSingle(s.Checkers, slices.Concat(spec.Managers, spec.Proxies))
			case siteitem.KindClientAddress:
				var spec siteitem.ClientAddress
				if err := json.Unmarshal(item.Spec, &spec); err != nil {
					return nil, err
				}
				s.Checkers = appendSingle(s.Checkers, spec.Balancers)
			}
		}
	}

	probes := s.Probes()
	if manager.IsValid() {
		probes = append(probes, here.managerProbes(manager)...)
	}
	return preflight.Run(here.Ctx, probes, limitFor(s)), nil
}

// appendSingle adds the networks that are a single address to a list, unless it has them.
func appendSingle(list []netip.Addr, networks []netip.Prefix) []netip.Addr {
	for _, network := range networks {
		if network.IsSingleIP() && !slices.Contains(list, network.Addr()) {
			list = append(list, network.Addr())
		}
	}
	return list
}

// managerProbes returns the probes of a manager that this server has not joined yet: whether it
// answers, whether the clocks agree, and whether it is in a network of this server. They share one
// request, which anybody may send.
func (here *Host) managerProbes(at netip.AddrPort) []preflight.Probe {
	ask := sync.OnceValues(func() (ahead time.Duration, err error) {
		ctx, cancel := context.WithTimeout(here.Ctx, CheckLimit)
		defer cancel()
		_, ahead, err = api.FetchCA(ctx, at, here.Address, here.Now)
		return ahead, err
	})
	return []preflight.Probe{
		{Name: prereq.NamePorts, Run: func(context.Context) preflight.Result {
			if _, err := ask(); err != nil {
				return preflight.Result{Status: prereq.Fail, Detail: fault.Message(err), Remedy: fault.HintOf(err)}
			}
			return preflight.Result{Status: prereq.OK, Detail: "the manager is responding at " + at.String()}
		}},
		{Name: prereq.NameClock, Run: func(context.Context) preflight.Result {
			ahead, err := ask()
			if err != nil {
				return preflight.Result{Status: prereq.Skip, Detail: "the manager is not responding"}
			}
			return ClockResult(ahead)
		}},
		{Name: prereq.NameSegment, Run: func(context.Context) preflight.Result {
			for _, a := range here.Facts.Addresses {
				if a.Prefix.Masked().Contains(at.Addr()) {
					return preflight.Result{Status: prereq.OK, Detail: fmt.Sprintf("%s is in %s", at.Addr(), a.Prefix.Masked())}
				}
			}
			if _, err := ask(); err == nil && !host.IsPublic(at.Addr()) {
				return preflight.Result{Status: prereq.OK, Detail: fmt.Sprintf("%s is reachable through a private network", at.Addr())}
			}
			return preflight.Result{
				Status: prereq.Fail, Remedy: "assign this server an address in the manager's network",
				Detail: fmt.Sprintf("%s is not in any of this server's networks", at.Addr()),
			}
		}},
	}
}

// RequireChecks makes the checks and prints the warnings. It fails if a check fails that is not ignored.
func (here *Host) RequireChecks(s preflight.Host, ignore []string) error {
	if err := prereq.CheckNames(ignore); err != nil {
		return err
	}
	ended := here.AnnounceIfSlow("run the preflight checks")
	checks := prereq.Ignore(preflight.Run(here.Ctx, s.Probes(), limitFor(s)), ignore)
	ended()
	here.PrintWarnings(checks)
	return prereq.Err(checks)
}

// IsStandby reports whether this server is the standby. On a node that has just joined, it waits for the profile.
func (here *Host) IsStandby() (is bool, err error) {
	if here.Identity == nil || here.IsManager() {
		return false, nil
	}
	late, err := here.Wait(here.Ctx, time.Minute, func() (bool, error) {
		saved, err := here.Store.Profile().Load(here.Ctx)
		if err != nil {
			return false, err
		}
		is = standby.Of(saved.Desired.Document.Items) != nil
		return saved.Desired.Version != "", nil
	})
	if late {
		err = fault.Hint(fault.New(fault.TimedOut, "this node has not received its profile from the manager"), "iwx-cluster-setup status")
	}
	return is, err
}

// PrintWarnings prints the checks that are warnings, unless it has printed them before.
func (here *Host) PrintWarnings(checks []prereq.Check) {
	for _, c := range checks {
		if c.Status != prereq.Warn || slices.Contains(here.warned, c) {
			continue
		}
		here.warned = append(here.warned, c)
		text := c.Name + ": " + c.Detail
		if c.Remedy != "" {
			text += "; " + c.Remedy
		}
		here.Warnf("%s", text)
	}
}

// ClockResult returns the result for the difference between the manager's clock and this one.
func ClockResult(ahead time.Duration) preflight.Result {
	if ahead.Abs() <= join.MaxSkew {
		return preflight.Result{Status: prereq.OK, Detail: "the clocks differ by less than " + strconv.Itoa(int(join.MaxSkew.Seconds())) + " s"}
	}
	direction := "behind"
	if ahead < 0 {
		direction = "ahead of"
	}
	return preflight.Result{
		Status: prereq.Fail, Remedy: prereq.SyncClocks,
		Detail: fmt.Sprintf("this server's clock is %.0f s %s the manager's", ahead.Abs().Seconds(), direction),
	}
}
