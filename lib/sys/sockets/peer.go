package sockets

import (
	"bufio"
	"iter"
	"math"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// established yields the fields of the established connections in tables of /proc/self/net.
func established(tables ...string) iter.Seq[[]string] { return rows("/proc/self/net", "01", tables...) }

// rows yields the fields of the sockets that have a given state, from those tables in dir that it can read.
func rows(dir, state string, tables ...string) iter.Seq[[]string] {
	return func(yield func([]string) bool) {
		for _, name := range tables {
			table, err := os.Open(filepath.Join(dir, name))
			if err != nil {
				continue
			}
			defer table.Close()
			lines := bufio.NewScanner(table)
			lines.Buffer(nil, math.MaxInt)
			for lines.Scan() {
				// sl local_address rem_address st queues timer retrnsmt uid timeout inode …
				if field := strings.Fields(lines.Text()); len(field) >= 10 && field[3] == state && !yield(field) {
					return
				}
			}
		}
	}
}

// Connected yields the local and the remote end of every established TCP connection.
func Connected() iter.Seq2[netip.AddrPort, netip.AddrPort] {
	return func(yield func(local, remote netip.AddrPort) bool) {
		// The kernel repeats the last rows of a table that has grown while it was being read.
		seen := map[[2]netip.AddrPort]bool{}
		for field := range established("tcp", "tcp6") {
			local, err := parseAddress(field[1])
			remote, _ := parseAddress(field[2])
			ends := [2]netip.AddrPort{local, remote}
			if err == nil && !seen[ends] && !yield(local, remote) {
				return
			}
			seen[ends] = true
		}
	}
}

// PeerUser returns the UID of the local process at the other end of an IPv4 TCP connection. found is false if the peer
// is on another machine or has closed its end.
func PeerUser(conn net.Conn) (uid uint32, found bool) {
	peer, own := conn.RemoteAddr().String(), conn.LocalAddr().String()
	for field := range established("tcp") {
		from, _ := parseAddress(field[1])
		to, _ := parseAddress(field[2])
		if from.String() == peer && to.String() == own {
			id, err := strconv.ParseUint(field[7], 10, 32)
			return uint32(id), err == nil
		}
	}
	return 0, false
}

// PeerProcess returns the credentials of the process at the other end of a Unix socket: SO_PEERCRED, unix(7).
func PeerProcess(conn *net.UnixConn) (peer *unix.Ucred, err error) {
	err = Control(conn, func(fd int) (err error) {
		peer, err = unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
		return err
	})
	return peer, err
}
