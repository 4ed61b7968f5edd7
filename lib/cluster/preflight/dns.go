package preflight

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"strings"

	"iwx/lib/cluster/prereq"
	"iwx/lib/sys/host"
	"iwx/lib/sys/sockets"
)

// dnsPort is the port of name servers.
const dnsPort = 53

// dns looks for BIND, and for another program on its port. The manager's settings decide
// which servers serve zones. A node that does not know them yet assumes that it does.
func (h Host) dns(context.Context) Result {
	switch {
	case h.Paths.Sandboxed():
		return OwnRoot()
	case h.DNS.Provider == "none":
		return Skip("[dns] provider is none in %s", h.Paths.Config)
	}
	r := h.CheckInstalled(host.BIND, h.Facts.OS.Family().DNS.Config)
	leave := fmt.Sprintf("; or disable DNS management: [dns] provider = \"none\" in %s", h.Paths.Config)
	if r.Status == prereq.Skip {
		return r
	} else if r.Status != prereq.OK {
		r.Detail += ": this server cannot serve zones"
		r.Remedy += leave
		return r
	}
	// Does a program have port 53 of an address at which named has to listen? The stub of
	// systemd-resolved(8) does not conflict: no interface has 127.0.0.53.
	for _, a := range h.Facts.Addresses {
		if a.Addr().IsLinkLocalUnicast() {
			continue
		}
		at := netip.AddrPortFrom(a.Addr(), dnsPort)
		for _, transport := range []string{"udp", "tcp"} {
			for _, p := range sockets.Owners(h.Sys, transport, at) {
				proc := filepath.Join(h.Sys, fmt.Sprintf("proc/%d", p.PID))
				exe, _ := os.Readlink(filepath.Join(proc, "exe"))
				if p.Name == "named" || filepath.Base(exe) == "named" { // its threads have other names
					continue
				}
				// Disable its unit, which cgroups(7) tells.
				remedy := "stop it"
				group, _ := os.ReadFile(filepath.Join(proc, "cgroup"))
				for line := range strings.Lines(string(group)) {
					if unit := path.Base(strings.TrimSpace(line)); strings.HasSuffix(unit, ".service") {
						remedy = "systemctl disable --now " + unit
						break
					}
				}
				return Warn(remedy+leave,
					"port %d/%s on %s is in use by %s (pid %d), so BIND cannot listen there", dnsPort, transport, at.Addr(), p.Name, p.PID)
			}
		}
	}
	return OK("BIND is installed, and no other program uses port %d", dnsPort)
}
