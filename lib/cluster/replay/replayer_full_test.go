package replay_test

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
	"iwx/lib/queue"
)

// fillsUp is a journal whose disk becomes full after the commit that settles an entry.
type fillsUp struct {
	*journal
	after uint64
}

func (j fillsUp) Commit(ctx context.Context, c *replay.Changes) error {
	err := j.journal.Commit(ctx, c)
	if err == nil && c.Settled == j.after {
		j.full.Store(true)
	}
	return err
}

// replayWithFullDisk replays 300 entries. The disk is full for a minute after the last of the 256 entries
// that a node keeps in memory.
func replayWithFullDisk(t *testing.T, j *journal, m *machine, logger *slog.Logger) {
	t.Helper()
	d := startDaemon(t, newReplayer(fillsUp{j, 256}, m, "boot", logger))
	defer d.stop()
	log := &chain{}
	for range 300 {
		log.add(queue.Command{})
	}
	d.deliver(cluster.Orders{}, log.records...)
	time.Sleep(time.Minute)
	synctest.Wait()
	want(t, "status on a full disk", []any{d.Status().State, d.Status().Done}, []any{cluster.StateHalted, 256})
	j.full.Store(false)
	time.Sleep(time.Minute)
	synctest.Wait()
	want(t, "status", []any{d.Status().State, d.Status().Done}, []any{cluster.StateCurrent, 300})
}

// TestDiskFullAfterResult: a result is saved, and the attempt at the next entry, which is read from the
// journal first, is not. The result is not saved a second time.
func TestDiskFullAfterResult(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		replayWithFullDisk(t, j, m, silent())
		want(t, "runs", len(strings.Fields(m.ran())), 300)
	})
}

// TestReadingIsNoRecovery: a full disk can still be read. The journal works again only when it can be written.
func TestReadingIsNoRecovery(t *testing.T) {
	onNode(t, func(t *testing.T, j *journal, m *machine) {
		var logged bytes.Buffer
		replayWithFullDisk(t, j, m, slog.New(slog.NewTextHandler(&logged, nil)))
		for _, line := range []string{"cannot use the journal", "the journal is working again"} {
			want(t, "lines with "+line, strings.Count(logged.String(), line), 1)
		}
	})
}
