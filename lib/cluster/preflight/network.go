package preflight

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/converge/firewall"
	"iwx/lib/lb"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/sockets"
)

// NameNetwork is the check of the network between the manager and a node, whose name
// follows.
const NameNetwork = "network"

func join(addrs []netip.Addr) string { return lists.Join(addrs, " ", netip.Addr.String) }

// Firewall names the firewall that drops packets here, and the ports that it must accept. For ufw and firewalld, the
// remedy has the missing rules.
func (h Host) Firewall(ctx context.Context) Result {
	if h.Paths.Sandboxed() {
		return OwnRoot()
	}
	ports := h.openPorts(ctx)
	if admits := firewall.UFW(h.Sys); admits != nil {
		return h.missingRules(ctx, "ufw", admits, ufwCommand, "ufw allow %s", "ufw allow from %[2]s to any port %s proto %s")
	}
	if state, err := h.Command(ctx, "firewall-cmd", "--state"); err == nil && strings.HasPrefix(string(state), "running") {
		return h.firewalld(ctx)
	}
	// iptables writes rules of nftables, so it comes first.
	for _, f := range []struct{ name, status, active string }{
		{"iptables", "iptables -S INPUT", `(?m)^-P INPUT DROP|^-A INPUT -j (DROP|REJECT)`},
		// A chain of incoming packets that drops by its policy, or by its last rule.
		{"nftables", "nft list ruleset", `hook input.*policy drop|hook input.*(\n\t\t.*)*\n\t\t(counter packets \d+ bytes \d+ )?(drop|reject.*)\n\t}`},
	} {
		command := strings.Fields(f.status)
		out, err := h.Command(ctx, command[0], command[1:]...)
		if err == nil && regexp.MustCompile(f.active).Match(out) {
			return Warn("make sure that it does: "+f.status, "%s is active and must accept %s", f.name, strings.Join(ports, " "))
		}
	}
	return OK("no local firewall drops incoming packets")
}

// firewalld reads the ports, services and rich rules of the default zone, and the sources of the trusted one.
func (h Host) firewalld(ctx context.Context) Result {
	zone, err := h.Command(ctx, "firewall-cmd", "--list-all")
	if err != nil {
		return Warn("firewall-cmd --list-all", "cannot list the ports that firewalld opens: %v", err)
	}
	trusted, _ := h.Command(ctx, "firewall-cmd", "--zone=trusted", "--list-sources")
	services := map[string]string{
		"25": "smtp", "53": "dns", "80": "http", "110": "pop3", "143": "imap", "443": "https", "465": "smtps", "587": "smtp-submission",
		"993": "imaps", "995": "pop3s", "2049": "nfs", "3306": "mysql", "4190": "managesieve",
	}
	admits := func(port string, from netip.Addr) bool {
		number, protocol, _ := strings.Cut(port, "/")
		words, sources := strings.Fields(string(zone)), strings.Fields(string(trusted))
		for _, rule := range regexp.MustCompile(`source address="(\S+)" (port port="`+number+`" protocol="`+protocol+`" )?accept`).FindAllStringSubmatch(string(zone), -1) {
			sources = append(sources, rule[1])
		}
		return slices.Contains(words, port) || slices.Contains(words, services[number]) || slices.ContainsFunc(sources, func(source string) bool {
			return slices.ContainsFunc(conf.Prefixes(source), func(p netip.Prefix) bool { return p.Contains(from) })
		})
	}
	return h.missingRules(ctx, "firewalld", admits, firewalldCommand,
		"--add-port=%s", "--add-rich-rule='rule family=%s source address=%s port port=%s protocol=%s accept'")
}

func ufwCommand(rules []string) string { return strings.Join(rules, " && ") }

// firewalldCommand returns the command that applies options of firewall-cmd(1), which takes only one kind of them at a time.
func firewalldCommand(options []string) string {
	var commands []string
	for _, kind := range []string{"--add-port=", "--add-rich-rule="} {
		ofKind := lists.Filter(options, func(option string) bool { return strings.HasPrefix(option, kind) })
		if len(ofKind) > 0 {
			commands = append(commands, "firewall-cmd --permanent "+strings.Join(ofKind, " "))
		}
	}
	commands = append(commands, "firewall-cmd --reload")
	return strings.Join(commands, " && ")
}

// missingRules returns the rules that a firewall lacks. It opens internal ports only to the cluster. The format public
// takes a port, and internal takes an IP version, a source, a port number and a protocol. join turns the rules into a command.
func (h Host) missingRules(ctx context.Context, name string, admits firewall.Admits, join func([]string) string, public, internal string) Result {
	private := []uint16{firewall.NFS, h.databasePort(ctx)}
	private = append(private, lists.Map(lb.Proxiable(), lb.Service.ProxyPort)...)
	var checked, closed, rules []string
	for _, port := range h.openPorts(ctx) {
		number, protocol, _ := strings.Cut(port, "/")
		isInternal, isAPI := slices.ContainsFunc(private, func(p uint16) bool { return fmt.Sprint(p) == number }), number == fmt.Sprint(h.Port)
		peers := lists.Map(h.peers(), host.Single)
		if clients, limited := h.Limited[port]; limited {
			isInternal, peers = true, clients
		} else if !isInternal && (!isAPI || len(peers) == 0) {
			peers = []netip.Prefix{{}}
		}
		for _, source := range peers {
			rule, peer := fmt.Sprintf(public, port), source.Addr()
			if source.IsSingleIP() {
				source = h.networkOf(peer)
			}
			if isInternal {
				rule = fmt.Sprintf(internal, map[bool]string{true: "ipv4", false: "ipv6"}[peer.Is4()], source, number, protocol)
			}
			if checked = append(checked, port); !admits(port, peer) && !slices.Contains(rules, rule) {
				closed, rules = append(closed, port), append(rules, rule)
			}
		}
	}
	if rules == nil {
		return OK("%s accepts %s", name, strings.Join(slices.Compact(checked), " "))
	}
	return Warn(join(rules), "%s is active and must accept %s", name, strings.Join(slices.Compact(closed), " "))
}

// peers returns the addresses of the other servers. Before there are any, an address in the private network stands in.
func (h Host) peers() []netip.Addr {
	list := slices.Concat(h.Peers, h.Checkers)
	for _, a := range h.Facts.Addresses {
		if list == nil && h.Services == nil && !h.networkOf(a.Addr()).IsSingleIP() && (!h.QuorumIP.IsValid() || a.Prefix.Contains(h.QuorumIP)) {
			list = append(list, a.Addr())
		}
	}
	return list
}

// networkOf returns the private segment that this server shares with a peer, or else the peer alone.
func (h Host) networkOf(peer netip.Addr) netip.Prefix {
	for _, a := range h.Facts.Addresses {
		if peer.IsPrivate() && a.Prefix.Contains(peer) && !a.Prefix.IsSingleIP() {
			return a.Prefix.Masked()
		}
	}
	return host.Single(peer)
}

// openPorts returns the ports that others connect to, such as 53/udp: on every server those of the services and DNS,
// on the manager and its standby also those of the API, NFS and the database.
func (h Host) openPorts(ctx context.Context) (ports []string) {
	services := h.Services
	if services == nil {
		for _, service := range lb.Proxiable() {
			if !h.mayServe(service) {
				continue
			}
			services = append(services, service.Port)
			if h.Role == Node { // HAProxy connects to its relay.
				services = append(services, service.ProxyPort())
			}
		}
		if h.DNS.Provider != "none" && h.usage().Zones {
			ports = []string{"53/tcp", "53/udp"}
		}
		if h.Role == Manager || h.Standby {
			services = append(services, firewall.NFS, cmp.Or(h.Port, 2480))
		}
		if port := h.databasePort(ctx); port != 0 {
			services = append(services, port)
		}
	}
	for _, port := range slices.Compact(slices.Sorted(slices.Values(services))) {
		ports = append(ports, fmt.Sprintf("%d/tcp", port))
	}
	return append(ports, slices.Sorted(maps.Keys(h.Limited))...)
}

// mayServe reports whether clients are expected at a service. Every cluster is taken to serve the web.
func (h Host) mayServe(service lb.Service) bool {
	usage := h.usage()
	isMail := slices.Contains(lb.MailPorts(), service.Port)
	return !isMail || usage.Mail || slices.Contains(usage.Ports, service.Port)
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
		return OK("port %d is free on %s", h.Port, h.QuorumIP)
	}
	owners := sockets.Owners(h.Sys, "tcp", addr)
	switch {
	case !errors.Is(err, unix.EADDRINUSE):
		return Fail("", "cannot listen on %s: %v", addr, err)
	case len(owners) == 0:
		return Fail(fmt.Sprintf("ss -ltnp 'sport = :%d'", addr.Port()),
			"port %d on %s is in use by another program", addr.Port(), addr.Addr())
	case h.Existing.Same && slices.ContainsFunc(owners, func(p sockets.Program) bool { return p.Name == daemonProgram }):
		// The daemon shares its socket with iwx-api, and either may be listed first.
		return OK("%s is listening on %s", daemonProgram, addr)
	}
	return Fail(fmt.Sprintf("stop it, or set [cluster] port in %s", h.Paths.Config),
		"port %d on %s is in use by %s (pid %d)", addr.Port(), addr.Addr(), owners[0].Name, owners[0].PID)
}
