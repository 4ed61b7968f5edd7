package vip

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// kernel is a connection to rtnetlink(7). Its methods can be repeated.
//
// It writes its own messages: github.com/jsimonetti/rtnetlink does not encode IFA_CACHEINFO,
// without which an IPv6 address cannot be added as deprecated.
type kernel struct{ conn *netlink.Conn }

// withKernel opens a connection for one use.
func withKernel(ctx context.Context, use func(*kernel) error) error {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, nil)
	if err != nil {
		return fmt.Errorf("rtnetlink: %w", err)
	}
	defer conn.Close()
	if deadline, is := ctx.Deadline(); is {
		if err := conn.SetDeadline(deadline); err != nil {
			return fmt.Errorf("rtnetlink: %w", err)
		}
	}
	return use(&kernel{conn})
}

// ask sends an rtnetlink request and returns the answers. head is the fixed struct for the kind of request, and
// attrs adds the attributes.
func (k *kernel) ask(kind, flags uint16, head []byte, attrs func(*netlink.AttributeEncoder)) ([]netlink.Message, error) {
	e := netlink.NewAttributeEncoder()
	attrs(e)
	data, err := e.Encode()
	if err != nil {
		return nil, err
	}
	return k.conn.Execute(netlink.Message{
		Header: netlink.Header{Type: netlink.HeaderType(kind), Flags: netlink.Request | netlink.HeaderFlags(flags)},
		Data:   append(head, data...),
	})
}

// do sends a request for a change. It ignores the harmless errors.
func (k *kernel) do(kind, flags uint16, head []byte, attrs func(*netlink.AttributeEncoder), harmless ...error) error {
	_, err := k.ask(kind, flags|unix.NLM_F_ACK, head, attrs)
	if slices.ContainsFunc(harmless, func(other error) bool { return errors.Is(err, other) }) {
		return nil
	}
	return err
}

func family(addr netip.Addr) byte {
	if addr.Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}

// ifaddrmsg returns a struct ifaddrmsg for an address with its network.
func ifaddrmsg(index int, addr netip.Prefix) []byte {
	head := []byte{family(addr.Addr()), byte(addr.Bits()), 0, unix.RT_SCOPE_UNIVERSE}
	return binary.NativeEndian.AppendUint32(head, uint32(index))
}

// addAddress adds an address to an interface, without a route to a network and without the
// kernel's check for duplicates (IFA_F_NODAD): that was done already, and the address would not
// answer during it. An IPv6 address is deprecated from the start, so that this server does not
// use it as the source of its own connections (RFC 6724 §5, rule 3).
func (k *kernel) addAddress(link string, addr netip.Addr) error {
	i, err := net.InterfaceByName(link)
	if err != nil {
		return fmt.Errorf("interface %s: %w", link, err)
	}
	err = k.do(unix.RTM_NEWADDR, unix.NLM_F_CREATE|unix.NLM_F_REPLACE, ifaddrmsg(i.Index, host.Single(addr)), func(e *netlink.AttributeEncoder) {
		e.Bytes(unix.IFA_LOCAL, addr.AsSlice())
		e.Bytes(unix.IFA_ADDRESS, addr.AsSlice())
		e.Uint32(unix.IFA_FLAGS, unix.IFA_F_NODAD|unix.IFA_F_NOPREFIXROUTE)
		if addr.Is6() {
			lifetimes := make([]byte, 16)                            // struct ifa_cacheinfo: preferred for 0 s,
			binary.NativeEndian.PutUint32(lifetimes[4:], 0xffffffff) // valid for ever (INFINITY_LIFE_TIME)
			e.Bytes(unix.IFA_CACHEINFO, lifetimes)
		}
	}, unix.EEXIST)
	return fault.Wrap(err, "add %s to %s", addr, link)
}

// deleteAddress deletes an address that addAddress has added.
func (k *kernel) deleteAddress(link string, addr netip.Addr) error {
	return k.deletePrefix(link, host.Single(addr))
}

// deletePrefix deletes an address with its network from an interface.
func (k *kernel) deletePrefix(link string, addr netip.Prefix) error {
	i, err := net.InterfaceByName(link)
	if err != nil {
		return nil // it went with its interface
	}
	err = k.do(unix.RTM_DELADDR, 0, ifaddrmsg(i.Index, addr), func(e *netlink.AttributeEncoder) {
		e.Bytes(unix.IFA_LOCAL, addr.Addr().AsSlice())
	}, unix.EADDRNOTAVAIL)
	return fault.Wrap(err, "delete %s from %s", addr.Addr(), link)
}

// setLink sets an interface up or down.
func (k *kernel) setLink(link string, up bool) error {
	i, err := net.InterfaceByName(link)
	if err != nil {
		return nil // it does not exist any more
	}
	flags := uint32(0)
	if up {
		flags = unix.IFF_UP
	}
	head := binary.NativeEndian.AppendUint32(make([]byte, 4), uint32(i.Index)) // struct ifinfomsg
	head = binary.NativeEndian.AppendUint32(head, flags)
	head = binary.NativeEndian.AppendUint32(head, unix.IFF_UP)
	return k.do(unix.RTM_NEWLINK, 0, head, func(*netlink.AttributeEncoder) {})
}

// routeProtocol marks our routes (rtm_protocol of rtnetlink(7)). It is a number that
// /etc/iproute2/rt_protos does not list.
const routeProtocol = 73

// wantsRoute reports whether this server's own connections to the address need another source
// than the address itself: a node that hides it on lo would answer to itself. For IPv6, that
// means to replace the kernel's own route, which is not done for an address that an
// administrator has added.
func (h *heldAddress) wantsRoute() bool {
	return h.Role == Announced && h.Direct && h.link.Prefix.IsValid() && (h.addr.Is4() || h.addedByUs())
}

// setSourceRoute sets the source address of this server's own connections to an announced virtual IP: the
// server's own address with direct routing, and otherwise the kernel's default, the virtual IP. added says
// that the address was just added. Then the kernel's own route may still come, so ours is set even if it
// looks right.
func (h *heldAddress) setSourceRoute(ctx context.Context, k *kernel, added bool) error {
	if h.Role != Announced || !h.link.Prefix.IsValid() {
		return nil
	}
	source, err := k.sourceTo(h.addr)
	switch {
	case err != nil:
		return err
	case h.wantsRoute() && source == h.link.Addr() && !added:
		return nil
	case h.wantsRoute():
		return k.addRoute(ctx, h.link.Interface, h.addr, h.link.Addr())
	case source == h.addr || !h.addedByUs() || h.Quorum:
		return nil
	}

	// Restore the kernel's own route. For IPv6, it comes only with the address.
	if err := k.deleteRoute(h.addr); err != nil || h.addr.Is4() {
		return err
	}
	if err := k.deleteAddress(h.link.Interface, h.addr); err != nil {
		return err
	}
	if err := k.addAddress(h.link.Interface, h.addr); err != nil {
		return err
	}
	return untilOwnRoute(ctx, func() (done bool, err error) {
		source, err := k.sourceTo(h.addr)
		return source == h.addr, err
	})
}

// localRoute returns a struct rtmsg for the address in the table of local addresses.
func localRoute(addr netip.Addr, protocol byte) []byte {
	scope := byte(unix.RT_SCOPE_HOST)
	if addr.Is6() {
		scope = unix.RT_SCOPE_UNIVERSE
	}
	return append([]byte{family(addr), byte(addr.BitLen()), 0, 0, unix.RT_TABLE_LOCAL, protocol, scope, unix.RTN_LOCAL}, make([]byte, 4)...)
}

// addRoute has this server's own connections to addr come from source.
//
// The IPv4 route takes precedence over the kernel's, which comes and goes with the address.
// Among IPv6 local routes only the metric counts, and the kernel's is the smallest possible, so
// that its route has to be deleted.
func (k *kernel) addRoute(ctx context.Context, link string, addr, source netip.Addr) error {
	if err := k.deleteRoute(addr); err != nil {
		return err
	}
	if addr.Is6() {
		i, err := net.InterfaceByName(link)
		if err != nil {
			return fmt.Errorf("interface %s: %w", link, err)
		}
		err = untilOwnRoute(ctx, func() (done bool, err error) {
			err = k.do(unix.RTM_DELROUTE, 0, localRoute(addr, unix.RTPROT_KERNEL), func(e *netlink.AttributeEncoder) {
				e.Bytes(unix.RTA_DST, addr.AsSlice())
				e.Uint32(unix.RTA_OIF, uint32(i.Index))
			})
			if errors.Is(err, unix.ESRCH) {
				return false, nil
			}
			return true, err
		})
		if err != nil {
			return fmt.Errorf("delete the kernel's route to %s: %w", addr, err)
		}
	}
	lo, err := net.InterfaceByName(loopback)
	if err != nil {
		return fmt.Errorf("interface %s: %w", loopback, err)
	}
	err = k.do(unix.RTM_NEWROUTE, unix.NLM_F_CREATE, localRoute(addr, routeProtocol), func(e *netlink.AttributeEncoder) {
		e.Bytes(unix.RTA_DST, addr.AsSlice())
		e.Uint32(unix.RTA_OIF, uint32(lo.Index))
		e.Bytes(unix.RTA_PREFSRC, source.AsSlice())
	})
	return fault.Wrap(err, "connect to %s from %s", addr, source)
}

// deleteRoute deletes our route to addr, if there is one.
func (k *kernel) deleteRoute(addr netip.Addr) error {
	err := k.do(unix.RTM_DELROUTE, 0, localRoute(addr, routeProtocol), func(e *netlink.AttributeEncoder) {
		e.Bytes(unix.RTA_DST, addr.AsSlice())
	}, unix.ESRCH)
	return fault.Wrap(err, "delete the route to %s", addr)
}

// ownRouteWait limits the wait for the kernel's route to an IPv6 address, which it adds a moment
// after the address (addrconf_dad_work). If the route does not come, it was deleted before.
const ownRouteWait = time.Second

// untilOwnRoute repeats try until it is done, while the kernel adds its route to a new IPv6 address. After
// ownRouteWait it returns nil: the route was deleted before, and will not come.
func untilOwnRoute(ctx context.Context, try func() (done bool, err error)) error {
	err := wait.Poll(ctx, ownRouteWait, 2*time.Millisecond, try)
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// sourceTo returns the source address of this server's own connections to addr.
func (k *kernel) sourceTo(addr netip.Addr) (netip.Addr, error) {
	return k.route(addr, unix.RTA_PREFSRC)
}

// Gateway returns the router through which this server reaches addr, or the zero address if there is none.
func Gateway(ctx context.Context, addr netip.Addr) (router netip.Addr) {
	_ = withKernel(ctx, func(k *kernel) (err error) { router, err = k.route(addr, unix.RTA_GATEWAY); return err })
	return router
}

// Rejects reports whether this server's reverse path filter drops the IPv4 packets from a client to a local address that
// arrive on an interface, although it could answer them.
func Rejects(ctx context.Context, link string, client, to netip.Addr) bool {
	i, err := net.InterfaceByName(link)
	if err != nil || !host.SourceTo(client).IsValid() {
		return false
	}
	err = withKernel(ctx, func(k *kernel) error {
		_, err := k.ask(unix.RTM_GETROUTE, 0, append([]byte{unix.AF_INET, 32, 32}, make([]byte, 9)...), func(e *netlink.AttributeEncoder) {
			e.Bytes(unix.RTA_DST, to.AsSlice())
			e.Bytes(unix.RTA_SRC, client.AsSlice())
			e.Uint32(unix.RTA_IIF, uint32(i.Index))
		})
		return err
	})
	return errors.Is(err, unix.EXDEV) || errors.Is(err, unix.EINVAL) // It depends on the kernel's version.
}

// route returns the address in one attribute of the route to addr.
func (k *kernel) route(addr netip.Addr, attribute uint16) (source netip.Addr, err error) {
	head := append([]byte{family(addr), byte(addr.BitLen())}, make([]byte, 10)...) // struct rtmsg
	answers, err := k.ask(unix.RTM_GETROUTE, 0, head, func(e *netlink.AttributeEncoder) {
		e.Bytes(unix.RTA_DST, addr.AsSlice())
	})
	if err != nil {
		return source, fmt.Errorf("the route to %s: %w", addr, err)
	}
	for _, m := range answers {
		attrs, err := netlink.NewAttributeDecoder(m.Data[min(unix.SizeofRtMsg, len(m.Data)):])
		for err == nil && attrs.Next() {
			if attrs.Type() == attribute {
				source, _ = netip.AddrFromSlice(attrs.Bytes())
			}
		}
	}
	if !source.IsValid() {
		return source, fmt.Errorf("the route to %s: the kernel reports no source address", addr)
	}
	return source, nil
}
