package failover

import (
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"
)

func TestWitness(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	at := netip.MustParseAddrPort(l.Addr().String())
	server := Server{Address: at.Addr()}
	spec := Spec{Ring: Ring{[]Server{server, server, server}, []byte("key")}, Role: Standby, Port: at.Port()}
	var minutes atomic.Int64
	o := &Observer{Clock: func() time.Duration { return time.Duration(minutes.Add(1)) * time.Minute }}
	go o.Serve(t.Context(), l, spec.Ring)
	o.Note(true)
	o.Note(false)
	for _, tt := range []struct {
		request Request
		want    Testimony
	}{
		{Leave, Testimony{Silence: time.Minute, Away: Shutdown}},
		{Ask, Testimony{Silence: 2 * time.Minute, Away: Shutdown - time.Minute}},
		{Back, Testimony{Silence: 3 * time.Minute}},
	} {
		if got, err := spec.Call(t.Context(), Witness, tt.request); err != nil || *got != tt.want {
			t.Errorf("request %d: %+v, %v", tt.request, got, err)
		}
	}
	spec.Key = []byte("that of an earlier ring")
	if _, err := spec.Call(t.Context(), Witness, Leave); err == nil || o.Testify(Ask).Away != 0 {
		t.Error("a request with another key was followed")
	}
}
