package mailserver

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/lb"
	"iwx/lib/mail"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/sockets"
)

// NearLimits returns the limits on connections of which the server below root has used 80% or more. It counts the
// sockets in /proc, which include proxied clients and those that have yet to log in, and asks Dovecot and Postfix only
// about protocols that are in use.
func NearLimits(ctx context.Context, root string, manager bool) []mail.Load {
	if !GuardEndpoints(root).Logins.IsValid() {
		return nil
	}
	p := PlacesAt(root)
	config, _ := atomicfile.ReadText(p.config())
	open := openConnections(strings.Fields(setting(config, "listen")))
	list := p.smtpLoads(ctx, open)
	for _, protocol := range []struct {
		name  string
		ports []uint16
	}{{"IMAP", []uint16{143, 993}}, {"POP3", []uint16{110, 995}}, {"ManageSieve", []uint16{lb.ManageSieve().Port}}} {
		if used := open.count(protocol.ports...); used > 0 {
			list = append(list, p.dovecotLoads(ctx, protocol.name, used, manager)...)
		}
	}
	if manager && open.count(143, 993, 110, 995) > 0 {
		list = append(list, p.accountLoad(ctx))
	}
	return slices.DeleteFunc(list, func(l mail.Load) bool { return l.Limit <= 0 || l.Used*5 < l.Limit*4 })
}

func (p Places) localConf() string { return filepath.Join(p.Dovecot, "local.conf") }

// dovecotFiles returns the files from which Dovecot may get its settings, and the directories in which more can appear.
func (p Places) dovecotFiles() []string {
	additions := filepath.Join(p.Dovecot, "conf.d")
	added, _ := filepath.Glob(filepath.Join(additions, "*.conf"))  // The patterns are valid.
	beside, _ := filepath.Glob(filepath.Join(p.Dovecot, "*.conf")) // local.conf, and what it is likely to include
	directories := lists.Filter([]string{p.Dovecot, additions}, atomicfile.Exists)
	return slices.Concat(directories, added, beside)
}

// dovecotNumber returns a numeric setting of Dovecot, or 0.
func (p Places) dovecotNumber(ctx context.Context, name string) int {
	out, _ := command.Recall(ctx, p.dovecotFiles(), "doveconf", "-c", p.config(), name)
	out = strings.TrimSuffix(out, "\n}") // Dovecot 2.4 prints the whole section
	n, _ := strconv.Atoi(out[strings.LastIndexByte(out, ' ')+1:])
	return n
}

// dovecotLoads returns the limits of a protocol. On the manager a connection takes a process; on a node it stays with
// a login process.
func (p Places) dovecotLoads(ctx context.Context, protocol string, used int, manager bool) []mail.Load {
	service := strings.ToLower(protocol)
	if !manager {
		service += "-login"
	}
	limit := p.dovecotNumber(ctx, "service/"+service+"/process_limit")
	if !manager {
		limit *= p.dovecotNumber(ctx, "service/"+service+"/client_limit")
	}
	list := []mail.Load{{What: protocol + " connections", Used: used, Limit: limit, Raise: "add memory, or raise process_limit of service " + service + " in " + p.localConf()}}
	if instances := inotifyInstances(); service == "imap" && instances < limit {
		list = append(list, mail.Load{What: "inotify instances for IMAP", Used: used, Limit: instances, Raise: "sysctl fs.inotify.max_user_instances=" + strconv.Itoa(limit)})
	}
	return list
}

// accountLoad returns the account with the most sessions of one protocol from one address.
func (p Places) accountLoad(ctx context.Context) mail.Load {
	out, _ := command.Output(ctx, "doveadm", "-c", p.config(), "-f", "tab", "who", "-1")
	sessions := map[string]int{}
	for line := range strings.Lines(out) {
		if cells := strings.Fields(line); len(cells) > 3 && strings.Contains(cells[0], "@") { // account, protocol, PID and address
			sessions[strings.ToUpper(cells[1])+" connections of "+cells[0]+" from "+cells[3]]++
		}
	}
	const name = "mail_max_userip_connections"
	what := busiest(sessions)
	return mail.Load{What: what, Used: sessions[what], Limit: p.dovecotNumber(ctx, name), Raise: "raise " + name + " in " + p.localConf()}
}

// smtpLoads returns the limits on the busiest SMTP port, and on its busiest client.
func (p Places) smtpLoads(ctx context.Context, open connections) []mail.Load {
	const total, perClient = "default_process_limit", "smtpd_client_connection_count_limit"
	used := max(open.count(25), open.count(465), open.count(587))
	if used == 0 {
		return nil
	}
	values, _ := p.values(ctx, total, perClient, "mynetworks")
	load := func(what string, used int, name string) mail.Load {
		limit, _ := strconv.Atoi(values[name])
		return mail.Load{What: what, Used: used, Limit: limit, Raise: "postconf " + name + "=N && postfix reload"}
	}
	clients := map[string]int{}
	for _, port := range []uint16{25, 465, 587} {
		for _, client := range open[port] {
			if !slices.ContainsFunc(strings.Fields(values["mynetworks"]), func(network string) bool { return inNetwork(client.String(), network) }) {
				clients["SMTP connections from "+client.String()+" to port "+strconv.Itoa(int(port))]++
			}
		}
	}
	what := busiest(clients)
	return []mail.Load{load("SMTP connections", used, total), load(what, clients[what], perClient)}
}

// busiest returns the key with the highest count, or "".
func busiest(counts map[string]int) string {
	return slices.MaxFunc(append(slices.Sorted(maps.Keys(counts)), ""), func(a, b string) int { return cmp.Compare(counts[a], counts[b]) })
}

// connections are the addresses of the connected clients, by the server's port.
type connections map[uint16][]netip.Addr

// openConnections returns the connections to some addresses, or to all. Those to other addresses are HAProxy's.
func openConnections(listen []string) connections {
	open := connections{}
	for local, remote := range sockets.Connected() {
		if len(listen) == 0 || slices.Contains(listen, local.Addr().String()) {
			open[local.Port()] = append(open[local.Port()], remote.Addr())
		}
	}
	return open
}

// count returns the number of connections to some ports.
func (open connections) count(ports ...uint16) (count int) {
	for _, port := range ports {
		count += len(open[port])
	}
	return count
}
