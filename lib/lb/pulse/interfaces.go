package pulse

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/process"
	"iwx/lib/sys/wait"
)

// listAgain is how long the interfaces are remembered without an event.
const listAgain = 10 * time.Second

// interfaces remembers the network interfaces, until the kernel announces a change of a link or an address.
type interfaces struct {
	events     int
	subscribed bool
	age        func() time.Duration // of the lists below; nil if they are out of date

	onLo, elsewhere []netip.Addr
	broadcasting    []string // the names of those that are up, and get ARP requests
}

func (in *interfaces) close() {
	if in.subscribed {
		unix.Close(in.events)
	}
	*in = interfaces{}
}

// addresses returns the virtual IPs that are on lo (held), and those for which this server would answer ARP or
// neighbour discovery (noisy): they are on another interface, or on lo without arp_ignore.
func (in *interfaces) addresses(vips []netip.Addr) (held, noisy []netip.Addr, err error) {
	if in.haveChanged() || in.age == nil || in.age() >= listAgain {
		if err := in.list(); err != nil {
			return nil, nil, err
		}
	}
	answersARP := in.answersARP()
	for _, vip := range vips {
		isHeld := slices.Contains(in.onLo, vip)
		if isHeld {
			held = append(held, vip)
		}
		// With IPv6, an interface answers only for its own addresses (RFC 4861 §7.2.3).
		if slices.Contains(in.elsewhere, vip) || isHeld && answersARP && vip.Is4() {
			noisy = append(noisy, vip)
		}
	}
	slices.SortFunc(held, netip.Addr.Compare)
	slices.SortFunc(noisy, netip.Addr.Compare)
	return slices.Compact(held), slices.Compact(noisy), nil
}

// haveChanged is false if the kernel has certainly announced nothing since the last call.
func (in *interfaces) haveChanged() bool {
	if !in.subscribed {
		in.subscribe()
		return true
	}
	var message [1]byte // The rest of each message is discarded.
	for changed := false; ; changed = true {
		_, err := unix.Read(in.events, message[:])
		if errors.Is(err, unix.EAGAIN) {
			return changed
		}
		if err != nil { // Events were lost.
			in.close()
			in.subscribe()
			return true
		}
	}
}

// subscribe asks for the kernel's events. If that fails, the interfaces are listed each time.
func (in *interfaces) subscribe() {
	events, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
	if err != nil {
		return
	}
	const groups = unix.RTMGRP_LINK | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR
	if err := unix.Bind(events, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: groups}); err != nil {
		unix.Close(events)
		return
	}
	in.events, in.subscribed = events, true
}

func (in *interfaces) list() error {
	in.age, in.onLo, in.elsewhere, in.broadcasting = nil, nil, nil, nil
	links, err := net.Interfaces()
	if err != nil {
		return fmt.Errorf("the interfaces: %w", err)
	}
	for _, link := range links {
		addrs, err := link.Addrs()
		if err != nil {
			return fmt.Errorf("the addresses of %s: %w", link.Name, err)
		}
		for _, addr := range addrs {
			prefix, err := netip.ParsePrefix(addr.String())
			switch {
			case err != nil:
			case link.Name == "lo":
				in.onLo = append(in.onLo, prefix.Addr())
			default:
				in.elsewhere = append(in.elsewhere, prefix.Addr())
			}
		}
		if link.Name != "lo" && link.Flags&net.FlagUp != 0 && link.Flags&net.FlagBroadcast != 0 {
			in.broadcasting = append(in.broadcasting, link.Name)
		}
	}
	in.age = wait.Stopwatch()
	return nil
}

// answersARP reports whether an interface answers ARP requests for the addresses of others. The larger value of arp_ignore
// counts, for all interfaces or for that one. There is no event for it.
func (in *interfaces) answersARP() bool {
	if ignoresARP("all") {
		return false
	}
	return slices.ContainsFunc(in.broadcasting, func(link string) bool { return !ignoresARP(link) })
}

func ignoresARP(link string) bool {
	text, err := process.ReadFile("/proc/sys/net/ipv4/conf/" + link + "/arp_ignore")
	return err == nil && strings.TrimSpace(string(text)) != "0"
}
