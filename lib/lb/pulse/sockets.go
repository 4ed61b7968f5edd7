package pulse

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	kernel "iwx/lib/sys/sockets"
)

// From the kernel's linux/inet_diag.h, sock_diag.h and net/tcp_states.h.
const (
	tcpDiagGetSock   = 18
	sockDiagByFamily = 20
	tcpEstablished   = 1
	tcpFinWait1      = 4
	tcpCloseWait     = 8
	tcpListen        = 10
	requestSize      = 56 // struct inet_diag_req_v2
	anyRequestSize   = 60 // struct inet_diag_req
	answerSize       = 72 // struct inet_diag_msg
	attrV6Only       = 11 // INET_DIAG_SKV6ONLY
)

// dumpTries is how often an interrupted dump is started.
const dumpTries = 3

// sockets asks the kernel for TCP sockets.
type sockets struct {
	descriptor int           // It blocks, since the kernel answers at once, and Go's poller would cost more than the answer.
	buffer     []byte        // for one datagram
	queued     map[byte]bool // the families in which connections waited at the last call of eachListener
}

func openSockets() (*sockets, error) {
	descriptor, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, fmt.Errorf("sock_diag: %w", err)
	}
	return &sockets{descriptor: descriptor, buffer: make([]byte, 32<<10)}, nil
}

func (s *sockets) close() { unix.Close(s.descriptor) }

// diagMessage is a struct inet_diag_msg, decoded.
type diagMessage struct {
	family byte
	at     netip.AddrPort // its own end
	both   bool           // at is [::], and takes connections over IPv4 too
	cookie uint64         // a number that no other socket has had
	queue  uint32         // of a listening socket: connections that wait to be accepted
	inode  uint32         // 0: no process has it
}

// eachListener calls found for every address at which a TCP socket listens, with the number of
// connections that wait there. It calls found twice for a socket of both families.
func (s *sockets) eachListener(found func(at netip.AddrPort, queue uint32)) error {
	s.queued = map[byte]bool{}
	return s.each(1<<tcpListen, []byte{unix.AF_UNSPEC}, func(k diagMessage) {
		s.queued[k.family] = s.queued[k.family] || k.queue > 0
		found(k.at, k.queue)
		if k.both {
			found(netip.AddrPortFrom(netip.IPv4Unspecified(), k.at.Port()), k.queue)
		}
	})
}

// waiting calls found for every connection that waits to be accepted: it is established, and no process has it.
// It reads only the address families in which eachListener has last seen a queue.
func (s *sockets) waiting(found func(port uint16, cookie uint64)) error {
	queued := slices.DeleteFunc(families(), func(f byte) bool { return !s.queued[f] })
	return s.each(1<<tcpEstablished|1<<tcpCloseWait, queued, func(k diagMessage) {
		if k.inode == 0 {
			found(k.at.Port(), k.cookie)
		}
	})
}

// Connections counts the TCP connections that may still have something to send, by their local address.
func Connections() (map[netip.AddrPort]int, error) {
	s, err := openSockets()
	if err != nil {
		return nil, err
	}
	defer s.close()
	open := map[netip.AddrPort]int{}
	return open, s.each(1<<tcpEstablished|1<<tcpFinWait1|1<<tcpCloseWait, families(), func(k diagMessage) { open[k.at]++ })
}

func families() []byte { return []byte{unix.AF_INET, unix.AF_INET6} }

// each calls found for every TCP socket of the address families whose state is in the bit mask states. It
// repeats a dump that the kernel has interrupted.
func (s *sockets) each(states uint32, families []byte, found func(diagMessage)) error {
	for _, family := range families {
		list, err := s.dump(family, states)
		for n := 1; n < dumpTries && errors.Is(err, kernel.ErrInterrupted); n++ {
			list, err = s.dump(family, states)
		}
		if err != nil {
			return fmt.Errorf("sock_diag: %w", err)
		}
		for _, k := range list {
			found(k)
		}
	}
	return nil
}

// dumpRequest returns the request for the sockets of a family in one of the states. Only the older kind of request takes
// AF_UNSPEC, for which the kernel walks its table once instead of twice.
func dumpRequest(family byte, states uint32) []byte {
	kind, size, statesAt := uint16(sockDiagByFamily), requestSize, 4
	if family == unix.AF_UNSPEC {
		kind, size, statesAt = tcpDiagGetSock, anyRequestSize, 52
	}
	native := binary.NativeEndian
	message := make([]byte, unix.SizeofNlMsghdr+size)
	native.PutUint32(message, uint32(len(message)))
	native.PutUint16(message[4:], kind)
	native.PutUint16(message[6:], unix.NLM_F_REQUEST|unix.NLM_F_DUMP)
	request := message[unix.SizeofNlMsghdr:]
	native.PutUint32(request[statesAt:], states)
	if family != unix.AF_UNSPEC {
		request[0], request[1] = family, unix.IPPROTO_TCP
	}
	return message
}

// dump returns the sockets of a family in one of the states.
func (s *sockets) dump(family byte, states uint32) (list []diagMessage, err error) {
	err = kernel.Dump(s.descriptor, dumpRequest(family, states), s.buffer, func(body []byte) error {
		if k, ok := parse(body); ok {
			list = append(list, k)
		}
		return nil
	})
	return list, err
}

// parse reads a struct inet_diag_msg. Ports and addresses are in network order.
func parse(body []byte) (k diagMessage, ok bool) {
	if len(body) < answerSize {
		return k, false
	}
	native := binary.NativeEndian
	k.family = body[0]
	k.cookie = native.Uint64(body[44:])       // id.idiag_cookie
	k.queue = native.Uint32(body[56:])        // idiag_rqueue
	k.inode = native.Uint32(body[68:])        // idiag_inode
	port := binary.BigEndian.Uint16(body[4:]) // id.idiag_sport; id.idiag_src is at 8
	if k.family == unix.AF_INET {
		k.at = netip.AddrPortFrom(netip.AddrFrom4([4]byte(body[8:12])), port)
		return k, true
	}
	addr := netip.AddrFrom16([16]byte(body[8:24])).Unmap()
	k.at = netip.AddrPortFrom(addr, port)
	k.both = addr == netip.IPv6Unspecified()

	// The kernel reports the socket option IPV6_V6ONLY, ipv6(7), of every listening socket.
	attrs, err := netlink.NewAttributeDecoder(body[answerSize:])
	for err == nil && attrs.Next() {
		if attrs.Type() == attrV6Only && slices.Contains(attrs.Bytes(), 1) {
			k.both = false
		}
	}
	return k, true
}

// A service is stalled if connections waited at queuedReads reads in a row, and none was
// accepted between the last of them and one more. A busy service accepts some in between,
// however long its queue is. It is then not checked for restReads reads: to list the waiting
// connections, the kernel goes through all connections of the server, which takes
// milliseconds.
const (
	queuedReads = 2
	restReads   = 4
)

// acceptQueues holds the queues of connections that wait to be accepted, by port, without the empty
// ones.
type acceptQueues map[uint16]*acceptQueue

// acceptQueue is the queue of a port, by the reads so far.
type acceptQueue struct {
	reads   int      // in a row at which it was not empty
	waiting []uint64 // the connections at the last read, sorted; nil: they were not listed
	stalled bool     // nothing was accepted between the last two reads
	rest    int      // so many reads do not list the connections
}

// update finds the stalled services after one more reading of the listeners. queued says at which ports
// connections wait to be accepted. waiting lists those connections, which is expensive, so update calls it only
// for queues that persist. A service is stalled if all connections of the previous list still wait.
func (q *acceptQueues) update(queued map[uint16]bool, waiting func(found func(port uint16, cookie uint64)) error) error {
	next, listed := acceptQueues{}, map[uint16][]uint64{}
	for port, isQueued := range queued {
		if !isQueued {
			continue
		}
		queue := cmp.Or((*q)[port], &acceptQueue{})
		next[port] = queue
		queue.reads++
		if queue.rest > 0 {
			queue.rest--
		} else if queue.reads >= queuedReads {
			listed[port] = []uint64{}
		}
	}
	*q = next
	if len(listed) == 0 {
		return nil
	}
	err := waiting(func(port uint16, cookie uint64) {
		if list := listed[port]; list != nil {
			listed[port] = append(list, cookie)
		}
	})
	if err != nil {
		return err
	}

	// Compare the connections that wait with those before. If one of those is gone, it was accepted, or
	// its client gave up, which cannot be told apart.
	for port, list := range listed {
		queue := next[port]
		slices.Sort(list)
		accepted := slices.ContainsFunc(queue.waiting, func(c uint64) bool {
			_, still := slices.BinarySearch(list, c)
			return !still
		})
		queue.stalled, queue.waiting = len(queue.waiting) > 0 && !accepted, list
		if accepted {
			queue.waiting, queue.rest = nil, restReads
		}
	}
	return nil
}

// stalled returns the ports whose services are stalled.
func (q acceptQueues) stalled() (ports []uint16) {
	for port, one := range q {
		if one.stalled {
			ports = append(ports, port)
		}
	}
	slices.Sort(ports)
	return ports
}
