package setuptool

import (
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
)

// TestHandingOver: while the standby takes over, nobody is told to reset the manager, which still is the only one.
func TestHandingOver(t *testing.T) {
	r := newRig(t)
	s := r.store(r.manager)
	epoch, err := s.Epoch(t.Context())
	if err == nil {
		err = s.SaveSuccessor(t.Context(), cluster.Successor{OwnEpoch: epoch, Epoch: epoch, Node: "web1", At: time.Now()})
	}
	if err != nil {
		t.Fatal(err)
	}
	out, _, _ := r.run(r.manager, r.clock, &statusVerb{})
	if !strings.Contains(out, "handing over") || strings.Contains(out, "reset") {
		t.Errorf("%s", out)
	}
}
