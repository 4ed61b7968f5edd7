package preflight

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster/prereq"
	"iwx/lib/converge/storage"
	"iwx/lib/lb/vip"
	"iwx/lib/sys/command"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Role is the role that a server has or will have.
type Role string

// The roles.
const (
	Manager Role = "manager"
	Node    Role = "node"
)

// MinFree is the room in bytes that state, journal and output of commands need
// at the start.
const MinFree = 256 << 20

// Host describes the server that the probes check. Tests describe an imagined one.
type Host struct {
	Paths    host.Paths
	Facts    host.Facts
	Role     Role
	QuorumIP netip.Addr // the manager's, and the zero value on a node
	AddsIP   bool       // iwx adds the quorum IP if no interface has it
	Port     uint16     // of the manager's API, as in iwx.toml
	// EndpointPort is the port of the health endpoint, as in iwx.toml.
	EndpointPort uint16
	Existing     Existing // what the state file says that this server is
	Storage      conf.Storage
	Homes        string // the directory that the homes of sites are made in, "" for none
	DNS          conf.DNS
	Database     conf.Database
	Standby      bool         // this node can replace the manager
	Replica      bool         // and has a replica of its databases
	WebServer    string       // [site] web_server of iwx.toml, "" for the installed one
	New          bool         // the server is being set up, and gets its programs from iwx-cluster-setup later
	Checkers     []netip.Addr // from which the manager checks the services of this node
	Alone        bool         // the administrator has named no quorum IP, so it is the server's own address
	Peers        []netip.Addr // the other servers, as far as they are known
	Services     []uint16     // the only ports that the firewall must allow; nil: all that iwx may need

	// Uses limits the checks to what the cluster needs. If it is nil, they cover all that any cluster may need.
	Uses *prereq.Usage

	// Limited has the ports of the optional features that are in use, such as "5405/udp", and who connects to each.
	Limited map[string][]netip.Prefix

	// Sys holds proc, sys and sbin; "/" but in tests.
	Sys string
	// Command runs a program and returns its standard output. A program that
	// is not there is an error that wraps exec.ErrNotFound.
	Command command.Func
	// ProbeAddress asks the link who else holds an address, see host.ProbeAddress.
	ProbeAddress func(ctx context.Context, link string, addr netip.Addr) (net.HardwareAddr, error)
	// SiteProbes returns the probes of the programs that sites need. It is siteprobes.Of, or nil to leave them out.
	SiteProbes func(Host) []Probe

	MountPointsInUse bool // by the storage that Storage is going to replace
	Restores         bool // the server is going to continue an existing cluster
}

// Existing is the role and cluster that an earlier setup gave this server.
type Existing struct {
	Role    Role   // "" for none
	Cluster string // name, for the message
	Same    bool   // this setup asks for the same role again
}

// Probes returns the probes for the role and the usage, in the order in which to show them.
func (h Host) Probes() []Probe {
	probes := []Probe{
		{prereq.NameRoot, h.root}, {prereq.NameSystemd, h.systemd}, {prereq.NameOS, h.os}, {prereq.NameState, h.state},
	}
	if h.Role == Manager {
		probes = append(probes, Probe{prereq.NameAddresses, h.addresses}, Probe{prereq.NameQuorumIP, h.quorumIP}, Probe{prereq.NamePorts, h.ports})
	}
	probes = append(probes, Probe{prereq.NameDisk, h.disk}, Probe{prereq.NameClockSync, h.clockSync}, Probe{prereq.NameSourcePorts, h.sourcePorts},
		Probe{prereq.NameContainer, h.container}, Probe{prereq.NameFirewall, h.Firewall}, Probe{prereq.NameSELinux, h.selinux}, Probe{prereq.NameBans, h.bans})
	// A manager exports the shared storage. If an external server does, it mounts that like the
	// nodes.
	if h.Role == Manager && h.Storage.Server == "" {
		probes = append(probes, Probe{prereq.NameNFSServer, h.nfsServer}, Probe{prereq.NameStorage, h.shares})
	} else {
		probes = append(probes, Probe{prereq.NameNFSClient, h.nfsClient}, Probe{prereq.NameStorage, h.mounts})
	}
	if h.SiteProbes != nil {
		probes = append(probes, h.SiteProbes(h)...)
	}
	probes = append(probes, Probe{prereq.NameDNS, h.dns})
	if h.Role == Manager {
		probes = append(probes, Probe{prereq.NameIPVS, h.ipvs})
	}
	return lists.Filter(probes, func(p Probe) bool { return h.usage().Needs(p.Name) })
}

// usage returns the parts of iwx that the checks cover.
func (h Host) usage() prereq.Usage {
	if h.Uses == nil {
		return prereq.Everything()
	}
	return *h.Uses
}

// PrerequisiteWarnings returns warnings if PHP-FPM is missing, sshd(8) does not serve users of sites, or BIND cannot
// serve zones on port 53.
func (h Host) PrerequisiteWarnings(ctx context.Context, limit time.Duration) []prereq.Check {
	names := []string{prereq.NamePHP, prereq.NameSFTP, prereq.NameDNS}
	probes := slices.DeleteFunc(h.Probes(), func(p Probe) bool { return !slices.Contains(names, p.Name) })
	checks := Run(ctx, probes, limit)
	return slices.DeleteFunc(checks, func(c prereq.Check) bool { return c.Status != prereq.Warn || c.Remedy == "" }) // no remedy: the check did not end in time
}

// OwnRoot is the result of probes that do not apply with a root directory of its own.
func OwnRoot() Result { return Skip("using an alternate root directory") }

func (h Host) root(context.Context) Result {
	switch {
	case h.Paths.Sandboxed():
		return OK("using an alternate root directory: %s", h.Paths.Root)
	case h.Facts.UID != 0:
		return Fail("run it as root: sudo iwx-cluster-setup …", "the effective user id is %d", h.Facts.UID)
	}
	return OK("running as root")
}

func (h Host) systemd(context.Context) Result {
	switch {
	case h.Paths.Sandboxed():
		return OwnRoot()
	case !h.Facts.Systemd:
		return Warn("start iwx-queued with this system's service manager", "systemd is not PID 1 here")
	}
	return OK("systemd is PID 1")
}

// os warns of a distribution that iwx does not know, and refuses a release that is too old.
func (h Host) os(context.Context) Result {
	family := h.Facts.OS.Family()
	switch {
	case h.Facts.OS.ID == "" || h.Facts.OS.ID == "linux":
		return Warn("", "cannot identify this system: no os-release file")
	case !h.Facts.OS.Known():
		return Warn("", "%s is not supported; iwx will look for files and packages as on %s", h.Facts.OS, family.Name)
	case h.Facts.OS.Old():
		return Fail(fmt.Sprintf("use %s %d or later", family.Name, family.Oldest), "%s is too old: its packages are missing features that iwx needs", h.Facts.OS)
	}
	return OK("%s, %s, Linux %s", h.Facts.OS, h.Facts.Arch, h.Facts.Kernel)
}

// state checks that the server belongs to no other cluster.
func (h Host) state(context.Context) Result {
	e := h.Existing
	switch {
	case e.Role == "":
		return OK("not part of a cluster yet")
	case e.Same:
		return OK("already set up as the %s of %s", e.Role, e.Cluster)
	}
	return Fail("iwx-cluster-setup reset", "already the %s of cluster %s", e.Role, e.Cluster)
}

// addresses checks that the server has an address, and that the cluster uses its private network. Services cannot
// use link-local addresses, and loopback ones only with a root directory of its own.
func (h Host) addresses(context.Context) Result {
	var usable []string
	var private netip.Addr
	here, inSegment := false, false
	for _, a := range h.Facts.Addresses {
		if a.Addr().IsLinkLocalUnicast() || a.Loopback && !h.Paths.Sandboxed() {
			continue
		}
		usable = append(usable, a.Prefix.String())
		here = here || a.Addr() == h.QuorumIP
		inSegment = inSegment || a.Addr() != h.QuorumIP && a.Prefix.Contains(h.QuorumIP)
		if a.Addr().Is4() && a.Addr().IsPrivate() {
			private = a.Addr()
		}
	}
	list := strings.Join(usable, " ")
	switch {
	case h.New && !h.Alone && host.IsPublic(h.QuorumIP) && private.IsValid() && !inSegment:
		return Fail("choose an unused address in the private network; for a single server, omit --quorum-ip",
			"the quorum IP %s is a public address, but the nodes should use the private network of %s", h.QuorumIP, private)
	case !here && h.AddsIP && len(usable) > 0, here && !h.Paths.Sandboxed():
	case len(usable) < 2:
		return Fail("ip address add ADDRESS/BITS dev DEVICE",
			"a manager needs two addresses, the quorum IP and its own; found: %s", cmp.Or(list, "none"))
	case !here:
		return Fail("use one of these addresses: iwx-cluster-setup manager --quorum-ip IP", "%s is not one of %s", h.QuorumIP, list)
	}
	return OK("%s", list)
}

// quorumIP checks that this server has the quorum IP or can add it, and that no other host on the link has it.
func (h Host) quorumIP(ctx context.Context) Result {
	if !h.QuorumIP.IsValid() {
		return Fail("iwx-cluster-setup manager --quorum-ip IP", "no quorum IP specified")
	}
	a, found := h.Facts.Find(h.QuorumIP)
	switch {
	case !found && h.AddsIP:
		if err := vip.Usable(ctx, h.Facts.Addresses, h.QuorumIP, h.ProbeAddress); err != nil {
			return Fail(fault.HintOf(err), "%s", strings.TrimPrefix(fault.Message(err), "virtual IP "))
		} else if stray := vip.Stray(ctx, h.Facts.Addresses, h.QuorumIP); stray != "" {
			return Warn("if it is a typo: iwx-cluster-setup quorum-ip IP", "%s", stray)
		}
		return OK("%s is unused; iwx will add it", h.QuorumIP)
	case !found:
		return Fail("ip -brief address", "%s is not assigned to any local interface", h.QuorumIP)
	case a.Loopback && !h.Paths.Sandboxed():
		return Fail("choose an address that the nodes can reach", "%s is a loopback address", h.QuorumIP)
	case h.Paths.Sandboxed():
		return OK("%s on %s", a.Prefix, a.Interface)
	}
	// A second manager, or an old one after its return, may have the address too. The nodes
	// would talk to either.
	other, err := h.ProbeAddress(ctx, a.Interface, a.Addr())
	switch {
	case err != nil:
		return Warn("run it as root: sudo iwx-cluster-setup …", "%v", err)
	case other != nil:
		return Fail("find the host: ip neighbour show "+a.Addr().String()+"; remove the address from it, or choose another one",
			"another host on %s (%s) also has %s", a.Interface, other, a.Addr())
	}
	return OK("%s on %s", a.Prefix, a.Interface)
}

// disk checks that the state will be on a local file system with enough space.
func (h Host) disk(context.Context) Result {
	dir := h.Paths.Lib
	f, err := host.FilesystemOf(dir)
	switch {
	case err != nil:
		return Fail("", "%v", err)
	case !f.Local:
		return Fail("mount a local file system there", "%s would be on %s, but the state needs a local file system", dir, f.Type)
	case f.Free < MinFree:
		return Fail("df -h "+dir, "%s has %d MiB free, but %d MiB are needed", dir, f.Free>>20, MinFree>>20)
	}
	return OK("%d MiB free for %s", f.Free>>20, dir)
}

// container reports a container, in which the kernel's load balancer and NFS mostly fail.
func (h Host) container(context.Context) Result {
	switch {
	case h.Paths.Sandboxed():
		return OwnRoot()
	case h.Facts.Container == "":
		return OK("not a container")
	case h.Role == Manager:
		return Warn("use a physical or virtual machine for the manager",
			"this is a container (%s), where the kernel's load balancer and NFS server rarely work", h.Facts.Container)
	}
	return Warn("use a physical or virtual machine if mounts fail", "this is a container (%s), where NFS mounts are usually not permitted", h.Facts.Container)
}

// selinux looks for what iwx needs of the policy: its module, the types of the shared directories, and the booleans
// for the PHP of sites.
func (h Host) selinux(ctx context.Context) Result {
	if h.Paths.Sandboxed() {
		return OwnRoot()
	}
	switch enforces, module := host.SELinux(h.Sys); {
	case !enforces:
		return OK("SELinux is not enforcing")
	case !module:
		return Warn(host.InstallPolicy, "SELinux is enforcing without the iwx policy module, so web servers cannot access the site homes")
	}
	if h.Role == Manager && h.Storage.Server == "" {
		for _, path := range h.Storage.Paths() {
			out, err := h.Command(ctx, "matchpathcon", "-n", path)
			if err == nil && !strings.Contains(string(out), ":httpd_sys_") {
				return Warn(fmt.Sprintf("semanage fcontext -a -e %s %[2]s && restorecon -R %[2]s", storage.DefaultShare, path), "SELinux denies web servers access to %s", path)
			}
		}
	}
	var off []string
	for _, boolean := range []string{"httpd_can_sendmail", "httpd_can_network_connect"} {
		// "current pending"; a policy without the boolean has no file.
		current, _, _ := strings.Cut(h.readFile("sys/fs/selinux/booleans/"+boolean), " ")
		if current == "0" && h.WebServer != "none" && h.usage().Sites {
			off = append(off, boolean)
		}
	}
	if off != nil {
		return Warn("setsebool -P "+strings.Join(off, "=1 ")+"=1", "SELinux is enforcing with %s off, which PHP sites may need", strings.Join(off, " and "))
	}
	return OK("SELinux is enforcing and allows what iwx needs")
}

// readFile returns a small file below Sys without surrounding space, "" if it
// cannot be read.
func (h Host) readFile(name string) string {
	data, err := os.ReadFile(filepath.Join(h.Sys, name))
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(data))
}
