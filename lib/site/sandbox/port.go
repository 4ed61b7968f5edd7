package sandbox

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// A Port is a TCP port of this server at which only one user can accept connections, and only from that user or root on
// this server. A network namespace would do the same, but would cut the program off from its database and the internet.
//
// An nftables table enforces this. It belongs to the netlink socket that created it, which nft(8) cannot arrange: it
// survives "flush ruleset", and disappears with the last process that has the socket open.
type Port struct {
	Number int
	Owner  *os.File // the netlink socket; changing the table also requires root
}

// The table protects a port at every address, but a program usually listens at only one. If the kernel handed out the
// same number for another address, that listener would get no connections. So the ports lie above the kernel's default
// ip_local_port_range.
const (
	firstPort = 61000
	lastPort  = 65535
	portTries = 200 // enough even if nine ports in ten are taken
)

// ReservePort returns a free port for a user.
func ReservePort(uid uint32) (*Port, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	if err != nil {
		return nil, os.NewSyscallError("nftables", err)
	}
	p := &Port{Owner: os.NewFile(uintptr(fd), "nftables")}
	for range portTries {
		p.Number = firstPort + rand.IntN(lastPort-firstPort+1)
		if err = p.claim(uid); err == nil {
			return p, nil
		}
	}
	p.Owner.Close()
	return nil, err
}

// claim protects the port. It fails if something listens there, or if it is reserved for a program that does not yet.
func (p *Port) claim(uid uint32) error {
	listener, err := net.Listen("tcp", ":"+strconv.Itoa(p.Number))
	if err != nil {
		return err
	}
	listener.Close()
	return p.protect(uid)
}

// Close releases the port, even if another process still has the socket.
func (p *Port) Close() error {
	return errors.Join(p.send(p.message(unix.NFT_MSG_DELTABLE)), p.Owner.Close())
}

// Accepts reports whether a program accepts connections at a port, by waiting for it to close an empty one. Listening is
// not enough: gunicorn does that before it loads the application.
func Accepts(ctx context.Context, port int) bool {
	conn, err := dialPort(port)
	if err != nil {
		return false
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_ = closeWrite(conn) // The read fails too.
	_, err = conn.Read(make([]byte, 1))
	return err == nil || errors.Is(err, io.EOF)
}

// dialPort connects to a program at a port of this server. One that listens on "localhost" may only have IPv6.
func dialPort(port int) (net.Conn, error) {
	dialer := net.Dialer{Timeout: 10 * time.Second, KeepAlive: -1}
	conn, err := dialer.Dial("tcp", "127.0.0.1:"+strconv.Itoa(port))
	if errors.Is(err, unix.ECONNREFUSED) {
		return dialer.Dial("tcp", "[::1]:"+strconv.Itoa(port))
	}
	return conn, err
}

// protect creates the table. Its rules only match handshakes, so outgoing connections can use the same number.
func (p *Port) protect(uid uint32) error {
	const (
		owned                          = 2        // NFT_TABLE_F_OWNER
		drop, accept                   = 0, 1     // verdicts
		source, destination, flagsByte = 0, 2, 13 // offsets in the TCP header
		syn, ack                       = 0x02, 0x10
		register                       = unix.NFT_REG_1
	)
	expression := func(name string, attributes ...[]byte) []byte {
		return attribute(unix.NFTA_LIST_ELEM, text(unix.NFTA_EXPR_NAME, name), attribute(unix.NFTA_EXPR_DATA, attributes...))
	}
	data := func(kind uint16, value ...byte) []byte {
		return attribute(kind, attribute(unix.NFTA_DATA_VALUE, value))
	}
	compare := func(op uint32, value ...byte) []byte {
		return expression("cmp", number(unix.NFTA_CMP_SREG, register), number(unix.NFTA_CMP_OP, op), data(unix.NFTA_CMP_DATA, value...))
	}
	meta := func(key, op uint32, value ...byte) []byte {
		return append(expression("meta", number(unix.NFTA_META_DREG, register), number(unix.NFTA_META_KEY, key)), compare(op, value...)...)
	}
	header := func(offset, length uint32) []byte {
		return expression("payload", number(unix.NFTA_PAYLOAD_DREG, register), number(unix.NFTA_PAYLOAD_BASE, unix.NFT_PAYLOAD_TRANSPORT_HEADER),
			number(unix.NFTA_PAYLOAD_OFFSET, offset), number(unix.NFTA_PAYLOAD_LEN, length))
	}
	verdict := func(code uint32) []byte {
		return expression("immediate", number(unix.NFTA_IMMEDIATE_DREG, unix.NFT_REG_VERDICT),
			attribute(unix.NFTA_IMMEDIATE_DATA, attribute(unix.NFTA_DATA_VERDICT, number(unix.NFTA_VERDICT_CODE, code))))
	}
	rule := func(port uint32, flags byte, rest ...[]byte) []byte {
		mask := expression("bitwise", number(unix.NFTA_BITWISE_SREG, register), number(unix.NFTA_BITWISE_DREG, register),
			number(unix.NFTA_BITWISE_LEN, 1), data(unix.NFTA_BITWISE_MASK, syn|ack), data(unix.NFTA_BITWISE_XOR, 0))
		return p.message(unix.NFT_MSG_NEWRULE, text(unix.NFTA_RULE_CHAIN, "output"), attribute(unix.NFTA_RULE_EXPRESSIONS,
			meta(unix.NFT_META_L4PROTO, unix.NFT_CMP_EQ, unix.IPPROTO_TCP),
			header(port, 2), compare(unix.NFT_CMP_EQ, byte(p.Number>>8), byte(p.Number)),
			header(flagsByte, 1), mask, compare(unix.NFT_CMP_EQ, flags), slices.Concat(rest...)))
	}
	user := func(op, id uint32) []byte {
		return meta(unix.NFT_META_SKUID, op, binary.NativeEndian.AppendUint32(nil, id)...)
	}
	loopback := meta(unix.NFT_META_OIF, unix.NFT_CMP_EQ, binary.NativeEndian.AppendUint32(nil, 1)...)
	return p.send(
		p.message(unix.NFT_MSG_NEWTABLE, number(unix.NFTA_TABLE_FLAGS, owned)),
		p.message(unix.NFT_MSG_NEWCHAIN, text(unix.NFTA_CHAIN_NAME, "output"), text(unix.NFTA_CHAIN_TYPE, "filter"),
			attribute(unix.NFTA_CHAIN_HOOK, number(unix.NFTA_HOOK_HOOKNUM, unix.NF_INET_LOCAL_OUT), number(unix.NFTA_HOOK_PRIORITY, 0))),
		rule(source, syn|ack, loopback, user(unix.NFT_CMP_EQ, uid), verdict(accept)),
		rule(source, syn|ack, verdict(drop)),
		rule(destination, syn, loopback, user(unix.NFT_CMP_NEQ, uid), user(unix.NFT_CMP_NEQ, 0), verdict(drop)))
}

// send applies messages in one transaction. The kernel has queued its errors when the call returns.
func (p *Port) send(messages ...[]byte) (err error) {
	fd, subsystem := int(p.Owner.Fd()), []byte{0, 0, 0, unix.NFNL_SUBSYS_NFTABLES}
	batch := slices.Concat(netlink(unix.NFNL_MSG_BATCH_BEGIN, subsystem), slices.Concat(messages...), netlink(unix.NFNL_MSG_BATCH_END, subsystem))
	err = unix.Sendto(fd, batch, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK})
	for range len(messages) + 1 {
		var reply [unix.SizeofNlMsghdr + 4]byte
		if n, _, _ := unix.Recvfrom(fd, reply[:], unix.MSG_DONTWAIT); n == len(reply) && err == nil {
			err = unix.Errno(-binary.NativeEndian.Uint32(reply[unix.SizeofNlMsghdr:]))
		}
	}
	return os.NewSyscallError("nftables", err)
}

// message returns a request about the port's table. All kinds have its name as their first attribute.
func (p *Port) message(kind uint16, attributes ...[]byte) []byte {
	table := text(unix.NFTA_TABLE_NAME, fmt.Sprint("iwx_port_", p.Number))
	return netlink(unix.NFNL_SUBSYS_NFTABLES<<8|kind, slices.Concat([]byte{unix.NFPROTO_INET, 0, 0, 0}, table, slices.Concat(attributes...)))
}

func netlink(kind uint16, body []byte) []byte {
	const flags = unix.NLM_F_REQUEST | unix.NLM_F_CREATE | unix.NLM_F_EXCL | unix.NLM_F_APPEND
	head, _ := binary.Append(nil, binary.NativeEndian, unix.NlMsghdr{Len: uint32(unix.SizeofNlMsghdr + len(body)), Type: kind, Flags: flags})
	return append(head, body...)
}

func attribute(kind uint16, parts ...[]byte) []byte {
	body := slices.Concat(parts...)
	head, _ := binary.Append(nil, binary.NativeEndian, unix.NlAttr{Len: uint16(unix.SizeofNlAttr + len(body)), Type: kind})
	return slices.Concat(head, body, make([]byte, -len(body)&3))
}

func text(kind uint16, s string) []byte { return attribute(kind, []byte(s+"\x00")) }
func number(kind uint16, n uint32) []byte {
	return attribute(kind, binary.BigEndian.AppendUint32(nil, n))
}
