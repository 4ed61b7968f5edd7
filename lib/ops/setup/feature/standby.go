package feature

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// CheckStandby returns an error if the node with that id cannot become the standby; id is "" for a new
// node. It fails if another node is the standby, if the mirror would overlap a share, or if the quorum IP
// could not move away from this server.
func CheckStandby(ctx context.Context, server *local.Server, id string) error {
	present, err := server.Store.Standby(ctx)
	if err != nil {
		return err
	}
	if present.Node != "" && present.Node != id {
		names, err := server.NodeNames(ctx)
		if err != nil {
			return err
		}
		return fault.Hint(fault.New(fault.Failed, "node %s is already the standby, and a cluster can only have one", names[present.Node]), "iwx-node edit %s --no-standby", names[present.Node])
	}
	for _, share := range append(server.Config.Storage.Paths(), mailserver.Mailboxes) {
		if dir := server.Config.Standby.Directory; host.Within(dir, share) || host.Within(share, dir) {
			return fault.Hint(fault.New(fault.Failed, "standby.directory (%s) overlaps with %s, so the mirror would contain itself", dir, share),
				"set standby.directory in %s", server.Paths.Config)
		}
	}
	if server.Sandboxed() {
		return nil
	}
	here, err := host.Addresses()
	if err != nil {
		return err
	}
	for _, addr := range server.Identity.ManagerAddresses() {
		if err := checkSecondAddress(here, server.Identity.Address, addr.Addr()); err != nil {
			return err
		}
		if err := checkUnconfigured("/", addr.Addr()); err != nil {
			return err
		}
	}
	return nil
}

// checkSecondAddress fails unless the manager has a cluster address, own, that stays when the quorum IP moves.
func checkSecondAddress(here []host.Address, own, quorum netip.Addr) error {
	link, _ := host.Facts{Addresses: here}.Find(quorum)
	stays := func(a host.Address) bool {
		return a.Addr() != quorum && (a.Prefix.Contains(quorum) || a.Addr() == own && a.Interface == link.Interface && link.Prefix.IsSingleIP())
	}
	if own != quorum && slices.ContainsFunc(here, stays) {
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "the quorum IP %s is this server's only address in %s on %s, so it cannot move to a standby", quorum, link.Prefix.Masked(), link.Interface),
		"choose an unused address in the private network: iwx-cluster-setup quorum-ip IP")
}

// networkFiles has the patterns of the files in which systems configure addresses.
func networkFiles() []string {
	return []string{
		"etc/network/interfaces", "etc/network/interfaces.d/*", "etc/netplan/*.yaml", "etc/systemd/network/*.network", "etc/systemd/network/*.network.d/*.conf",
		"etc/NetworkManager/system-connections/*", "etc/sysconfig/network-scripts/ifcfg-*", "etc/rc.local",
	}
}

// checkUnconfigured fails if a network configuration file of the system has the quorum IP addr. A manager
// that the standby has replaced would take that address back at boot. sys is "/" except in tests.
func checkUnconfigured(sys string, addr netip.Addr) error {
	var lines []string
	for _, pattern := range networkFiles() {
		files, _ := filepath.Glob(filepath.Join(sys, pattern)) // the patterns are valid
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				continue // a directory
			}
			for i, line := range strings.Split(string(text), "\n") {
				plain, _, _ := strings.Cut(line, "#")
				if mentions(plain, addr) {
					lines = append(lines, fmt.Sprintf("remove it from %s, line %d: %s", file, i+1, strings.TrimSpace(plain)))
				}
			}
		}
	}
	if lines == nil {
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "the quorum IP %s is in this system's network configuration, which would bring it back at boot after a failover", addr),
		"%s\ndo not run ifdown: leave the address on the interface, where iwx will manage it; then run this again", strings.Join(lines, "\n"))
}

// mentions reports whether a line has the address as a word.
func mentions(line string, addr netip.Addr) bool {
	for _, word := range strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(" \t\r\n\"'=,;/[]()", r) }) {
		if found, err := netip.ParseAddr(word); err == nil && found == addr {
			return true
		}
	}
	return false
}
