package vip

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// kernelSetting is something in the kernel that a virtual address needs: a value in a file below
// Sys, or an interface that is up.
type kernelSetting struct {
	name  string   // "net/ipv4/conf/all/arp_ignore", or linkPrefix and an interface
	value string   // to write
	fine  []string // other values that are good enough
}

// linkPrefix begins the names of the settings that are interfaces.
const linkPrefix = "link/"

// String returns the change for sentences.
func (s kernelSetting) String() string {
	if link, is := strings.CutPrefix(s.name, linkPrefix); is {
		return fmt.Sprintf("set %s %s", link, s.value)
	}
	return fmt.Sprintf("set %s to %s", strings.ReplaceAll(s.name, "/", "."), s.value)
}

func (s kernelSetting) accepts(value string) bool {
	return value == s.value || slices.Contains(s.fine, value)
}

// requiredSettings returns the settings that the address needs.
func (h *heldAddress) requiredSettings() (list []kernelSetting, err error) {
	add := func(name, value string, fine ...string) { list = append(list, kernelSetting{name, value, fine}) }
	device := h.link.Interface

	// Do not answer ARP for an address on lo, nor use it as the sender in requests. Besides 1,
	// only the values 2 and 8 of arp_ignore do that (ip-sysctl.rst).
	if h.Role == Hidden && h.addr.Is4() {
		add("net/ipv4/conf/all/arp_ignore", "1", "2", "8")
		add("net/ipv4/conf/all/arp_announce", "2")
	}
	if h.Tunnel {
		device, _ = h.tunnel()
		add(linkPrefix+device, "up")
	}

	// Forward packets. An IPv6 host that does so ignores router advertisements, which may be the
	// source of its default route, unless accept_ra is 2 (ip-sysctl.rst).
	switch {
	case !h.Pass:
	case h.addr.Is4():
		add("net/ipv4/ip_forward", "1")
	default:
		add("net/ipv6/conf/"+device+"/accept_ra", "2", "0")
		add("net/ipv6/conf/all/forwarding", "1")
	}

	// Accept packets that the routes do not expect from an interface: those out of the tunnel, those of visitors that the
	// balancer forwards over a private network, and the answers of nodes with direct routing. The answers also have an
	// address of this server as their source (accept_local). IPv6 has no such filters.
	if !h.addr.Is4() {
		return list, nil
	}
	var unexpected []string
	if h.Tunnel || h.Direct {
		unexpected = append(unexpected, device)
	}
	if h.Role == Hidden {
		if own, found := (host.Facts{Addresses: h.here}).Find(h.applier.Own()); found {
			unexpected = append(unexpected, own.Interface)
		}
	}
	for _, link := range unexpected {
		loose := "net/ipv4/conf/" + link + "/rp_filter" // RFC 3704 §2.4
		forAll, err1 := h.applier.readSetting("net/ipv4/conf/all/rp_filter")
		forLink, err2 := h.applier.readSetting(loose)
		if err = errors.Join(err, err1, err2); h.changes.Settings[loose] != nil || max(forAll, forLink) == "1" { // the larger value counts
			add(loose, "2")
		}
	}
	if h.Direct {
		add("net/ipv4/conf/"+device+"/accept_local", "1")
	}
	return list, err
}

// tunnel returns the interface where packets from any tunnel arrive, and the module that
// creates it (ip-tunnel(8)).
func (h *heldAddress) tunnel() (device, module string) {
	if h.addr.Is4() {
		return "tunl0", "ipip"
	}
	return "ip6tnl0", "ip6_tunnel"
}

// readSetting returns the value of a setting: "up" or "down" for an interface, "" if the interface or
// the file does not exist.
func (a *Applier) readSetting(name string) (string, error) {
	if name, is := strings.CutPrefix(name, linkPrefix); is {
		link, err := net.InterfaceByName(name)
		switch {
		case err != nil:
			return "", nil
		case link.Flags&net.FlagUp != 0:
			return "up", nil
		}
		return "down", nil
	}
	text, err := atomicfile.ReadText(filepath.Join(a.Sys, name))
	return strings.TrimSpace(text), err
}

// set changes a setting. If its interface does not exist any more, there is nothing to set.
func (a *Applier) set(ctx context.Context, name, value string) error {
	if link, is := strings.CutPrefix(name, linkPrefix); is {
		return withKernel(ctx, func(k *kernel) error { return k.setLink(link, value == "up") })
	}
	err := os.WriteFile(filepath.Join(a.Sys, name), []byte(value+"\n"), 0o644)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return err
}

// needs reports whether the address needs a setting.
func (h *heldAddress) needs(name string) bool {
	return slices.ContainsFunc(h.settings, func(s kernelSetting) bool { return s.name == name })
}

// applySetting makes one kernel setting for the address. It first records the former value, and the address
// as a user of the setting, so that it can be restored. It records nothing if the setting was right without
// iwx.
func (h *heldAddress) applySetting(ctx context.Context, s kernelSetting) error {
	value, err := h.applier.readSetting(s.name)
	if err != nil {
		return err
	}
	recorded := h.changes.Settings[s.name]
	if recorded == nil && s.accepts(value) {
		return nil
	}
	if recorded == nil {
		recorded = &changedSetting{Before: value, After: s.value}
		h.changes.Settings[s.name] = recorded
	}
	recorded.Users = lists.AppendNew(recorded.Users, h.addr)
	if err := h.changes.write(h.applier.ChangesFile); err != nil || s.accepts(value) {
		return err
	}
	return h.applier.set(ctx, s.name, s.value)
}

// restoreSettings restores the settings that neither this address nor another one needs any more,
// unless something else has changed them since.
func (h *heldAddress) restoreSettings(ctx context.Context) error {
	for name, recorded := range h.changes.Settings {
		if !recorded.uses(h.addr) || h.needs(name) {
			continue
		}
		recorded.Users = slices.DeleteFunc(recorded.Users, func(a netip.Addr) bool { return a == h.addr })
		if len(recorded.Users) == 0 {
			value, err := h.applier.readSetting(name)
			if err == nil && value == recorded.After {
				err = h.applier.set(ctx, name, recorded.Before)
			}
			if err != nil {
				return fmt.Errorf("set %s back to %s: %w", name, recorded.Before, err)
			}
			delete(h.changes.Settings, name)
		}
		if err := h.changes.write(h.applier.ChangesFile); err != nil {
			return err
		}
	}
	return nil
}

// changedSettings lists the changes in the kernel since the boot, which are undone in the end. Each is saved
// before it is made.
type changedSettings struct {
	Addresses map[netip.Addr]string      `json:"addresses,omitempty"` // with the interface that has them
	Settings  map[string]*changedSetting `json:"settings,omitempty"`
}

// changedSetting is a setting that was changed, with its values before and after that.
type changedSetting struct {
	Before string       `json:"was"`
	After  string       `json:"is"`
	Users  []netip.Addr `json:"users"` // the virtual addresses that need it
}

// uses reports whether an address needs the setting.
func (n *changedSetting) uses(addr netip.Addr) bool { return slices.Contains(n.Users, addr) }

// write saves the list of changes at path, or removes the file if the list is empty.
func (n *changedSettings) write(path string) error {
	if len(n.Addresses)+len(n.Settings) == 0 {
		return atomicfile.Remove(path)
	}
	return atomicfile.WriteJSON(path, n)
}
