package sockets

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"time"

	"iwx/lib/sys/testenv"
)

// A mail server would log up to three lines for each connection that it sees.
func TestTryDialIsNotSeen(t *testing.T) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	address := l.Addr().String()
	if err := TryDial(t.Context(), "tcp", address, 0); err != nil {
		t.Fatal(err)
	}
	client, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	l.SetDeadline(time.Now().Add(testenv.Wait()))
	first, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	if first.RemoteAddr().String() != client.LocalAddr().String() {
		t.Error("the service saw the connection")
	}

	l.Close()
	if err := TryDial(t.Context(), "tcp", address, 0); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("at a closed port: %v", err)
	}
}
