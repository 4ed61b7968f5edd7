package preflight

import (
	"context"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/sys/host"
)

// ipvs looks for the kernel's load balancer, as a module or built in, and then for its tool.
func (h Host) ipvs(context.Context) Result {
	if h.Paths.Sandboxed() {
		return OwnRoot()
	}
	modules := "lib/modules/" + h.Facts.Kernel
	builtin := strings.Contains(h.readFile(modules+"/modules.builtin"), "/ip_vs.ko")
	if !builtin && !h.Exists("proc/net/ip_vs", modules+"/kernel/net/netfilter/ipvs/ip_vs.ko*") {
		return Warn("use a kernel with CONFIG_IP_VS, or another engine", "the kernel has no load balancing support (ip_vs)")
	}
	return h.CheckInstalled(host.IPVSAdm, "sbin/ipvsadm", "usr/sbin/ipvsadm")
}

// CheckInstalled checks that a program is installed: that a file below Sys matches one of the patterns. If not, the
// remedy is the package manager's command.
func (h Host) CheckInstalled(p host.Program, files ...string) Result {
	switch {
	case h.Paths.Sandboxed():
		return OwnRoot()
	case h.Exists(files...):
		return OK("%s is installed", p)
	case h.New && p != host.NFSClient && p != host.SSHD:
		return Skip("%s is not installed yet", p)
	}
	return Warn(h.Facts.OS.Family().InstallAndEnable(p), "%s is not installed", p)
}

// Exists reports whether a file matches one of the patterns below Sys.
func (h Host) Exists(patterns ...string) bool {
	for _, p := range patterns {
		p = filepath.Join(h.Sys, p)
		if _, err := os.Lstat(p); err == nil {
			return true
		}
		if found, err := filepath.Glob(p); err == nil && len(found) > 0 {
			return true
		}
	}
	return false
}
