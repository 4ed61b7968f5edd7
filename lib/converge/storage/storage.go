// Package storage sets up the shared storage, on NFS or CephFS. The manager exports directories unless an outside
// server has them; the servers mount them, and check that the mounts respond.
//
// It writes files for the system's own parts, and drives these:
// exports(5) and exportfs(8) on the server, systemd.mount(5) and
// systemd.automount(5) on a client, which mount by mount.nfs(8) over NFS 4.2
// (RFC 7862) or 4.1, or by mount.ceph(8) for CephFS. It speaks neither protocol itself.
//
// It never accesses a path on a mounted share in its own process: if the server is dead, the
// process hangs in the kernel, and no signal ends it. It reads the mounts from proc(5), and
// probes run in a child that can be killed.
package storage

import (
	"crypto/sha256"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"github.com/coreos/go-systemd/v22/unit"

	"iwx/lib/converge"
)

// Kinds of items in a server's profile.
const (
	KindExport = "export" // on the manager; the name is the path
	KindMount  = "mount"  // the name is the mount point
)

// Port is the one TCP port of NFS 4 (RFC 7530 §3.1).
const Port = 2049

// DefaultShare is created if it is missing. Any other share must exist.
const DefaultShare = "/srv/iwx"

// exportSpec is the spec of a KindExport item.
type exportSpec struct {
	FSID    string       `json:"fsid"`
	Clients []netip.Addr `json:"clients"` // in order; with none nobody may mount it

	Delegations bool `json:"delegations,omitempty"`
}

// Item returns the item of a profile for the mount.
func (m Mount) Item() (converge.Item, error) { return converge.Make(KindMount, m.Path, m) }

// mountOf returns the mount of an item.
func mountOf(item converge.Item) (Mount, error) {
	m := Mount{Path: item.Name}
	err := item.Decode(&m)
	return m, err
}

// ExportItem returns the item of the manager's profile that exports path to the
// clients, which must be in order.
func ExportItem(clusterID, path string, clients []netip.Addr, delegations bool) (converge.Item, error) {
	if clients == nil {
		clients = []netip.Addr{}
	}
	return converge.Make(KindExport, path, exportSpec{FSID: FSID(clusterID, path), Clients: clients, Delegations: delegations})
}

// Source returns the source of a mount, as mount.nfs(8) and proc(5) write it.
func Source(server, export string) string {
	servers := strings.Split(server, ",") // Ceph has several monitors.
	for i := range servers {
		if addr, err := netip.ParseAddr(servers[i]); err == nil && addr.Is6() {
			servers[i] = "[" + servers[i] + "]"
		}
	}
	return strings.Join(servers, ",") + ":" + export
}

// Endpoint returns the TCP address of the server of a Source.
func Endpoint(source string) string {
	host, _, _ := strings.Cut(source, ":/")
	return net.JoinHostPort(strings.Trim(host, "[]"), fmt.Sprint(Port))
}

// FSID returns the identity of an export in its clients' file handles, exports(5). It is a UUID
// that depends only on the cluster and the path: after the manager was restored on other
// disks, the clients' handles are still valid. Version 8 is for such uses, RFC 9562 §5.8.
func FSID(clusterID, path string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "iwx fsid\x00%s\x00%s", clusterID, path))
	id := sum[:16]
	id[6] = id[6]&0x0f | 0x80
	id[8] = id[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}

// Export is a path that a profile exports.
type Export struct {
	Path    string
	Clients []netip.Addr
}

// ExportsOf returns what a profile exports, in its order.
func ExportsOf(doc converge.Document) []Export {
	var list []Export
	for _, item := range doc.Items {
		var spec exportSpec
		if item.Kind == KindExport && item.Decode(&spec) == nil {
			list = append(list, Export{Path: item.Name, Clients: spec.Clients})
		}
	}
	return list
}

// mountTimeout is the time limit for a mount. After it, the process that accessed the path gets
// an error, and the next access mounts again.
const mountTimeout = "20s"

// unitHead marks a unit as written by iwx. It must never change: a unit with another head
// counts as an administrator's.
const unitHead = "# Written by iwx-queued for the shared storage, see iwx(7). iwx-cluster-setup reset\n# removes it; what is changed here is changed back.\n"

// madeNote ends the unit of a mount whose mount point iwx has made. systemd ignores sections
// that begin with X-, systemd.unit(5).
const madeNote = "\n[X-Iwx]\nMountPoint=made\n"

// UnitName returns the name of the unit for a path. suffix is "mount" or "automount".
func UnitName(path, suffix string) string { return unit.UnitNamePathEscape(path) + "." + suffix }

// forcedUnmount follows mountUnit to remove a mount whose server no longer answers.
const forcedUnmount = "LazyUnmount=yes\nForceUnmount=yes\n"

// mountUnit returns the unit of a mount. keyFile has the secret of CephFS.
//
// There is no start limit: while the server is down for long, it would end the automount too,
// and processes would write to this server's own disk.
func mountUnit(m Mount, keyFile string) string {
	return unitHead + `
[Unit]
Description=Shared storage of the cluster at ` + m.Path + `
Documentation=man:iwx(7)
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Mount]
What=` + m.Source + `
Where=` + m.Path + `
Type=` + m.kind() + `
Options=` + m.options(keyFile) + `
TimeoutSec=` + mountTimeout + `
`
}

// automountUnit returns the unit that mounts path at the first access, so that the boot does
// not wait for the server.
func automountUnit(path string) string {
	return unitHead + `
[Unit]
Description=Shared storage of the cluster at ` + path + `, when it is wanted
Documentation=man:iwx(7)
StartLimitIntervalSec=0

[Automount]
Where=` + path + `

[Install]
WantedBy=remote-fs.target
`
}
