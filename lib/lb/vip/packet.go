package vip

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// TestPort is the UDP port of test packets: that of the service discard (RFC 863), where
// nothing listens.
const TestPort = 9

// Sizes of headers, in bytes (RFC 791 §3.1, RFC 8200 §3, RFC 768).
const (
	head4   = 20
	head6   = 40
	headUDP = 8

	testHops  = 1   // no router may forward a test packet
	maxPacket = 512 // bytes that are read of a packet
)

// Packet is a test packet: UDP to TestPort, with a text that identifies the test.
type Packet struct {
	From, To netip.Addr
	Text     string
}

// Send sends a packet to a host on an interface's link, whatever addresses are in it: with
// direct routing, neither end of a packet has both. It bypasses the kernel's routes and
// neighbours. It needs CAP_NET_RAW.
//
// It and Receiver use packet(7) directly: github.com/mdlayher/packet listens only on one
// interface, and does not report the type of a packet.
func Send(link string, to net.HardwareAddr, p Packet) error {
	i, err := net.InterfaceByName(link)
	if err != nil {
		return fmt.Errorf("interface %s: %w", link, err)
	}
	if len(to) != 6 || len(i.HardwareAddr) != 6 {
		return fmt.Errorf("interface %s has no hardware addresses", link)
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("packet(7): %w", err)
	}
	defer unix.Close(fd)
	protocol := uint16(unix.ETH_P_IPV6)
	if p.To.Is4() {
		protocol = unix.ETH_P_IP
	}
	dest := &unix.SockaddrLinklayer{Protocol: networkOrder(protocol), Ifindex: i.Index, Halen: 6}
	copy(dest.Addr[:], to)
	return fault.Wrap(unix.Sendto(fd, p.encode(), 0, dest), "send from %s to %s on %s", p.From, p.To, link)
}

// SendRouted sends a packet along the kernel's route, as a reply to a client would go. This server need not have its
// source address.
func SendRouted(ctx context.Context, p Packet) error {
	dialer := net.Dialer{LocalAddr: &net.UDPAddr{IP: p.From.AsSlice()}, Control: func(_, _ string, c syscall.RawConn) (err error) {
		_ = c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_TRANSPARENT, 1) }) // also for IPv6
		return err
	}}
	conn, err := dialer.DialContext(ctx, "udp", netip.AddrPortFrom(p.To, TestPort).String())
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Write([]byte(p.Text))
	return err
}

// networkOrder returns a number as packet(7) expects it.
func networkOrder(n uint16) uint16 {
	return binary.BigEndian.Uint16(binary.NativeEndian.AppendUint16(nil, n))
}

// encode returns the packet as bytes: the IPv4 or IPv6 header, the UDP header, and the text.
func (p *Packet) encode() []byte {
	big := binary.BigEndian
	udp := big.AppendUint16(big.AppendUint16(nil, TestPort), TestPort)
	udp = big.AppendUint16(udp, uint16(headUDP+len(p.Text)))
	udp = append(append(udp, 0, 0), p.Text...)
	big.PutUint16(udp[6:], host.SegmentChecksum(unix.IPPROTO_UDP, p.From, p.To, udp))
	if p.To.Is6() {
		head := []byte{6 << 4, 0, 0, 0, 0, byte(len(udp)), unix.IPPROTO_UDP, testHops}
		return append(append(append(head, p.From.AsSlice()...), p.To.AsSlice()...), udp...)
	}
	head := []byte{4<<4 | head4/4, 0, 0, byte(head4 + len(udp)), 0, 0, 0x40, 0, testHops, unix.IPPROTO_UDP, 0, 0} // do not fragment
	head = append(append(head, p.From.AsSlice()...), p.To.AsSlice()...)
	big.PutUint16(head[10:], host.Checksum(head))
	return append(head, udp...)
}

// decode reads a packet from the IP header on; ok is false for any but a test packet.
func decode(data []byte) (p Packet, ok bool) {
	var udp []byte
	switch {
	case len(data) >= head4 && data[0]>>4 == 4:
		size := int(data[0]&0x0f) * 4
		if size < head4 || len(data) < size || data[9] != unix.IPPROTO_UDP {
			return p, false
		}
		p.From, p.To, udp = netip.AddrFrom4([4]byte(data[12:16])), netip.AddrFrom4([4]byte(data[16:20])), data[size:]
	case len(data) >= head6 && data[0]>>4 == 6 && data[6] == unix.IPPROTO_UDP:
		p.From, p.To, udp = netip.AddrFrom16([16]byte(data[8:24])), netip.AddrFrom16([16]byte(data[24:40])), data[head6:]
	default:
		return p, false
	}
	if len(udp) < headUDP || binary.BigEndian.Uint16(udp[2:]) != TestPort {
		return p, false
	}
	size := int(binary.BigEndian.Uint16(udp[4:]))
	if size < headUDP || size > len(udp) {
		return p, false
	}
	p.Text = string(udp[headUDP:size])
	return p, true
}

// Receiver receives the test packets that come to this server, before its kernel drops those
// that have an address of this server as their source. It is for one goroutine. Close it after
// use.
type Receiver struct{ fd int }

// Listen opens a receiver on all interfaces. It needs CAP_NET_RAW.
func Listen() (*Receiver, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("packet(7): %w", err)
	}
	filter := testFilter()
	wait := unix.NsecToTimeval((50 * time.Millisecond).Nanoseconds()) // then Next checks its context
	err = errors.Join(
		unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}),
		unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &wait),
	)
	if err == nil { // only now, so that nothing gets past the filter
		err = unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: networkOrder(unix.ETH_P_ALL)})
	}
	if err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("packet(7): %w", err)
	}
	return &Receiver{fd}, nil
}

// Close closes the receiver.
func (r *Receiver) Close() { unix.Close(r.fd) }

// testFilter returns a program for the kernel's packet filter (filter.rst). It accepts only UDP
// to TestPort, without options in the IP header.
func testFilter() []unix.SockFilter {
	load := func(size uint16, offset uint32) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_LD | unix.BPF_ABS | size, K: offset}
	}
	jump := func(value uint32, yes, no uint8) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, Jt: yes, Jf: no, K: value}
	}
	// The first six instructions test IPv4: version, protocol, port. The next six test IPv6. The last two
	// accept and drop. A jump skips the given number of instructions.
	return []unix.SockFilter{
		load(unix.BPF_B, 0),
		jump(4<<4|head4/4, 0, 4),
		load(unix.BPF_B, 9),
		jump(unix.IPPROTO_UDP, 0, 9),
		load(unix.BPF_H, head4+2),
		jump(TestPort, 6, 7),
		{Code: unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, K: 0xf0},
		jump(6<<4, 0, 5),
		load(unix.BPF_B, 6),
		jump(unix.IPPROTO_UDP, 0, 3),
		load(unix.BPF_H, head6+2),
		jump(TestPort, 0, 1),
		{Code: unix.BPF_RET | unix.BPF_K, K: maxPacket},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},
	}
}

// Next waits for a packet to this server. It returns an error when ctx ends, or when the kernel
// reports one.
func (r *Receiver) Next(ctx context.Context) (Packet, error) {
	data := make([]byte, maxPacket)
	for {
		if err := ctx.Err(); err != nil {
			return Packet{}, err
		}
		n, from, err := unix.Recvfrom(r.fd, data, 0)
		if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return Packet{}, fmt.Errorf("packet(7): %w", err)
		}
		link, isLink := from.(*unix.SockaddrLinklayer)
		if p, ok := decode(data[:n]); ok && isLink && link.Pkttype == unix.PACKET_HOST {
			return p, nil
		}
	}
}
