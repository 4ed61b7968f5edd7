package harness

import (
	"encoding/binary"
	"io"
	"net"
	"os"
	"path/filepath"

	"github.com/rogpeppe/go-internal/testscript"
)

// Customers' mail waits while rspamd is down, but most scripts have no use for it, and it takes seconds to start. So
// until a script runs it, a milter that accepts every connection stands in for it.

// standIns is the key of a script's listeners for that milter, by their paths.
type standIns struct{}

func milterSocket(root string) string { return filepath.Join(root, "spool/iwx-milter/socket") }

// startStandIn listens at rspamd's socket below a root directory, unless that exists.
func startStandIn(ts *testscript.TestScript, root string) {
	path := milterSocket(root)
	if _, err := os.Lstat(path); err == nil {
		return
	}
	ts.Check(os.MkdirAll(filepath.Dir(path), 0o755))
	listener, err := net.Listen("unix", path)
	ts.Check(err)
	ts.Defer(func() { listener.Close() })
	ts.Check(os.Chmod(path, 0o666))
	ts.Value(standIns{}).(map[string]net.Listener)[path] = listener
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go acceptAll(conn)
		}
	}()
}

// endStandIn closes that socket, and removes it.
func endStandIn(ts *testscript.TestScript, root string) {
	if listener := ts.Value(standIns{}).(map[string]net.Listener)[milterSocket(root)]; listener != nil {
		listener.Close()
	}
}

// acceptAll speaks the milter protocol, in which a packet is its length, a command letter, and data.
func acceptAll(conn net.Conn) {
	defer conn.Close()
	const (
		options = "\x00\x00\x00\x0dO\x00\x00\x00\x06\x00\x00\x00\x00\x00\x00\x00\x00" // version 6, no actions, all events
		accept  = "\x00\x00\x00\x01a"
	)
	for {
		var size uint32
		if err := binary.Read(conn, binary.BigEndian, &size); err != nil || size == 0 {
			return
		}
		packet := make([]byte, size)
		if _, err := io.ReadFull(conn, packet); err != nil {
			return
		}
		switch packet[0] {
		case 'O':
			io.WriteString(conn, options)
		case 'C':
			io.WriteString(conn, accept)
		}
	}
}
