package join

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster/prereq"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/suite"
)

// MaxSkew limits the difference between the clocks of manager and node, so that times in
// histories and logs can be compared. An HTTP date is precise to a second only.
const MaxSkew = 5 * time.Second

// ManagerInfo describes the manager.
type ManagerInfo struct {
	Facts    host.Facts
	QuorumIP netip.Addr
	Version  string // of iwx, "0.2.3587"
	Protocol int

	OldestProtocol int // that it accepts
}

// Candidate is a server that wants to become a node.
type Candidate struct {
	Name     string // as in iwx-node add NAME
	Facts    host.Facts
	Version  string
	Protocol int
	Source   netip.Addr    // where its request came from
	Skew     time.Duration // node's clock minus the manager's
}

// Member is a node, or the manager itself, that is already in the cluster.
type Member struct {
	Name      string
	MachineID string
}

// Compare checks whether a candidate can join its manager and the members. It makes all checks;
// apply prereq.Ignore to the result. A candidate that is already a member with the same name
// joins again, and passes.
func Compare(m ManagerInfo, c Candidate, members []Member) []prereq.Check {
	return []prereq.Check{
		compareOS(m.Facts.OS, c.Facts.OS),
		compareArch(m.Facts.Arch, c.Facts.Arch),
		compareSegment(m, c.Facts, c.Source),
		compareClock(c.Skew),
		compareVersion(m, c),
		compareMachineID(m, c, members),
		compareName(c, members),
		compareUsers(m.Facts, c.Facts),
	}
}

func ok(name, format string, args ...any) prereq.Check {
	return prereq.Check{Name: name, Status: prereq.OK, Detail: fmt.Sprintf(format, args...)}
}

func fail(name, remedy, format string, args ...any) prereq.Check {
	return prereq.Check{Name: name, Status: prereq.Fail, Detail: fmt.Sprintf(format, args...), Remedy: remedy}
}

// compareOS requires the same release on manager and node, since the same commands run on both, such as the
// installation of a package. Minor releases of the RHEL family get the same packages over time, so they are
// only a warning.
func compareOS(manager, node host.OS) prereq.Check {
	const name = prereq.NameOSVersion
	if manager.ID == node.ID && manager.Version == node.Version {
		return ok(name, "%s on both", manager)
	}
	c := fail(name, "install "+manager.String()+" on the node", "the manager runs %s, the node %s", manager, node)
	if manager.ID == node.ID && manager.IsLike("rhel") && majorOf(manager.Version) == majorOf(node.Version) {
		c.Status, c.Remedy = prereq.Warn, "upgrade both to the same minor release: dnf -y upgrade"
	}
	return c
}

func majorOf(version string) string {
	major, _, _ := strings.Cut(version, ".")
	return major
}

func compareArch(m, n string) prereq.Check {
	if m == n {
		return ok(prereq.NameArch, "%s on both", m)
	}
	return fail(prereq.NameArch, "use a server with the same architecture as the manager", "the manager is %s, the node %s", m, n)
}

// compareSegment requires a common segment or a private network, because NFS and MariaDB are not encrypted. The
// request to join has shown that the node can reach the manager from the address source.
func compareSegment(manager ManagerInfo, node host.Facts, source netip.Addr) prereq.Check {
	const name = prereq.NameSegment
	quorum, found := manager.Facts.Find(manager.QuorumIP)
	if !found {
		return fail(name, "list the manager's addresses by running there: ip -brief address", "the quorum IP %s is not on any of the manager's interfaces", manager.QuorumIP)
	}
	network := quorum.Prefix.Masked()
	for _, a := range manager.Facts.Addresses { // a standby that takes over holds the quorum IP without a network
		if network.IsSingleIP() && a.Prefix.Contains(manager.QuorumIP) {
			network = a.Prefix.Masked()
		}
	}
	var prefixes []string
	for _, a := range node.Addresses {
		if network.Contains(a.Addr()) && a.Loopback == quorum.Loopback {
			return ok(name, "%s is in %s", a.Addr(), network)
		}
		prefixes = append(prefixes, a.Prefix.String())
	}
	switch {
	case source.IsGlobalUnicast() && !host.IsPublic(source) && !host.IsPublic(manager.QuorumIP):
		return ok(name, "%s reaches %s through a private network", source, manager.QuorumIP)
	case source.IsValid() && host.IsPublic(manager.QuorumIP):
		return fail(name, "attach both servers to a private network, and run on the manager: iwx-cluster-setup quorum-ip PRIVATE-IP",
			"the quorum IP %s is a public address, so unencrypted data would cross the internet to %s", manager.QuorumIP, source)
	}
	return fail(name, fmt.Sprintf("give the node an address in %s: ip address add ADDRESS/%d dev DEVICE", network, network.Bits()),
		"the quorum IP is in %s, but the node has %s", network, strings.Join(prefixes, " "))
}

// compareClock fails if the clock of the node differs by more than MaxSkew. skew is positive if it is ahead.
func compareClock(skew time.Duration) prereq.Check {
	const name = prereq.NameClock
	seconds := skew.Abs().Seconds()
	if skew.Abs() <= MaxSkew {
		return ok(name, "the clocks are less than %.0f s apart", MaxSkew.Seconds())
	}
	direction := "ahead of"
	if skew < 0 {
		direction = "behind"
	}
	return fail(name, prereq.SyncClocks, "the node's clock is %.0f s %s the manager's", seconds, direction)
}

// CloneRemedy is the hint for a server with the machine ID of another. It writes a random ID itself, because
// systemd-machine-id-setup(1) would bring back the old one from D-Bus, from /run/machine-id or from the virtual machine.
const CloneRemedy = "if this server is a clone, give it a new machine ID: " +
	"rm -f /var/lib/dbus/machine-id && systemd-id128 new >/etc/machine-id && reboot"

// compareMachineID refuses a candidate with the machine-id of the manager, or of a member with another name.
// It is probably a copy of that server.
func compareMachineID(m ManagerInfo, c Candidate, members []Member) prereq.Check {
	const name = prereq.NameMachineID
	id := c.Facts.MachineID
	if id == "" {
		return fail(name, "systemd-machine-id-setup", "the node has no machine-id")
	}
	if id == m.Facts.MachineID {
		return fail(name, CloneRemedy, "the node has the same machine-id as the manager")
	}
	for _, other := range members {
		if other.MachineID == id && other.Name != c.Name {
			return fail(name, CloneRemedy+"; if it was renamed, run on the manager: iwx-node delete "+other.Name,
				"the node has already joined as %s", other.Name)
		}
	}
	return ok(name, "%s is new, or already known under this name", id)
}

// compareName refuses a second server with the name of a member. Names are compared without
// regard to case, as in DNS.
func compareName(c Candidate, members []Member) prereq.Check {
	for _, other := range members {
		if strings.EqualFold(other.Name, c.Name) && other.MachineID != c.Facts.MachineID {
			return fail(prereq.NameName,
				fmt.Sprintf("choose another name; or, if it replaces that server, delete the old one first: iwx-node delete %s", other.Name),
				"another server has already joined as %s", other.Name)
		}
	}
	return ok(prereq.NameName, "%s is free", c.Name)
}

// compareUsers finds accounts with the same id and different names, or the reverse: files on the
// shared storage would belong to different users on the two servers.
func compareUsers(manager, node host.Facts) prereq.Check {
	var conflicts []string
	uids := lists.Group(manager.Users, func(u host.User) uint32 { return u.UID }) // there can be tens of thousands
	for _, theirs := range node.Users {
		for _, ours := range uids[theirs.UID] {
			if ours.Name != theirs.Name {
				conflicts = append(conflicts, fmt.Sprintf("uid %d is %s on the manager and %s on the node", ours.UID, ours.Name, theirs.Name))
			}
		}
	}
	uid := func(u host.User) uint32 { return u.UID }
	gid := func(u host.User) uint32 { return u.GID }
	conflicts = append(conflicts, sameNames(manager.Users, node.Users, "uid", uid)...)
	conflicts = append(conflicts, sameNames(manager.Services, node.Services, "uid", uid)...)
	conflicts = append(conflicts, sameNames(manager.Services, node.Services, "gid", gid)...)
	if conflicts == nil {
		return ok(prereq.NameUIDs, "no conflicting accounts")
	}
	slices.Sort(conflicts)
	return fail(prereq.NameUIDs, "change the IDs on the node with usermod -u UID NAME and groupmod -g GID NAME, then chown the affected files", "%s", strings.Join(conflicts, "; "))
}

// sameNames returns a sentence for each account that has the same name and another id on manager and node. id
// returns the uid or the gid, and idName says which.
func sameNames(manager, node []host.User, idName string, id func(host.User) uint32) (conflicts []string) {
	names := lists.Group(manager, func(u host.User) string { return u.Name })
	for _, theirs := range node {
		for _, ours := range names[theirs.Name] {
			if id(ours) != id(theirs) {
				conflicts = append(conflicts, fmt.Sprintf("%s has %s %d on the manager and %d on the node", ours.Name, idName, id(ours), id(theirs)))
			}
		}
	}
	return conflicts
}

// compareVersion accepts the manager's oldest protocol up to the one after its own, so that servers can be upgraded one by one.
func compareVersion(m ManagerInfo, c Candidate) prereq.Check {
	const name = prereq.NameVersion
	if c.Protocol < m.OldestProtocol || c.Protocol > m.Protocol+1 || suite.IsTooOld(c.Version) {
		return fail(name, "install iwx "+m.Version+" on the node", "the manager runs iwx %s, but the node runs %s", m.Version, c.Version)
	}
	return ok(name, "iwx %s on the manager, %s on the node", m.Version, c.Version)
}
