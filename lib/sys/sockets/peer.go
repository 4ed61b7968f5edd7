package sockets

import (
	"bufio"
	"net"
	"os"
	"strconv"
	"strings"
)

// PeerUser returns the UID of the local process at the other end of an IPv4 TCP connection. found is false if the peer
// is on another machine or has closed its end.
func PeerUser(conn net.Conn) (uid uint32, found bool) {
	table, err := os.Open("/proc/self/net/tcp")
	if err != nil {
		return 0, false
	}
	defer table.Close()
	const established = "01"
	for lines := bufio.NewScanner(table); lines.Scan(); {
		field := strings.Fields(lines.Text()) // see Listeners
		if len(field) < 10 || field[3] != established {
			continue
		}
		from, _ := parseAddress(field[1])
		to, _ := parseAddress(field[2])
		if from.String() == conn.RemoteAddr().String() && to.String() == conn.LocalAddr().String() {
			id, err := strconv.ParseUint(field[7], 10, 32)
			return uint32(id), err == nil
		}
	}
	return 0, false
}
