package replay_test

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
)

// fullNotes cannot save the next answers of the manager.
type fullNotes struct {
	notes
	failures int // that are still to come
}

func (n *fullNotes) SaveAnswer(ctx context.Context, at time.Time, epoch, head uint64, orders cluster.Orders) error {
	if n.failures > 0 {
		n.failures--
		return errFull
	}
	return n.notes.SaveAnswer(ctx, at, epoch, head, orders)
}

// TestUnsavedAnswerIsNoRecovery: while answers cannot be saved, the failure lasts, and is logged once.
func TestUnsavedAnswerIsNoRecovery(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		d := startDaemon(t, newReplayer(j, m, "boot", silent()))
		defer d.stop()
		var logged bytes.Buffer
		f, _ := parts(d.Replayer, &reach{fakeManager: newManager(3), node: "n1"}, &fullNotes{failures: 3})
		f.Log = slog.New(slog.NewTextHandler(&logged, nil))
		for _, result := range []error{errFull, errFull, errFull, nil} {
			want(t, "error of the poll", f.Once(t.Context()), result)
		}
		for line, n := range map[string]int{
			"cannot process the manager's response": 1, "responses can be processed again": 1, "the manager is not responding": 0, "the manager is responding again": 0,
		} {
			want(t, "lines with "+line, strings.Count(logged.String(), line), n)
		}
	})
}

// retries is a manager that orders one retry.
type retries struct{ replay.ManagerClient }

func (retries) Poll(ctx context.Context, req *cluster.PollRequest) (*cluster.PollAnswer, error) {
	answer := &cluster.PollAnswer{Epoch: 1, Orders: cluster.Orders{Retry: 7}}
	if req.Wait > 0 && req.Orders == answer.Orders {
		<-ctx.Done()
	}
	return answer, ctx.Err()
}

// TestOrdersAfterFullDisk: new orders that cannot be saved at first are handled when they can.
func TestOrdersAfterFullDisk(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		d := startDaemon(t, newReplayer(j, m, "boot", silent()))
		defer d.stop()
		var handled []uint64
		f, _ := parts(d.Replayer, retries{}, &fullNotes{failures: 1})
		f.Handle = func(o cluster.Orders) { handled = append(handled, o.Retry) }
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // virtual
		defer cancel()
		want(t, "error", f.Run(ctx), nil)
		want(t, "retries", handled, []uint64{7})
	})
}
