package mailserver

import (
	"context"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/lb"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/sockets"
)

// Capacity holds the limits that follow from a server's memory and processors.
type Capacity struct {
	Sessions int // open IMAP connections
	CPUs     int
}

// capacityFor returns the limits for a server with this many bytes of memory, of which IMAP may take half. On the
// manager a connection is a process; on a node it is only a proxied socket.
func capacityFor(memory uint64, cpus int, manager bool) Capacity {
	const (
		least = 500
		most  = 12_000 // Clients stays below common limits on open files
	)
	each := uint64(128 << 10)
	if manager {
		each = 2 << 20
	}
	sessions := int(memory/2/each+50) / 100 * 100 // rounded, since a reboot can change the total slightly
	return Capacity{Sessions: min(max(sessions, least), most), CPUs: cpus}
}

// localCapacity returns the limits of this server.
func localCapacity(manager bool) Capacity {
	var info unix.Sysinfo_t
	_ = unix.Sysinfo(&info) // cannot fail
	return capacityFor(uint64(info.Totalram)*uint64(info.Unit), runtime.NumCPU(), manager)
}

// POP3 returns the limit on POP3 sessions.
func (c Capacity) POP3() int { return c.Sessions / 4 }

// SMTP returns the limit on sessions at each SMTP port, and on outgoing connections.
func (c Capacity) SMTP() int { return min(max(c.Sessions/10, 100), 500) }

// Clients returns the limit for Dovecot's shared services, to which every session and every smtpd can be connected.
func (c Capacity) Clients() int { return c.Sessions + c.POP3() + 6*c.SMTP() + 500 }

// LoginWorkers returns how many login processes of each protocol wait for clients.
func (c Capacity) LoginWorkers() int { return min(c.CPUs, 8) }

// LoginProcesses returns the limit on them. Each serves 1,000 connections, and half of all may be yet to log in.
func (c Capacity) LoginProcesses() int { return c.LoginWorkers() + 2*c.Sessions/1000 }

// Scanners returns how many rspamd workers scan mail.
func (c Capacity) Scanners() int { return min(max(c.CPUs/2, 1), 4) }

// inotifyLimit limits inotify instances per user. Every idle IMAP session needs one, and all run as the user mail.
// Without it, new mail is announced only every 30 s.
const inotifyLimit = "/proc/sys/fs/inotify/max_user_instances"

// raiseInotify raises that limit to what the sessions need. A container may not allow it: Loads then shows the lower limit.
func (c Capacity) raiseInotify() {
	if instances := inotifyInstances(); instances > 0 && instances < c.Sessions {
		_ = os.WriteFile(inotifyLimit, []byte(strconv.Itoa(c.Sessions)), 0o644)
	}
}

func inotifyInstances() int {
	text, _ := atomicfile.ReadText(inotifyLimit)
	n, _ := strconv.Atoi(strings.TrimSpace(text))
	return n
}

// Load is how much of a limit is in use.
type Load struct {
	What        string // "IMAP connections"
	Used, Limit int
	Raise       string // how to raise the limit
}

// Loads returns how close the manager below root is to its limits on connections. It is cheap and needs no
// privileges: it counts the sockets in /proc, whose entries for a port include proxied and not yet logged-in clients.
func Loads(ctx context.Context, root string) []Load {
	p := (&Applier{Root: root}).places()
	if !GuardEndpoints(root).Logins.IsValid() {
		return nil
	}
	config, _ := atomicfile.ReadText(p.config())
	open := connections(strings.Fields(setting(config, "listen")))
	c := localCapacity(true)
	local := filepath.Join(p.Dovecot, "local.conf")
	configured := func(fallback int, program string, args ...string) int {
		out, _ := command.Output(ctx, program, args...)
		out = strings.TrimSuffix(out, "\n}") // Dovecot 2.4 prints the whole section
		if n, err := strconv.Atoi(out[strings.LastIndexByte(out, ' ')+1:]); err == nil && n > 0 {
			return n
		}
		return fallback
	}
	var list []Load
	if used := open(143, 993); used > 0 {
		limit := configured(c.Sessions, "doveconf", "-c", p.config(), "service/imap/process_limit")
		list = append(list, Load{"IMAP connections", used, limit, "add memory to the manager, or raise process_limit of service imap in " + local})
		if instances := inotifyInstances(); instances > 0 && instances < limit {
			list = append(list, Load{"inotify instances for IMAP", used, instances, "sysctl fs.inotify.max_user_instances=" + strconv.Itoa(limit)})
		}
	}
	list = append(list, Load{"POP3 connections", open(110, 995), c.POP3(), "add memory to the manager"})
	if used := max(open(25), open(465), open(587)); used > 0 {
		limit := configured(c.SMTP(), "postconf", "-c", p.Postfix, "-h", "default_process_limit")
		list = append(list, Load{"SMTP connections", used, limit, "postconf default_process_limit=N && postfix reload"})
	}
	return list
}

// connections returns a function that counts the connections to ports, including their PROXY protocol twins. If the
// server listens only at some addresses, the connections to others are HAProxy's.
func connections(listen []string) func(ports ...uint16) int {
	byPort := map[uint16]int{}
	for _, at := range sockets.Connected() {
		if len(listen) == 0 || slices.Contains(listen, at.Addr().String()) {
			byPort[at.Port()]++
		}
	}
	return func(ports ...uint16) (count int) {
		for _, port := range ports {
			service, _ := lb.Lookup(strconv.Itoa(int(port)))
			count += byPort[port] + byPort[service.ProxyPort()]
		}
		return count
	}
}
