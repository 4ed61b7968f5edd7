package cluster_test

import (
	"testing"

	"iwx/lib/cluster"
)

// TestProtocol checks that the manager knows a node's protocol from its join on, follows an upgrade, and refuses the poll
// of a node that is too old.
func TestProtocol(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.server()
		l.mustJoin(s, l.invite("web1", nil))
		if got := l.Members()[0].Protocol; got != cluster.Protocol {
			t.Errorf("after the join, the protocol is %d", got)
		}
		for _, tt := range []struct {
			sent, stored int
			refusal      string
		}{
			{0, cluster.Protocol, cluster.RefusedVersion},
			{cluster.ProtocolOldest - 1, cluster.Protocol, cluster.RefusedVersion},
			{cluster.ProtocolOldest, cluster.ProtocolOldest, ""},
			{cluster.Protocol + 1, cluster.Protocol + 1, ""},
		} {
			req := &cluster.PollRequest{Instance: s.instance, Position: cluster.WirePosition(l.Head()), Protocol: tt.sent}
			_, err := l.Poll(t.Context(), s.id, s.remote, req)
			if tt.refusal == "" {
				must(t, err)
			}
			if stored := l.Members()[0].Protocol; stored != tt.stored || cluster.ReasonOf(err) != tt.refusal {
				t.Errorf("after a poll with %d, the protocol is %d; error: %v", tt.sent, stored, err)
			}
		}
	})
}
