package queuetool

import (
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/state"
)

func TestPauseThatDelaysAnEntry(t *testing.T) {
	r := newRig(t, "web1", "web2")
	r.ok(r.store.Pause(t.Context(), []string{"id-web1"}, true))
	r.report("web1", cluster.Status{State: cluster.StatePaused, Done: r.head(), Head: r.head() + 2})
	body, err := (&queue.Command{Argv: []string{"true"}, Dir: "/", QueuedAt: time.Now().Add(-2 * time.Hour)}).Encode()
	r.ok(err)
	for _, node := range []string{"web2", "web1"} {
		_, err := r.store.Append(t.Context(), state.Draft{Kind: queue.KindCommand, Targets: queue.Nodes("id-" + node), Body: body})
		r.ok(err)
		code, stdout, stderr := r.run("status", "web1")
		if warns := code == 3 && strings.Contains(stderr, "iwx-queue resume web1"); warns != (node == "web1") {
			t.Errorf("with an old entry for %s: exit code %d\n%s%s", node, code, stdout, stderr)
		}
	}
}
