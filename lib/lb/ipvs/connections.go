package ipvs

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/host"

	"golang.org/x/sys/unix"
)

// connection is a line of /proc/net/ip_vs_conn.
type connection struct {
	client  netip.AddrPort
	virtual netip.AddrPort
	server  netip.AddrPort
	state   string // "ESTABLISHED", as ipvsadm -L -c prints it
}

// isOpen reports whether the client still uses the connection.
func (c connection) isOpen() bool {
	return slices.Contains([]string{"ESTABLISHED", "FIN_WAIT", "CLOSE_WAIT", "LAST_ACK"}, c.state)
}

// End ends the connections that were open to a real server when Apply deleted it. It has the
// clients cause the resets themselves.
//
// The manager resets a connection that it does not know at the client's next packet (see
// Apply). A client that only waits for an answer sends none. So End sends it a segment from
// the virtual service that does not fit the connection. TCP answers that with its present
// state (RFC 9293 §3.10.7.4), and the answer gets the reset. A connection that works takes no
// harm.
//
// It does not end connections to servers that another Engine deleted, except on kernels
// before 5.9, which still list them.
func (e *Engine) End(ctx context.Context, dead netip.AddrPort) error {
	byVIP := map[netip.Addr][]connection{}
	add := func(c connection) {
		if c.server == dead && c.isOpen() {
			byVIP[c.virtual.Addr()] = append(byVIP[c.virtual.Addr()], c)
		}
	}
	if err := readTable(e.table, add); err != nil {
		return fmt.Errorf("close the connections to %s: %w", dead, err)
	}
	e.mu.Lock()
	for _, c := range e.left[dead] {
		add(c)
	}
	delete(e.left, dead)
	e.mu.Unlock()
	var err error
	for vip, list := range byVIP {
		err = errors.Join(err, provokeResets(ctx, vip, list))
	}
	return err
}

// provokeResets makes the clients of connections to one virtual IP send a packet, which the kernel then
// answers with a reset. It sends each client two ACK segments half the sequence space apart: at least one is
// outside the client's window, and TCP has to answer that. It does not repeat lost segments.
func provokeResets(ctx context.Context, vip netip.Addr, list []connection) error {
	network := "ip4:tcp"
	if vip.Is6() {
		network = "ip6:tcp"
	}
	socket, err := (&net.ListenConfig{}).ListenPacket(ctx, network, vip.String())
	if err != nil {
		return fmt.Errorf("reset connections on %s: %w", vip, err)
	}
	defer socket.Close()
	for _, c := range list {
		to := &net.IPAddr{IP: c.client.Addr().AsSlice()}
		for _, sequence := range []uint32{0, 1 << 31} {
			if _, e := socket.WriteTo(segment(c.virtual, c.client, sequence), to); e != nil {
				err = fmt.Errorf("reset the connection of %s to %s: %w", c.client, c.virtual, e)
			}
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return err
}

// segment returns a TCP header with only ACK set (RFC 9293 §3.1).
func segment(from, to netip.AddrPort, sequence uint32) []byte {
	const ack, words = 0x10, 5
	b := binary.BigEndian.AppendUint16(nil, from.Port())
	b = binary.BigEndian.AppendUint16(b, to.Port())
	b = binary.BigEndian.AppendUint32(b, sequence)
	b = append(b, 0, 0, 0, 0, words<<4, ack, 0, 0, 0, 0, 0, 0)
	binary.BigEndian.PutUint16(b[16:], host.SegmentChecksum(unix.IPPROTO_TCP, from.Addr(), to.Addr(), b))
	return b
}

// readTable calls f for every TCP connection in the kernel's list. It skips all other lines.
func readTable(name string, f func(connection)) error {
	file, err := os.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	lines := bufio.NewScanner(file)
	for lines.Scan() {
		if c, ok := parseConnection(lines.Text()); ok {
			f(c)
		}
	}
	return lines.Err()
}

// parseConnection reads a line: the protocol, then address and port of client, virtual
// service and real server, then the state. The address is "C0000201" or "2001:0db8:…:0001", the
// port "0050".
func parseConnection(line string) (c connection, ok bool) {
	words := strings.Fields(line)
	if len(words) < 8 || words[0] != "TCP" {
		return c, false
	}
	for i, field := range []*netip.AddrPort{&c.client, &c.virtual, &c.server} {
		addr, err1 := netip.ParseAddr(strings.Trim(words[1+2*i], "[]"))
		if b, err := hex.DecodeString(words[1+2*i]); err == nil && len(b) == 4 {
			addr, err1 = netip.AddrFrom4([4]byte(b)), nil
		}
		port, err2 := strconv.ParseUint(words[2+2*i], 16, 16)
		if err1 != nil || err2 != nil {
			return c, false
		}
		*field = netip.AddrPortFrom(addr, uint16(port))
	}
	c.state = words[7]
	return c, true
}
