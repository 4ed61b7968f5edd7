package takeover

import (
	"strings"
	"testing"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/queue"
	"iwx/lib/sys/host"
)

// TestMergeWithHalfSentTail: a node has sent two of its five records, and its status is still that of the backup. The
// promotion waits for it, names what is missing, and leaves the rest to a later recovery.
func TestMergeWithHalfSentTail(t *testing.T) {
	ctx := t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	store := oldState(t, `INSERT INTO node (id, name, membership, address, machine_id, facts, cert_serial, cert_expires, start, joined_at)
		VALUES ('n2', 'web2', 'member', '', 'm2', '{}', 'ab', 9000, 1, 1);
		INSERT INTO epoch (epoch, since) VALUES (1, 1)`)
	must(store.RaiseEpoch(ctx, 0, "promoted", 1))
	body, err := (&queue.Command{Argv: []string{"true"}}).Encode()
	must(nil, err)
	var records []queue.Record
	var head queue.Position
	for range 5 {
		record := queue.Next(head, 1, queue.KindCommand, queue.Members(), body)
		records = append(records, record)
		head = record.Position()
	}
	send := func(page []queue.Record) {
		t.Helper()
		last := cluster.WirePosition(page[len(page)-1].Position())
		must(nil, store.SaveTail(ctx, "n2", cluster.Tail{First: page[0].Seq, Last: last}, page))
	}
	poll := cluster.SyncState{Seen: time.Now(), Received: 5, HasTail: true, Trouble: cluster.TroubleDiverged, MaybeLostFrom: 1}
	must(store.SaveSyncState(ctx, "n2", poll))
	send(records[:2])

	var stderr strings.Builder
	p := &promotion{Host: setup.Wrap(ctx, &local.Server{
		Caller: local.Caller{UI: &cli.Context{Context: ctx, Stderr: &stderr}, Now: time.Now},
		Paths:  host.At(t.TempDir()), Store: store, Identity: &cluster.Identity{Name: "web1"},
	})}
	p.known.Timeout = time.Millisecond
	merge := func() string {
		t.Helper()
		stderr.Reset()
		must(nil, p.awaitNodes())
		lost, err := p.recoverAll()
		must(nil, err)
		must(nil, p.reportMerge(lost))
		return stderr.String()
	}

	said := merge()
	if !strings.Contains(said, "the records from 3 to 5 are missing") || strings.Contains(said, "no configuration changes") {
		t.Errorf("with two records:\n%s", said)
	}
	send(records[2:])
	said = merge()
	if !strings.Contains(said, "no configuration changes were lost") || !strings.Contains(said, "5 records came after the backup") {
		t.Errorf("with all records:\n%s", said)
	}
}
