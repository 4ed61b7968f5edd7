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
	o := &Observer{Clock: func() time.Duration { return time.Duration(1+minutes.Load()) * time.Minute }}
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
		minutes.Add(1)
		if got, err := spec.Call(t.Context(), Witness, tt.request); err != nil || *got != tt.want {
			t.Errorf("request %d: %+v, %v", tt.request, got, err)
		}
	}
	spec.Key = []byte("that of an earlier ring")
	if _, err := spec.Call(t.Context(), Witness, Leave); err == nil || o.Testify(Ask).Away != 0 {
		t.Error("a request with another key was followed")
	}
}

// TestRestart checks what a new daemon testifies if its first probe fails.
func TestRestart(t *testing.T) {
	const s = time.Second
	for name, tt := range map[string]struct {
		before Observed
		ring   string
		want   Testimony
	}{
		"already silent": {Observed{Heard: 10 * s, Probed: 20 * s}, "a", Testimony{Silence: 90 * s}},
		"short gap":      {Observed{Heard: 95 * s, Probed: 95 * s}, "a", Testimony{Silence: 5 * s}},
		"long gap":       {Observed{Heard: 20 * s, Probed: 20 * s}, "a", Testimony{}},
		"announced":      {Observed{Away: 130 * s}, "a", Testimony{Away: 30 * s}},
		"another ring":   {Observed{Heard: 10 * s, Probed: 20 * s}, "b", Testimony{}},
	} {
		run := t.TempDir()
		if err := tt.before.Write(run, tt.ring); err != nil {
			t.Fatal(err)
		}
		o := NewObserver(func() time.Duration { return 100 * s }, ReadObserved(run, "a"))
		if o.Note(false); o.Testify(Ask) != tt.want {
			t.Errorf("%s: %+v", name, o.Testify(Ask))
		}
	}
}
