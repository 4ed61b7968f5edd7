package sockets

import (
	"encoding/binary"
	"errors"
	"os"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// unixRequest is unix_diag_req of sock_diag(7).
type unixRequest struct {
	Family              uint8
	_                   [3]byte
	States, Inode, Show uint32
	Cookie              int64
}

// Waiting returns the number of connections that nobody has accepted yet at a listening Unix socket.
func Waiting(listener *os.File) (int, error) {
	const (
		showLength      = 0x10 // UDIAG_SHOW_RQLEN
		lengthAttribute = 4    // UNIX_DIAG_RQLEN
		answerSize      = 16   // struct unix_diag_msg, which precedes the attributes
		noCookie        = -1
	)
	var stat unix.Stat_t
	if err := unix.Fstat(int(listener.Fd()), &stat); err != nil {
		return 0, err
	}
	request := unixRequest{Family: unix.AF_UNIX, Inode: uint32(stat.Ino), Show: showLength, Cookie: noCookie}
	data, err := binary.Append(nil, binary.NativeEndian, request)
	if err != nil {
		return 0, err
	}
	conn, err := netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	header := netlink.Header{Type: unix.SOCK_DIAG_BY_FAMILY, Flags: netlink.Request}
	answers, err := conn.Execute(netlink.Message{Header: header, Data: data})
	if err != nil {
		return 0, err
	}
	length := attribute(answers[0].Data[answerSize:], lengthAttribute)
	if length == nil {
		return 0, errors.New("sock_diag(7) has not told the length of the queue")
	}
	return int(binary.NativeEndian.Uint32(length)), nil
}
