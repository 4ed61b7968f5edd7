package sockets

import (
	"net"
	"net/netip"
	"testing"
)

// The kernel repeats the last rows of its table if sockets were opened while it was being read.
func TestConnectedYieldsEachConnectionOnce(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	connect := func() {
		for range 50 {
			conn, err := net.Dial("tcp", listener.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { conn.Close() })
		}
	}
	connect()
	seen := map[[2]netip.AddrPort]bool{}
	own := 0
	for local, remote := range Connected() {
		ends := [2]netip.AddrPort{local, remote}
		if seen[ends] {
			t.Errorf("the connection from %s to %s is repeated", remote, local)
		}
		seen[ends] = true
		if local.String() == listener.Addr().String() {
			if own++; own == 40 {
				connect()
			}
		}
	}
	if own < 40 {
		t.Errorf("found %d of 50 connections", own)
	}
}
