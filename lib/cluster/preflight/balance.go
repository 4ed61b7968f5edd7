package preflight

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster/prereq"
	"iwx/lib/lb"
	"iwx/lib/lb/haproxy"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/sockets"
)

// The names of the checks of load balancing. Those of a server by itself that
// matter to it too have the same names as there.
const (
	NameEngine     = "engine"
	NameSchedulers = "schedulers"
	NameVIPs       = "virtual-ips"
	NameListeners  = "listeners"
	NameForwarding = "forwarding"
)

// Balance describes what the probes of load balancing check: the manager, and the load
// balancing that it has to do.
type Balance struct {
	Host
	Setup      lb.Setup
	IPVS       func(ctx context.Context) error // whether the kernel can balance, ipvs.Available
	SharePorts bool                            // lb.share_ports
}

// Probes returns the probes of the engine that was chosen, in the order in which
// to show them.
func (b Balance) Probes() []Probe {
	return []Probe{
		{NameEngine, b.engine}, {NameSchedulers, b.schedulers}, {NameVIPs, b.vips}, {NameListeners, b.Listeners},
		{NameForwarding, b.forwarding}, {prereq.NameContainer, b.balancingContainer}, {prereq.NameFirewall, b.balancedFirewall}, {prereq.NameSELinux, b.proxySELinux},
	}
}

// is reports whether an engine of this name is to balance.
func (b Balance) is(engine string) bool { return b.Setup.Engine == engine && !b.Setup.External }

// engine checks that the chosen engine is there.
func (b Balance) engine(ctx context.Context) Result {
	switch {
	case b.Setup.External:
		return OK("not needed with an external balancer")
	case b.Setup.Engine == "":
		return Fail("iwx-lb engine NAME", "no engine selected")
	case b.is("haproxy"):
		s := b.Host
		s.Paths.Root = "" // the program is the machine's
		r := s.CheckInstalled(host.HAProxy, "usr/sbin/haproxy", "usr/bin/haproxy", "usr/local/sbin/haproxy")
		if r.Status == prereq.Warn {
			r.Status = prereq.Fail
			return r
		}
		out, _ := s.Command(ctx, "haproxy", "-v") // the engine reports that it does not start
		if err := haproxy.CheckVersion(string(out), b.Setup.RoutesBySite()); err != nil {
			return Fail(fault.HintOf(err), "%v", err)
		}
		return r
	}
	if b.Paths.Sandboxed() {
		return Fail("iwx-lb engine haproxy", "the kernel is not checked under an alternate root directory")
	}
	if err := b.IPVS(ctx); err != nil {
		return Fail(fault.HintOf(err), "%v", err)
	}
	return OK("the kernel supports ipvs")
}

// schedulers looks for the kernel module of each scheduler in use, which may be built in.
func (b Balance) schedulers(context.Context) Result {
	dir := "lib/modules/" + b.Facts.Kernel
	if !b.is("ipvs") || len(b.Setup.Policies) == 0 || !b.Exists(dir) {
		return Skip("nothing to check")
	}
	builtin := b.readFile(dir + "/modules.builtin")
	var missing []string
	for i := range b.Setup.Policies {
		module := "ip_vs_" + b.Setup.Policies[i].Scheduler
		if !slices.Contains(missing, module) && !strings.Contains(builtin, "/"+module+".ko") && !b.Exists(dir+"/kernel/net/netfilter/ipvs/"+module+".ko*") {
			missing = append(missing, module)
		}
	}
	if missing != nil {
		return Fail("iwx-lb edit SERVICE --scheduler wlc", "the kernel has no module %s", strings.Join(missing, " "))
	}
	return OK("the kernel supports all schedulers in use")
}

// vips checks that the manager holds the virtual IPs.
func (b Balance) vips(context.Context) Result {
	switch {
	case b.Setup.External || b.Paths.Sandboxed():
		return Skip("the manager holds no virtual IPs")
	case len(b.Setup.VIPs) == 0:
		return Warn("iwx-lb vip add IP", "there is no virtual IP yet")
	}
	missing := lists.Filter(b.Setup.Addrs(), func(addr netip.Addr) bool {
		_, held := b.Facts.Find(addr)
		return !held
	})
	if missing != nil {
		return Fail("to see why: iwx-cluster-setup status", "the manager does not hold %s", join(missing))
	}
	return OK("the manager holds %s", human.Count(len(b.Setup.VIPs), "virtual IP", "virtual IPs"))
}

// Listeners finds programs that use a port where HAProxy has to listen. The kernel's load balancer needs no port of its own.
func (b Balance) Listeners(ctx context.Context) Result {
	if !b.is("haproxy") {
		return Skip("no local service conflicts with %s", balancer(b.Setup))
	}
	var found []string
	for i := range b.Setup.Policies {
		service := b.Setup.Policies[i].Key()
		if side := lb.SidePort(service.Port()); b.SharePorts && side != 0 {
			service = netip.AddrPortFrom(service.Addr(), side)
		}
		owners := sockets.Owners(b.Sys, "tcp", service)
		if len(owners) == 0 || slices.ContainsFunc(owners, func(p sockets.Program) bool { return p.Name == "haproxy" }) {
			continue
		}
		if sockets.TryBind(ctx, service, unix.SO_REUSEPORT) == nil { // the program shares the port, as nginx with sites does
			continue
		}
		p := owners[0]
		found = append(found, fmt.Sprintf("%s (pid %d) uses port %d", p.Name, p.PID, service.Port()))
	}
	if found != nil {
		remedy := "make that program listen only on the server's own addresses"
		if !b.SharePorts {
			remedy += "; or, for ports below 10000: iwx-lb engine haproxy"
		}
		return Fail(remedy, "%s of a virtual IP, so HAProxy cannot listen there", strings.Join(found, ", "))
	}
	return OK("all ports that HAProxy needs are free")
}

// balancer names what balances, in messages.
func balancer(s lb.Setup) string {
	if s.External {
		return "an external balancer"
	}
	return s.Engine
}

// forwarding checks that the kernel forwards packets. With NAT, the nodes' answers come back
// through the manager.
func (b Balance) forwarding(context.Context) Result {
	if !b.is("ipvs") || b.Paths.Sandboxed() {
		return Skip("no policy uses nat")
	}
	var off []string
	for i := range b.Setup.Policies {
		p := &b.Setup.Policies[i]
		file, setting := "proc/sys/net/ipv4/ip_forward", "net.ipv4.ip_forward"
		if p.VIP.Is6() {
			file, setting = "proc/sys/net/ipv6/conf/all/forwarding", "net.ipv6.conf.all.forwarding"
		}
		if p.Forwarding == lb.NAT && b.readFile(file) == "0" && !slices.Contains(off, setting+"=1") {
			off = append(off, setting+"=1")
		}
	}
	if off != nil {
		return Fail("the manager's profile sets "+strings.Join(off, " ")+"; to see why it was not applied: iwx-cluster-setup status", "a policy uses nat, but IP forwarding is disabled")
	}
	return OK("IP forwarding is enabled")
}

func (b Balance) balancingContainer(ctx context.Context) Result {
	if b.is("haproxy") || b.Setup.External {
		return OK("%s also works in a container", balancer(b.Setup))
	}
	return b.container(ctx)
}

// balancedFirewall is the check firewall, for the ports of the policies alone instead of all that iwx may
// need.
func (b Balance) balancedFirewall(ctx context.Context) Result {
	s := b.Host
	s.Services = lists.Map(b.Setup.Policies, func(p lb.Policy) uint16 { return p.Port })
	if len(s.Services) == 0 {
		return Skip("no services are being balanced yet")
	}
	return s.Firewall(ctx)
}

// proxySELinux checks that SELinux lets HAProxy connect to any port.
func (b Balance) proxySELinux(context.Context) Result {
	switch enforces, module := host.SELinux(b.Sys); {
	case !b.is("haproxy") || b.Paths.Sandboxed():
		return Skip("SELinux does not apply here")
	case enforces && !module:
		return Fail(host.InstallPolicy, "SELinux is enforcing without the iwx policy module, so HAProxy cannot reach any server")
	}
	return OK("SELinux allows HAProxy to connect")
}
