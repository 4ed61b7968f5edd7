package preflight

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/lb"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/sockets"
)

// NameNetwork is the check of the network between the manager and a node, whose name
// follows.
const NameNetwork = "network"

// PathResult lists the packets that passed between the manager and one node in a test
// of the network (cluster.PathTest).
type PathResult struct {
	Node string // its name

	// Unknown reports why nothing is known of the node, and Remedy what to do about
	// it; both are "" if it took part.
	Unknown, Remedy string

	Sent   []netip.Addr // the virtual addresses of the path test
	Out    []netip.Addr // those of them with which, as their source, the node's packets came
	In     []netip.Addr // those of them to which the manager's packets came
	OwnOut bool         // the node's packets came that had its own address as their source
	OwnIn  bool         // the manager's came that were for the node's own address
}

// pathResult returns the result for one node.
func (b Balance) pathResult(node string, found []PathResult, failed error) Result {
	i := slices.IndexFunc(found, func(c PathResult) bool { return c.Node == node })
	switch {
	case failed != nil:
		return warn("", "cannot test it: %v", failed)
	case i < 0:
		return skip("%s is no longer a member", node)
	case found[i].Unknown != "":
		return warn(found[i].Remedy, "cannot test it: %s", found[i].Unknown)
	}
	c := &found[i]
	out, in := missing(c.Sent, c.Out), missing(c.Sent, c.In)
	const open = "allow UDP port 9 through any firewalls between the servers while the test runs"
	switch {
	case len(out) > 0 && !c.OwnOut:
		return warn(open, "no packets from %s arrive, even with its own source address, so foreign addresses could not be tested", node)
	case len(out) > 0:
		return b.filtered(out, "use NAT: iwx-lb edit SERVICE --forwarding nat; or switch the engine: iwx-lb engine haproxy",
			fmt.Sprintf("packets from %s with source %s do not arrive: the network filters foreign source addresses, so clients would get no response", node, join(out, ", ")))
	case len(in) > 0 && !c.OwnIn:
		return warn(open, "no packets reach %s, even at its own address, so virtual IPs could not be tested", node)
	case len(in) > 0:
		return b.filtered(in, "use a tunnel: iwx-lb edit SERVICE --forwarding tun; or switch the engine: iwx-lb engine haproxy",
			fmt.Sprintf("packets that the manager forwards to %s for %s do not arrive: the network filters foreign addresses", node, join(in, ", ")))
	}
	return ok("packets with %s pass to and from %s", join(c.Sent, ", "), node)
}

// filtered is a failure where direct routing is in use, or about to be, and a
// warning where it is not.
func (b Balance) filtered(vips []netip.Addr, remedy, detail string) Result {
	used := func(p lb.Policy) bool { return b.Setup.KeepsVIP(&p) && slices.Contains(vips, p.VIP) }
	if len(b.Setup.Policies) > 0 && !slices.ContainsFunc(b.Setup.Policies, used) {
		return warn("", "%s; no policy needs it", detail)
	}
	return fail(remedy, "%s", detail)
}

// missing returns the addresses that were sent and did not arrive.
func missing(sent, arrived []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(sent), func(a netip.Addr) bool { return slices.Contains(arrived, a) })
}

func join(addrs []netip.Addr, separator string) string {
	return lists.Join(addrs, separator, netip.Addr.String)
}

// firewall names the firewall that drops packets here, and the ports that it must
// accept. Whether it does, only a connection from another server shows: a node's
// --manager tries the API, and load balancing checks the services.
func (h Host) firewall(ctx context.Context) Result {
	if h.Paths.Sandboxed() {
		return ownRoot()
	}
	ports := h.openPorts(ctx)
	if state, err := h.Command(ctx, "firewall-cmd", "--state"); err == nil && strings.HasPrefix(string(state), "running") {
		return h.firewalld(ctx, ports)
	}
	// ufw writes rules of iptables, and iptables those of nftables, so each comes before what it is built on.
	for _, f := range []struct{ name, status, active, open string }{
		{"ufw", "ufw status", `(?m)^Status: active`, "ufw allow " + strings.Join(ports, " && ufw allow ")},
		{"iptables", "iptables -S INPUT", `(?m)^-P INPUT DROP|^-A INPUT -j (DROP|REJECT)`, ""},
		// A chain of incoming packets that drops by its policy, or by its last rule.
		{"nftables", "nft list ruleset", `hook input.*policy drop|hook input.*(\n\t\t.*)*\n\t\t(counter packets \d+ bytes \d+ )?(drop|reject.*)\n\t}`, ""},
	} {
		command := strings.Fields(f.status)
		out, err := h.Command(ctx, command[0], command[1:]...)
		if err == nil && regexp.MustCompile(f.active).Match(out) {
			return warn("make sure that it does: "+cmp.Or(f.open, f.status), "%s is active and must accept %s", f.name, strings.Join(ports, " "))
		}
	}
	return ok("no local firewall drops incoming packets")
}

// firewalld returns the result of the firewall that Enterprise Linux has on from the start. Its service http opens a
// port too, but does not list it; to open that twice does no harm.
func (h Host) firewalld(ctx context.Context, ports []string) Result {
	list, err := h.Command(ctx, "firewall-cmd", "--list-ports")
	if err != nil {
		return warn("firewall-cmd --list-ports", "cannot list the ports that firewalld opens: %v", err)
	}
	opened := strings.Fields(string(list))
	closed := slices.DeleteFunc(slices.Clone(ports), func(port string) bool { return slices.Contains(opened, port) })
	if len(closed) == 0 {
		return ok("firewalld accepts %s", strings.Join(ports, " "))
	}
	return warn("firewall-cmd --permanent --add-port="+strings.Join(closed, " --add-port=")+" && firewall-cmd --reload",
		"firewalld is active and must accept %s", strings.Join(closed, " "))
}

const nfsPort = 2049

// openPorts returns the ports that others connect to, such as 53/udp: on every server those of the services and DNS,
// on the manager and its standby also those of the API, NFS and the database.
func (h Host) openPorts(ctx context.Context) (ports []string) {
	services := h.Services
	if services == nil {
		for _, service := range lb.Proxiable() {
			services = append(services, service.Port)
			if port := service.ProxyPort(); port != 0 && h.Role == Node { // where HAProxy connects to it
				services = append(services, port)
			}
		}
		if h.DNS.Provider != "none" {
			ports = []string{"53/tcp", "53/udp"}
		}
		if h.Role == Manager || h.Standby {
			services = append(services, nfsPort, cmp.Or(h.Port, 2480))
		}
		if port := h.databasePort(ctx); port != 0 {
			services = append(services, port)
		}
	}
	for _, port := range slices.Compact(slices.Sorted(slices.Values(services))) {
		ports = append(ports, fmt.Sprintf("%d/tcp", port))
	}
	return ports
}

// databasePort returns the port at which this server has the databases of sites, or will after a takeover; else 0.
func (h Host) databasePort(ctx context.Context) uint16 {
	var text string
	switch {
	case h.Role == Manager && h.Database.Server != "" && h.Database.Login == "":
		_, text = h.Database.Endpoint()
	case h.Replica: // a standby does not have the manager's settings
		out, _ := h.Command(ctx, "mariadb", "-NBe", "SELECT @@port")
		text = cmp.Or(strings.TrimSpace(string(out)), "3306")
	}
	port, _ := strconv.ParseUint(text, 10, 16)
	return uint16(port)
}

// daemonProgram has the port after an earlier setup, and does not prevent another one.
const daemonProgram = "iwx-queued"

// ports binds the API's port for a moment, as the daemon will. An address that is not up
// yet does not look like a port that is taken.
func (h Host) ports(ctx context.Context) Result {
	addr := netip.AddrPortFrom(h.QuorumIP, h.Port)
	err := sockets.TryBind(ctx, addr)
	if err == nil {
		return ok("port %d is free on %s", h.Port, h.QuorumIP)
	}
	owners := sockets.Owners(h.Sys, "tcp", addr)
	switch {
	case !errors.Is(err, unix.EADDRINUSE):
		return fail("", "cannot listen on %s: %v", addr, err)
	case len(owners) == 0:
		return fail(fmt.Sprintf("ss -ltnp 'sport = :%d'", addr.Port()),
			"port %d on %s is in use by another program", addr.Port(), addr.Addr())
	case h.Existing.Same && slices.ContainsFunc(owners, func(p sockets.Program) bool { return p.Name == daemonProgram }):
		// The daemon shares its socket with iwx-api, and either may be listed first.
		return ok("%s is listening on %s", daemonProgram, addr)
	}
	return fail(fmt.Sprintf("stop it, or set [cluster] port in %s", h.Paths.Config),
		"port %d on %s is in use by %s (pid %d)", addr.Port(), addr.Addr(), owners[0].Name, owners[0].PID)
}
