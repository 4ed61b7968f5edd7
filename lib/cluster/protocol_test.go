package cluster_test

import (
	"testing"

	"iwx/lib/cluster"
)

// TestProtocol: the manager knows a node's protocol from its join on, and follows upgrades and downgrades by its polls.
func TestProtocol(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.server()
		s.req.Protocol = cluster.Protocol
		l.mustJoin(s, l.invite("web1", nil))
		if got := l.Members()[0].Protocol; got != cluster.Protocol {
			t.Errorf("after the join, the protocol is %d", got)
		}
		for _, tt := range []struct {
			sent, want int
			relay      bool
		}{
			{0, cluster.ProtocolOldest, false},
			{cluster.Protocol, cluster.Protocol, true},
		} {
			req := &cluster.PollRequest{Instance: s.instance, Position: cluster.WirePosition(l.Head()), Protocol: tt.sent}
			_, err := l.Poll(t.Context(), s.id, s.remote, req)
			must(t, err)
			if n := l.Members()[0]; n.Protocol != tt.want || n.HasRelay() != tt.relay {
				t.Errorf("after a poll with %d, the protocol is %d, and the relay %t", tt.sent, n.Protocol, n.HasRelay())
			}
		}
	})
}
