package mailserver

import (
	"os"
	"runtime"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/atomicfile"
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

// SMTP returns the limit on sessions at each SMTP port, on outgoing connections, and on ManageSieve sessions.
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

// raiseInotify raises that limit to what the sessions need. A container may not allow it: NearLimits then shows the lower limit.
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
