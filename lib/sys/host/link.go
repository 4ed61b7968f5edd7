package host

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"

	"golang.org/x/sys/unix"
)

// Times of the probes for an address. An ARP probe waits longer (RFC 5227 §2.1.1), but
// servers on a link answer within milliseconds.
const (
	linkProbes  = 3
	answerLimit = 300 * time.Millisecond
	pollLimit   = 20 // milliseconds, between checks whether ctx has ended
)

// Times of the announcements of an address: more often and faster than in RFC 5227 §2.3
// and RFC 4861 §7.2.6, because traffic waits for them.
const (
	announcements = 3
	announceEvery = 100 * time.Millisecond
)

// ProbeAddress asks the network of the named interface whether another host has addr, by ARP or neighbour
// discovery. It returns the hardware address of that host, or nil if none answers within a second or the
// interface is not Ethernet. The probe changes no host's cache (RFC 5227 §1.1, RFC 4862 §5.4.2). It needs
// CAP_NET_RAW.
func ProbeAddress(ctx context.Context, name string, addr netip.Addr) (net.HardwareAddr, error) {
	l, err := openLink(name, addr)
	if err != nil || l == nil {
		return nil, err
	}
	defer unix.Close(l.fd)
	to, probe := broadcast(), arpRequest(l.HardwareAddr, netip.IPv4Unspecified(), addr)
	if addr.Is6() {
		// The holder of the address listens to its solicited-node address (RFC 4291 §2.7.1).
		node, own := netip.MustParseAddr("ff02::1:ff00:0").As16(), addr.As16()
		copy(node[13:], own[13:])
		group := netip.AddrFrom16(node)
		to, probe = multicast(group), neighbourPacket(netip.IPv6Unspecified(), group, icmpSolicitation, 0, addr, nil)
	}
	for range linkProbes {
		if err := l.send(to, probe); err != nil {
			return nil, fmt.Errorf("ask who has %s on %s: %w", addr, name, err)
		}
		if holder, err := l.answer(ctx, addr); holder != nil || err != nil {
			return holder, fault.Wrap(err, "ask who has %s on %s", addr, name)
		}
	}
	return nil, nil
}

// Announce tells the link of an interface that this host holds an address: hosts that
// know another holder update their caches. It takes a fraction of a second and needs
// CAP_NET_RAW. On an interface without hardware addresses it does nothing. Repeating it
// is safe.
func Announce(ctx context.Context, name string, addr netip.Addr) error {
	l, err := openLink(name, addr)
	if err != nil || l == nil {
		return err
	}
	defer unix.Close(l.fd)
	to, packet := broadcast(), arpRequest(l.HardwareAddr, addr, addr)
	if addr.Is6() {
		all := netip.IPv6LinkLocalAllNodes()
		to, packet = multicast(all), neighbourPacket(addr, all, icmpAdvertisement, advertiseOverride, addr, l.HardwareAddr)
	}
	sent := 0
	err = wait.Until(ctx, wait.Every(announceEvery), func() (bool, error) {
		sent++
		return sent == announcements, l.send(to, packet)
	})
	return fault.Wrap(err, "announce %s on %s", addr, name)
}

// link is a packet(7) socket for ARP or IPv6 on one interface.
type link struct {
	*net.Interface
	fd       int
	protocol uint16 // EtherType, in network byte order
}

// openLink opens the interface for the protocol that resolves addr. It returns nil if the
// interface has no hardware address of Ethernet's kind.
func openLink(name string, addr netip.Addr) (*link, error) {
	i, err := net.InterfaceByName(name)
	if err != nil {
		return nil, fmt.Errorf("interface %s: %w", name, err)
	}
	if len(i.HardwareAddr) != 6 {
		return nil, nil
	}
	protocol := uint16(unix.ETH_P_ARP)
	if addr.Is6() {
		protocol = unix.ETH_P_IPV6
	}
	protocol = binary.BigEndian.Uint16(binary.NativeEndian.AppendUint16(nil, protocol)) // htons(3)
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, int(protocol))
	if err != nil {
		return nil, fmt.Errorf("packet socket on %s: %w", name, err)
	}
	if err := unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: protocol, Ifindex: i.Index}); err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("packet socket on %s: %w", name, err)
	}
	return &link{i, fd, protocol}, nil
}

func (l *link) send(to [8]byte, packet []byte) error {
	return unix.Sendto(l.fd, packet, 0, &unix.SockaddrLinklayer{Protocol: l.protocol, Ifindex: l.Index, Halen: 6, Addr: to})
}

// answer waits for another host to answer that it has addr, and returns its hardware
// address; nil if none does in time.
func (l *link) answer(ctx context.Context, addr netip.Addr) (net.HardwareAddr, error) {
	limited, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	packet := make([]byte, 256)
	for limited.Err() == nil {
		ready, err := unix.Poll([]unix.PollFd{{Fd: int32(l.fd), Events: unix.POLLIN}}, pollLimit)
		if ready < 1 && (err == nil || errors.Is(err, unix.EINTR)) {
			continue
		}
		n, from, err := unix.Recvfrom(l.fd, packet, 0)
		if err != nil {
			return nil, err
		}
		if sender, is := from.(*unix.SockaddrLinklayer); is && claims(packet[:n], addr) && !bytes.Equal(sender.Addr[:6], l.HardwareAddr) {
			return net.HardwareAddr(bytes.Clone(sender.Addr[:6])), nil
		}
	}
	return nil, ctx.Err()
}

// broadcast returns Ethernet's broadcast address.
func broadcast() [8]byte { return [8]byte{255, 255, 255, 255, 255, 255} }

// multicast returns Ethernet's address for a multicast address of IPv6 (RFC 2464 §7).
func multicast(group netip.Addr) [8]byte {
	g := group.As16()
	return [8]byte{0x33, 0x33, g[12], g[13], g[14], g[15]}
}

// arpHead returns the types of ARP for Ethernet and IPv4, and the lengths of their
// addresses (RFC 826).
func arpHead() []byte { return []byte{0, 1, 8, 0, 6, 4} }

// arpRequest returns a request for target. Without a sender it is a probe (RFC 5227 §1.1);
// with target as the sender it is an announcement (§2.3).
func arpRequest(hardware net.HardwareAddr, sender, target netip.Addr) []byte {
	return slices.Concat(arpHead(), []byte{0, 1}, hardware, sender.AsSlice(), make([]byte, 6), target.AsSlice())
}

// Numbers of neighbour discovery (RFC 4861 §4.3, §4.4, §4.6.1).
const (
	icmpSolicitation   = 135
	icmpAdvertisement  = 136
	advertiseOverride  = 0x20 // replace what is cached
	optionTargetOnLink = 2    // the target's hardware address
	ndHopLimit         = 255  // proves that the packet has not passed a router
	ipv6Head           = 40   // bytes (RFC 8200 §3)
)

// neighbourPacket returns an IPv6 packet with a message of neighbour discovery about
// target, and the target's hardware address if it is given.
func neighbourPacket(from, to netip.Addr, kind, flags byte, target netip.Addr, hardware net.HardwareAddr) []byte {
	body := append([]byte{kind, 0, 0, 0, flags, 0, 0, 0}, target.AsSlice()...)
	if hardware != nil {
		body = append(append(body, optionTargetOnLink, 1), hardware...)
	}
	p := []byte{6 << 4, 0, 0, 0, 0, byte(len(body)), unix.IPPROTO_ICMPV6, ndHopLimit}
	p = append(append(p, from.AsSlice()...), to.AsSlice()...)
	binary.BigEndian.PutUint16(body[2:], SegmentChecksum(unix.IPPROTO_ICMPV6, from, to, body))
	return append(p, body...)
}

// Checksum returns the Internet checksum of data (RFC 1071). That of data with its checksum is 0.
func Checksum(data []byte) uint16 {
	var sum uint32
	for word := range slices.Chunk(data, 2) {
		sum += uint32(word[0]) << 8
		if len(word) == 2 {
			sum += uint32(word[1])
		}
	}
	for sum > 0xffff {
		sum = sum&0xffff + sum>>16
	}
	return ^uint16(sum)
}

// SegmentChecksum returns the checksum of a segment of TCP, UDP or ICMPv6, which includes a
// pseudo-header: both addresses, the protocol, the length (RFC 9293 §3.1, RFC 8200 §8.1).
func SegmentChecksum(protocol byte, from, to netip.Addr, segment []byte) uint16 {
	size := len(segment)
	return Checksum(slices.Concat(from.AsSlice(), to.AsSlice(), []byte{0, protocol, byte(size >> 8), byte(size)}, segment))
}

// claims reports whether the sender of a packet has addr: by ARP, or by a neighbour advertisement.
func claims(p []byte, addr netip.Addr) bool {
	if addr.Is4() {
		return len(p) >= 28 && bytes.HasPrefix(p, arpHead()) && bytes.Equal(p[14:18], addr.AsSlice())
	}
	return len(p) >= ipv6Head+24 && p[0]>>4 == 6 && p[6] == unix.IPPROTO_ICMPV6 && p[7] == ndHopLimit &&
		p[ipv6Head] == icmpAdvertisement && bytes.Equal(p[ipv6Head+8:ipv6Head+24], addr.AsSlice())
}
