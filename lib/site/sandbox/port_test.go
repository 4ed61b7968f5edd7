package sandbox

import (
	"errors"
	"fmt"
	"net"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/testenv"
)

func TestPortConnectsOnlyItsUser(t *testing.T) {
	testenv.NeedRoot(t)
	const owner, other = 20000, 20001
	for _, c := range []struct {
		server, client     int
		released, connects bool
	}{
		{owner, owner, false, true},
		{owner, other, false, false},
		{other, owner, false, false},
		{other, other, true, true},
	} {
		err := OnOwnThread(func() error {
			if err := UnshareNetwork(); err != nil {
				return err
			}
			port, err := ReservePort(owner)
			if err != nil {
				return err
			}
			defer port.Owner.Close()
			var low, high int
			kernelRange, _ := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
			if _, err := fmt.Sscan(string(kernelRange), &low, &high); err != nil || port.Number <= high {
				t.Errorf("the kernel may give port %d to another listener: its range is %q", port.Number, kernelRange)
			}
			if c.released {
				held, _ := unix.Dup(int(port.Owner.Fd()))
				defer unix.Close(held)
				err = port.Close()
			}
			address := fmt.Sprint("127.0.0.1:", port.Number)
			_ = unix.Setfsuid(c.server) // Sockets belong to this UID.
			listener, failed := net.Listen("tcp", address)
			if err = errors.Join(err, failed); err != nil {
				return err
			}
			defer listener.Close()
			_ = unix.Setfsuid(c.client)
			limit := 200 * time.Millisecond
			if c.connects {
				limit = 20 * time.Second
			}
			conn, err := net.DialTimeout("tcp", address, limit)
			if (err == nil) != c.connects {
				t.Errorf("%+v: connecting gave %v", c, err)
			}
			if err == nil {
				conn.Close()
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
