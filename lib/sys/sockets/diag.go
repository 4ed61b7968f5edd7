package sockets

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"syscall"
	"unsafe"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// TCP describes a TCP socket of this network namespace, with the counters that the tables of proc(5) lack.
type TCP struct {
	At      netip.AddrPort // its own address
	Waiting int            // of a listener: the connections that nobody has accepted yet
	Moved   uint64         // of a connection: the bytes that it has received and delivered
	Unsent  int            // of a connection: the bytes that the peer is not ready for
}

// ListeningTCP returns the TCP listeners by their inodes. Its cost does not depend on the number of connections.
func ListeningTCP() (map[uint32]TCP, error) { return askKernel(1 << unix.BPF_TCP_LISTEN) }

// ConnectedTCP returns the TCP connections that can still carry data, by their inodes.
func ConnectedTCP() (map[uint32]TCP, error) {
	return askKernel(1<<unix.BPF_TCP_ESTABLISHED | 1<<unix.BPF_TCP_CLOSE_WAIT)
}

// diagID, diagRequest and diagAnswer are inet_diag_sockid, inet_diag_req_v2 and inet_diag_msg of sock_diag(7).
type diagID struct {
	Port, PeerPort       [2]byte
	Address, PeerAddress [16]byte
	Interface            uint32
	Cookie               [2]uint32
}

type diagRequest struct {
	Header                          unix.NlMsghdr
	Family, Protocol, Extensions, _ uint8
	States                          uint32
	ID                              diagID
}

type diagAnswer struct {
	Family, State, Timer, Retransmits          uint8
	ID                                         diagID
	Expires, ReadQueue, WriteQueue, UID, Inode uint32
}

// diagInfo is INET_DIAG_INFO, the attribute that contains a tcp_info.
const diagInfo = 2

// askKernel returns the TCP sockets whose states are in a bit mask.
func askKernel(states uint32) (map[uint32]TCP, error) {
	found := map[uint32]TCP{}
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		request := diagRequest{Family: family, Protocol: unix.IPPROTO_TCP, Extensions: 1 << (diagInfo - 1), States: states}
		if err := dump(request, found); err != nil {
			return nil, fmt.Errorf("list TCP sockets with sock_diag(7): %w", err)
		}
	}
	return found, nil
}

// dump sends one request, and adds the sockets in the answer to found.
func dump(request diagRequest, found map[uint32]TCP) error {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	request.Header = unix.NlMsghdr{Len: uint32(binary.Size(request)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST | unix.NLM_F_DUMP}
	message, err := binary.Append(nil, binary.NativeEndian, request)
	if err != nil {
		return err
	}
	err = Dump(fd, message, make([]byte, 32<<10), func(answer []byte) error { return addSocket(answer, found) })
	if errors.Is(err, ErrInterrupted) { // Sockets come and go in any case.
		return nil
	}
	return err
}

// ErrInterrupted means that the kernel's table changed during a dump (NLM_F_DUMP_INTR).
var ErrInterrupted = errors.New("the table changed while it was being read")

// Dump sends a request to a blocking netlink socket, and calls each with the body of every message of the answer. The
// buffer has to hold one datagram.
func Dump(fd int, request, buffer []byte, each func(body []byte) error) error {
	if _, err := unix.Write(fd, request); err != nil {
		return err
	}
	var interrupted error
	for {
		n, err := unix.Read(fd, buffer)
		if err != nil {
			return err
		}
		messages, err := syscall.ParseNetlinkMessage(buffer[:n])
		if err != nil {
			return err
		}
		for _, m := range messages {
			if m.Header.Flags&unix.NLM_F_DUMP_INTR != 0 {
				interrupted = ErrInterrupted
			}
			if m.Header.Type == unix.NLMSG_DONE || m.Header.Type == unix.NLMSG_ERROR {
				return cmp.Or(statusOf(m.Data), interrupted)
			}
			if err := each(m.Data); err != nil {
				return err
			}
		}
	}
}

// statusOf returns the error in the message that ends an answer.
func statusOf(message []byte) error {
	var status int32
	if _, err := binary.Decode(message, binary.NativeEndian, &status); err != nil || status == 0 {
		return err
	}
	return unix.Errno(-status)
}

// addSocket adds the socket that a message describes to found.
func addSocket(message []byte, found map[uint32]TCP) error {
	var answer diagAnswer
	size, err := binary.Decode(message, binary.NativeEndian, &answer)
	if err != nil {
		return err
	}
	address := netip.AddrFrom16(answer.ID.Address).Unmap()
	if answer.Family == unix.AF_INET {
		address = netip.AddrFrom4([4]byte(answer.ID.Address[:4]))
	}
	socket := TCP{At: netip.AddrPortFrom(address, binary.BigEndian.Uint16(answer.ID.Port[:]))}
	if answer.State == unix.BPF_TCP_LISTEN {
		socket.Waiting = int(answer.ReadQueue)
	} else {
		var info unix.TCPInfo // The kernel's may be shorter or longer.
		copy(unsafe.Slice((*byte)(unsafe.Pointer(&info)), unsafe.Sizeof(info)), attribute(message[size:], diagInfo))
		socket.Moved, socket.Unsent = info.Bytes_acked+info.Bytes_received, int(info.Notsent_bytes)
	}
	found[answer.Inode] = socket
	return nil
}

// attribute returns the value of a netlink attribute, or nil if the list lacks it.
func attribute(list []byte, kind uint16) []byte {
	attributes, _ := netlink.UnmarshalAttributes(list) // A damaged list has none.
	for _, a := range attributes {
		if a.Type == kind {
			return a.Data
		}
	}
	return nil
}
