package preflight

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/lb"
	"iwx/lib/sys/host"
)

// clockSync asks the kernel whether the clock is synchronised: every time daemon
// reports that to it, adjtimex(2).
func (h Host) clockSync(context.Context) Result {
	var t unix.Timex
	if _, err := unix.Adjtimex(&t); err != nil {
		return Warn(h.syncClock(), "cannot tell whether the clock is synchronised: adjtimex: %v", err)
	}
	return h.clockResult(t.Status)
}

func (h Host) clockResult(status int32) Result {
	if status&unix.STA_UNSYNC != 0 {
		return Warn(h.syncClock(), "the clock is not synchronised")
	}
	return OK("the clock is synchronised")
}

// syncClock returns the command that synchronises the clock. timedatectl
// set-ntp needs D-Bus and an installed service that it can enable; a minimal
// Debian has neither.
func (h Host) syncClock() string {
	if h.Facts.Container != "" {
		return "synchronise the clock of this container's host"
	}
	bin := func(program string) []string { return []string{"usr/sbin/" + program, "sbin/" + program} }
	for _, d := range []struct {
		files   []string
		program host.Program
		look    string // the command that shows its state, where it already runs
	}{
		{bin("chronyd"), host.Chrony, "chronyc sources"},
		{bin("ntpd"), host.NTPD, "ntpq -p"},
		{[]string{"usr/lib/systemd/systemd-timesyncd", "lib/systemd/systemd-timesyncd"}, host.Timesyncd, "journalctl -u systemd-timesyncd"},
	} {
		if !h.Exists(d.files...) {
			continue
		}
		return "systemctl enable --now " + h.Facts.OS.Family().Unit(d.program) + "; if it is already running: " + d.look
	}
	family := h.Facts.OS.Family()
	return family.InstallAndEnable(family.Clock)
}

// The kernel's settings for the ports of outgoing connections
// (Documentation/networking/ip-sysctl.rst).
const (
	sourceRangeFile = "proc/sys/net/ipv4/ip_local_port_range"
	reservedFile    = "proc/sys/net/ipv4/ip_local_reserved_ports"
)

// sourcePorts checks whether an outgoing connection can take a port on which the
// cluster listens: the listener could then not start while the connection lasts. The
// kernel's default range begins at 32768, above all of them. Busy servers often widen
// it down to 1024.
func (h Host) sourcePorts(context.Context) Result {
	if h.Paths.Sandboxed() {
		return OwnRoot()
	}
	bounds := strings.Fields(h.readFile(sourceRangeFile))
	if len(bounds) != 2 {
		return Skip("the kernel has no %s", "/"+sourceRangeFile)
	}
	low, err1 := strconv.Atoi(bounds[0])
	high, err2 := strconv.Atoi(bounds[1])
	if err1 != nil || err2 != nil {
		return Warn("", "/%s contains %q instead of two ports", sourceRangeFile, strings.Join(bounds, " "))
	}

	// From 1024 up, iwx and its services listen on these ports. The kernel assigns none below that.
	var ports []int
	if h.Role == Manager {
		ports = append(ports, int(h.Port))
	}
	if h.EndpointPort != 0 {
		ports = append(ports, int(h.EndpointPort))
	}
	for _, port := range lb.ProxyPorts(lb.Proxiable()) {
		ports = append(ports, int(port))
	}
	slices.Sort(ports)
	reserved := strings.TrimSpace(h.readFile(reservedFile))
	var open []string
	for _, port := range slices.Compact(ports) {
		if port >= low && port <= high && !isReserved(reserved, port) {
			open = append(open, strconv.Itoa(port))
		}
	}
	if open == nil {
		return OK("outgoing connections cannot occupy the cluster's ports")
	}
	unreserved := strings.Join(open, ",")
	reservation := unreserved
	if reserved != "" {
		reservation = reserved + "," + unreserved
	}
	return Warn(fmt.Sprintf("echo net.ipv4.ip_local_reserved_ports=%s >/etc/sysctl.d/90-reserved.conf && sysctl --system", reservation),
		"outgoing connections can occupy the cluster's ports: %s (ip_local_port_range is %d-%d)", unreserved, low, high)
}

// isReserved reports whether a port is in a list such as "2480,10000-10999".
func isReserved(list string, port int) bool {
	for part := range strings.SplitSeq(list, ",") {
		from, to, isRange := strings.Cut(strings.TrimSpace(part), "-")
		if !isRange {
			to = from
		}
		low, err1 := strconv.Atoi(from)
		high, err2 := strconv.Atoi(to)
		if err1 == nil && err2 == nil && port >= low && port <= high {
			return true
		}
	}
	return false
}
