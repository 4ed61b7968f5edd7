// Package vip holds virtual addresses on this server. Its Applier applies the items of kind
// "vip" in the server's profile.
//
// The manager holds an address on the interface of its network and announces it (RFC 5227,
// RFC 4861), unless another host has it. With direct routing or a tunnel, the other servers
// hold it on lo: they accept the packets that the manager forwards, and never answer ARP for
// the address (arp_ignore and arp_announce, the kernel's ip-sysctl.rst). These settings are
// made before the address is added, and restored after it is deleted. ND needs none: it
// answers only for the addresses of the interface that was asked (RFC 4861 §7.2.3).
//
// A boot resets everything that the package changes. It lists its changes in a file that a boot
// deletes too. In the end it undoes these changes, and nothing else.
package vip

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/converge"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Kind is the kind of the items, whose names are the addresses.
const Kind = "vip"

// Role says on which interface a server holds a virtual address.
type Role string

const (
	Announced Role = "announced" // on the interface of its network, where other hosts find it
	Hidden    Role = "silent"    // on lo, where other hosts do not find it
)

// Spec says how to hold the address of an item.
type Spec struct {
	Role   Role `json:"role"`
	Direct bool `json:"direct,omitempty"` // announced: other servers have it hidden and answer for it, to this server too
	Pass   bool `json:"pass,omitempty"`   // announced: addresses are translated, so this server forwards packets
	Quorum bool `json:"quorum,omitempty"` // announced: the quorum IP, which is taken over from an administrator who has added it
	Tunnel bool `json:"tunnel,omitempty"` // hidden: the packets come in a tunnel, IP in IP
}

// Item returns the item for a virtual address.
func Item(addr netip.Addr, spec Spec) (converge.Item, error) {
	return converge.Make(Kind, addr.String(), spec)
}

// Of returns the addresses that a profile has the server hold.
func Of(doc converge.Document) (list []netip.Addr) {
	for _, item := range doc.Items {
		if addr, err := netip.ParseAddr(item.Name); item.Kind == Kind && err == nil {
			list = append(list, addr)
		}
	}
	return list
}

// Applier holds the virtual addresses of this server. It needs CAP_NET_ADMIN and
// CAP_NET_RAW, and root for the settings.
type Applier struct {
	ChangesFile string // lists the changes, in an existing directory that a boot empties
	Sys         string // the kernel's settings, "/proc/sys"

	// Own returns this server's cluster address, on whose interface the packets for hidden addresses arrive.
	Own func() netip.Addr

	// ProbeAddress asks the other hosts on a link who has an address, and Announce tells them that
	// this host has it: see package host.
	ProbeAddress func(ctx context.Context, link string, addr netip.Addr) (net.HardwareAddr, error)
	Announce     func(ctx context.Context, link string, addr netip.Addr) error

	// Command runs a program, for modprobe(8).
	Command command.Func
}

// heldAddress is an item with the present state of its address.
type heldAddress struct {
	applier *Applier
	Spec
	addr     netip.Addr
	changes  *changedSettings
	here     []host.Address
	link     host.Address    // where the address belongs; of an announced one, this server's own address there
	settings []kernelSetting // that the address needs
}

// begin decodes an item, and loads the state that all operations on its address need: the file with the changes
// made so far, and this server's present addresses.
func (a *Applier) begin(item converge.Item) (*heldAddress, error) {
	h := &heldAddress{applier: a, changes: &changedSettings{Addresses: map[netip.Addr]string{}, Settings: map[string]*changedSetting{}}}
	err := item.Decode(&h.Spec)
	if err != nil {
		return nil, err
	}
	if h.addr, err = netip.ParseAddr(item.Name); err != nil {
		return nil, err
	}
	text, err := atomicfile.ReadText(a.ChangesFile)
	if err == nil && text != "" {
		err = json.Unmarshal([]byte(text), h.changes)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", a.ChangesFile, err)
	}
	h.here, err = host.Addresses()
	return h, err
}

// locate sets h.link to the interface on which the address belongs, by its role, and h.settings to the kernel
// settings that it needs. It fails if a hidden address is on another interface than lo.
func (h *heldAddress) locate() (err error) {
	switch h.Role {
	case Announced:
		h.link, err = Network(h.here, h.addr)
		// The address stays where it is while the interface has no other, as between two leases.
		if noted := h.changes.Addresses[h.addr]; err != nil && noted != "" && h.heldOn(noted) != "" {
			h.link, err = host.Address{Interface: noted}, nil
		}
	case Hidden:
		h.link = host.Address{Interface: loopback}
		if other := h.heldOn(""); other != "" {
			err = fmt.Errorf("virtual IP %s is configured on %s, so this server answers for it", h.addr, other)
			return fault.Hint(err, "ip address delete %s dev %s", host.Single(h.addr), other)
		}
	default:
		err = fmt.Errorf("virtual IP %s: this version of iwx does not support the role %q", h.addr, h.Role)
	}
	if err == nil {
		h.settings, err = h.requiredSettings()
	}
	return err
}

// heldOn returns the interface that has the address: link, or with "" any but lo. It returns "" if there is
// none.
func (h *heldAddress) heldOn(link string) string {
	for _, a := range h.here {
		if a.Addr() == h.addr && (a.Interface == link || link == "" && a.Interface != loopback) {
			return a.Interface
		}
	}
	return ""
}

// addedByUs reports whether this package has added the address.
func (h *heldAddress) addedByUs() bool { return h.changes.Addresses[h.addr] != "" }

// isHeld reports whether the address is where it belongs. An address that an administrator has
// added may be on any interface but lo.
func (h *heldAddress) isHeld() bool {
	if h.Role == Announced && !h.addedByUs() {
		return h.heldOn("") != ""
	}
	return h.heldOn(h.link.Interface) != "" && !h.comesFirst()
}

// comesFirst reports whether the kernel sends from this IPv4 address instead of the server's own, because the latter
// was added again, as after a lost lease. Among /32 addresses, only their order decides.
func (h *heldAddress) comesFirst() bool {
	return h.addr.Is4() && h.link.Prefix == host.Single(h.addr) && slices.ContainsFunc(h.here[slices.Index(h.here, h.link):], func(a host.Address) bool {
		return a.Interface == h.link.Interface && a.Addr().Is4() && a.Addr().IsGlobalUnicast() && h.changes.Addresses[a.Addr()] == ""
	})
}

// Check implements converge.Applier. It returns the first change that Apply would make to the address, its
// kernel settings or its route; "" if there is none.
func (a *Applier) Check(ctx context.Context, item converge.Item) (change string, err error) {
	h, err := a.begin(item)
	if err == nil {
		err = h.locate()
	}
	if err != nil {
		return "", err
	}
	if h.Quorum && !h.addedByUs() && h.heldOn("") != "" {
		return fmt.Sprintf("hold %s on %s, independently of the system's network configuration", h.addr, h.heldOn("")), nil
	}
	if !h.isHeld() {
		if h.Role == Hidden {
			return fmt.Sprintf("hold %s on lo, hidden from other hosts", h.addr), nil
		}
		return fmt.Sprintf("hold %s on %s", h.addr, h.link.Interface), nil
	}

	// Look for a setting that is wrong or not recorded for this address, and then for one to restore.
	for _, s := range h.settings {
		value, err := h.applier.readSetting(s.name)
		if err != nil {
			return "", err
		}
		if recorded := h.changes.Settings[s.name]; !s.accepts(value) || recorded != nil && !recorded.uses(h.addr) {
			return s.String(), nil
		}
	}
	for name, recorded := range h.changes.Settings {
		if recorded.uses(h.addr) && !h.needs(name) {
			return "set " + strings.ReplaceAll(name, "/", ".") + " back", nil
		}
	}

	return h.sourceChange(ctx)
}

// sourceChange checks which source address this server uses for its own connections to the virtual IP. It
// returns the change to make, or "". With direct routing the source must be the server's own address, since a
// node that also has the virtual IP would answer to itself. Otherwise it is the virtual IP, the kernel's
// default.
func (h *heldAddress) sourceChange(ctx context.Context) (change string, err error) {
	if h.Role != Announced || !h.link.Prefix.IsValid() {
		return "", nil
	}
	err = withKernel(ctx, func(k *kernel) error {
		source, err := k.sourceTo(h.addr)
		switch {
		case err != nil:
			return err
		case h.wantsRoute() && source != h.link.Addr():
			change = fmt.Sprintf("connect to %s from %s", h.addr, h.link.Addr())
		case !h.wantsRoute() && source != h.addr && h.addedByUs() && !h.Quorum: // which was added as a second address of its network
			change = fmt.Sprintf("use %s as the source address for connections to itself", h.addr)
		}
		return nil
	})
	return change, err
}

// Apply implements converge.Applier. It makes the kernel settings first, so that a hidden address never answers
// ARP. Then it adds the address and its route, and announces it if other hosts should find it.
func (a *Applier) Apply(ctx context.Context, item converge.Item) error {
	h, err := a.begin(item)
	if err != nil {
		return err
	}
	if err := h.loadTunnel(ctx); err != nil {
		return err
	}
	if err := h.locate(); err != nil {
		return err
	}
	for _, s := range h.settings {
		if err := h.applySetting(ctx, s); err != nil {
			return fmt.Errorf("%s: %w", s, err)
		}
	}
	if err := h.restoreSettings(ctx); err != nil {
		return err
	}

	// If the administrator has added the quorum IP, record it as ours, so that Remove deletes it.
	if link := h.heldOn(""); h.Quorum && !h.addedByUs() && link != "" {
		h.changes.Addresses[h.addr] = link
		return h.changes.write(h.applier.ChangesFile)
	}

	// Add the address where it belongs, with its route, and announce it.
	return withKernel(ctx, func(k *kernel) error {
		missing := !h.isHeld()
		if missing {
			if err := h.add(ctx, k); err != nil {
				return err
			}
		}
		if err := h.setSourceRoute(ctx, k, missing); err != nil {
			return err
		}
		if !missing || h.Role != Announced {
			return nil
		}
		return h.applier.Announce(ctx, h.link.Interface, h.addr)
	})
}

// loadTunnel loads the module of the tunnel, if the address needs that. It stays loaded.
func (h *heldAddress) loadTunnel(ctx context.Context) error {
	if !h.Tunnel {
		return nil
	}
	device, module := h.tunnel()
	if _, err := net.InterfaceByName(device); err == nil {
		return nil
	}
	_, err := h.applier.Command(ctx, "modprobe", module)
	return fault.Wrap(err, "the tunnel for %s: modprobe %s", h.addr, module)
}

// add adds the address to its interface, and records that. It fails if another host has an announced address.
func (h *heldAddress) add(ctx context.Context, k *kernel) error {
	// Fail if another host has the address. Do not ask if this server had it a moment ago, and
	// something here deleted it: asking takes a second, in which nobody would answer.
	if h.Role == Announced && !h.addedByUs() && h.link.Prefix.Contains(h.addr) {
		other, err := h.applier.ProbeAddress(ctx, h.link.Interface, h.addr)
		if err != nil {
			return err
		}
		if other != nil {
			return inUse(h.link.Interface, h.addr, other)
		}
	}

	// Delete it from its former place. Record the interface before adding it, in case of a crash.
	if former := h.changes.Addresses[h.addr]; former != "" {
		if err := k.deleteAddress(former, h.addr); err != nil {
			return err
		}
	}
	h.changes.Addresses[h.addr] = h.link.Interface
	if err := h.changes.write(h.applier.ChangesFile); err != nil {
		return err
	}
	return k.addAddress(h.link.Interface, h.addr)
}

// Remove implements converge.Applier: it deletes the address first, and then restores the
// settings that hid it.
func (a *Applier) Remove(ctx context.Context, item converge.Item) error {
	h, err := a.begin(item)
	if err != nil {
		return err
	}
	err = withKernel(ctx, func(k *kernel) error {
		if err := k.deleteRoute(h.addr); err != nil {
			return err
		}
		// Delete the address with the prefix length that it has: an administrator may have added it.
		for _, a := range h.here {
			if a.Addr() != h.addr || a.Interface != h.changes.Addresses[h.addr] && (!h.Quorum || a.Interface == loopback) {
				continue // the quorum IP goes wherever it is: the system may have added it at boot
			}
			if a.Addr().Is4() && !a.Prefix.IsSingleIP() {
				// Otherwise, the server's own address in that network could go with it (ip-sysctl.rst).
				keep := filepath.Join(h.applier.Sys, "net/ipv4/conf", a.Interface, "promote_secondaries")
				if err := os.WriteFile(keep, []byte("1\n"), 0o644); err != nil {
					return err
				}
			}
			return k.deletePrefix(a.Interface, a.Prefix)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := h.restoreSettings(ctx); err != nil {
		return err
	}
	delete(h.changes.Addresses, h.addr)
	return h.changes.write(a.ChangesFile)
}

const loopback = "lo"

// Network returns this server's own address on the interface where a virtual one belongs: in the smallest network
// that contains it, or else on the route to it, as for a floating IP. The error lists the server's networks.
func Network(here []host.Address, addr netip.Addr) (host.Address, error) {
	var best host.Address
	var networks []string
	for _, a := range here {
		if a.Prefix.IsSingleIP() || a.Loopback || a.Addr().IsLinkLocalUnicast() || a.Interface == loopback {
			continue
		}
		networks = append(networks, a.Prefix.Masked().String()+" ("+a.Interface+")")
		if a.Prefix.Contains(addr) && (!best.Prefix.IsValid() || a.Prefix.Bits() > best.Prefix.Bits()) {
			best = a
		}
	}
	if best.Prefix.IsValid() {
		return best, nil
	}
	// The route to an address that this server holds ends here, so the next address stands in for it.
	facts, near := host.Facts{Addresses: here}, addr
	for _, held := facts.Find(near); held; _, held = facts.Find(near) {
		near = near.Next()
	}
	own, routed := facts.Find(host.StableSourceTo(near))
	if routed && own.Interface != loopback && own.Addr().IsGlobalUnicast() && (host.IsPublic(addr) || !host.IsPublic(own.Addr())) {
		return own, nil
	}
	err := fault.New(fault.Failed, "virtual IP %s is not in any of this server's networks", addr)
	if slices.Sort(networks); networks == nil {
		return best, fault.Hint(err, "attach this server to that network first; see iwx-network(7)")
	}
	return best, fault.Hint(err, "choose a free address in %s", strings.Join(slices.Compact(networks), " or "))
}

// Usable returns an error if addr cannot become a virtual IP: it is in no network of this server, is the
// server's own, the network or the broadcast address, or another host has it. here has this server's
// addresses, and holder (host.ProbeAddress) probes the link, which takes a second. An additional address of this
// server is usable.
func Usable(ctx context.Context, here []host.Address, addr netip.Addr, holder func(context.Context, string, netip.Addr) (net.HardwareAddr, error)) error {
	link, err := Network(here, addr)
	if err != nil {
		return err
	}
	if link.Addr() == addr {
		err := fault.New(fault.Failed, "%s is this server's own address on %s", addr, link.Interface)
		if link.Prefix.IsSingleIP() {
			return fault.Hint(err, "order an additional address from your provider; a single server needs none, see iwx-network(7)")
		}
		return fault.Hint(err, "choose a free address in %s", link.Prefix.Masked())
	}
	network := link.Prefix.Masked()
	isBroadcast := addr.Is4() && network.Bits() <= 30 && network.Contains(addr) && !network.Contains(addr.Next()) // smaller ones have none, RFC 3021
	if network.Addr() == addr || isBroadcast {
		err := fault.New(fault.Failed, "%s is the network or broadcast address of %s", addr, network)
		return fault.Hint(err, "choose a free host address in that network")
	}
	if _, held := (host.Facts{Addresses: here}).Find(addr); held || !network.Contains(addr) { // a router may answer for a routed one
		return nil
	}
	other, err := holder(ctx, link.Interface, addr)
	if err != nil || other == nil {
		return err
	}
	return inUse(link.Interface, addr, other)
}

// Stray returns a warning if only the default route leads to a private address, which suggests a typo; otherwise "".
func Stray(ctx context.Context, here []host.Address, addr netip.Addr) string {
	link, _ := Network(here, addr)
	if router := Gateway(ctx, addr); addr.IsPrivate() && !link.Prefix.Contains(addr) && router == Gateway(ctx, host.OfFamily(host.Internet(), addr)) {
		return fmt.Sprintf("%s is not in any of this server's networks, so it works only if the router %s sends it here", addr, router)
	}
	return ""
}

func inUse(link string, addr netip.Addr, other net.HardwareAddr) error {
	err := fault.New(fault.Failed, "virtual IP %s is already in use on %s by another host, %s", addr, link, other)
	return fault.Hint(err, "find the host: ip neighbour show dev %s; remove the address from it, or choose another one", link)
}
