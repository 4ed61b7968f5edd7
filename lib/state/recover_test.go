package state

import (
	"errors"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
	"iwx/lib/dns"
	"iwx/lib/lb"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// TestRecoverChanges: a manager is restored from a backup, and recovers the log from a node. Its
// state is then as of the last record that the node has, and its log describes this state
// completely. Until then, nothing else can be changed.
func TestRecoverChanges(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	histories(t, func(h *history, c *template) {
		h.do(h.IntN(30))
		backup := filepath.Join(c.dir, "backup")
		if err := h.s.Snapshot(h.Context(), backup); err != nil {
			h.Fatal(err)
		}
		defer os.Remove(backup)
		h.do(h.IntN(30))
		h.follow() // so that the replica has the state at the last record of the node
		last := h.read
		if h.IntN(2) == 0 { // the manager is lost while the node gets the whole state
			h.recordState()
			head, err := h.s.Head(h.Context())
			if err != nil {
				h.Fatal(err)
			}
			last += h.Uint64N(head.Seq - last + 1)
		}
		has, err := h.s.Records(h.Context(), 0, int(last), 1<<30)
		if err != nil {
			h.Fatal(err)
		}
		has = onNode(h.T, c.open(h.T), has)
		h.do(h.IntN(5))
		restored, err := Open(h.Context(), backup)
		if err != nil {
			h.Fatal(err)
		}
		defer restored.Close()
		h.recover(restored, has)

		h.s.Close()
		h.replica.Close()
		h.s, h.read = restored, 0
		h.replica = c.open(h.T)
		h.follow()
		h.do(5)
		h.follow()
	})
}

// onNode returns the records that a node keeps of those that it receives. It closes the node's
// state.
func onNode(t *testing.T, node *Store, received []queue.Record) []queue.Record {
	t.Helper()
	defer node.Close()
	if err := node.set(t.Context(), `DELETE FROM log`); err != nil {
		t.Fatal(err)
	}
	if err := (&Journal{store: node}).Commit(t.Context(), &replay.Changes{Records: received}); err != nil {
		t.Fatal(err)
	}
	kept, err := node.Records(t.Context(), 0, 1<<30, 1<<40)
	if err != nil {
		t.Fatal(err)
	}
	return kept
}

// recover restores a manager, and recovers the records that a node has.
func (h *history) recover(restored *Store, has []queue.Record) {
	h.Helper()
	ctx := h.Context()
	must := func(err error) {
		h.Helper()
		if err != nil {
			h.Fatalf("after %q: %v", h.did, err)
		}
	}
	head, err := restored.Head(ctx)
	must(err)
	last, tail := has[len(has)-1].Seq, has[head.Seq:]
	_, err = restored.RaiseEpoch(ctx, 0, "restored", h.tick().UnixMilli())
	must(err)
	if err := restored.PutZone(ctx, &dns.Zone{Name: "early"}); fault.CodeOf(err) != fault.Busy {
		h.Errorf("a zone was added before the node was asked: %v", err)
	}
	report := func(s *Store) { must(s.SaveFacts(ctx, "stays", h.tick(), host.Facts{Hostname: "new"})) }
	report(restored) // also while nothing else can be changed
	if last == head.Seq {
		_, err = restored.SaveSyncState(ctx, "stays", cluster.SyncState{Seen: h.tick(), Received: last})
		must(err)
		must(restored.set(ctx, `UPDATE node SET awaited = 0`)) // the others
		must(restored.PutZone(ctx, &dns.Zone{Name: "late"}))
		return
	}
	_, err = restored.SaveSyncState(ctx, "stays", cluster.SyncState{Seen: h.tick(), Received: last, Trouble: cluster.TroubleDiverged, MaybeLostFrom: head.Seq + 1})
	must(err)
	must(restored.SaveTail(ctx, "stays", cluster.Tail{First: head.Seq + 1, Last: cluster.WirePosition(tail[len(tail)-1].Position())}, tail))
	found, err := restored.Recover(ctx, 2, "root", false, nil)
	must(err)
	if found == nil || len(found.Records) != len(tail) {
		h.Fatalf("after %q: recovered %+v", h.did, found)
	}
	report(restored) // it may have got back older facts
	report(h.replica)
	is, was := digests(h.T, restored), digests(h.T, h.replica)
	delete(was, "withdrawn") // recover withdraws the epoch of the restore
	for name := range was {
		if is[name] != was[name] {
			h.Errorf("after %q: table %s is not what it was", h.did, name)
		}
	}
	must(restored.set(ctx, `UPDATE node SET awaited = 0`)) // the others
}

// TestRecoverKeepsDeleted: a node that was deleted after the restore, for example because somebody
// else controls it, does not become a member again when the lost changes are recovered.
func TestRecoverKeepsDeleted(t *testing.T) {
	t.Parallel()
	c := newTemplate(t)
	h := &history{T: t, Rand: rand.New(rand.NewPCG(1, 0)), s: c.open(t)}
	defer h.s.Close()
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(h.s.AddToken(ctx, &cluster.Token{ID: "g", Name: "goes", Hash: []byte{1}, CreatedAt: h.tick(), ExpiresAt: h.tick()}))
	must(h.s.Admit(ctx, "g", func(*cluster.Token, []cluster.Node, uint64) (*cluster.Admitted, error) {
		return &cluster.Admitted{Node: cluster.Node{ID: "goes", Name: "goes", Membership: cluster.Member, MachineID: "goes", Start: 1}}, nil
	}))
	must(h.s.AddToken(ctx, &cluster.Token{ID: "again", Name: "goes", Rejoin: "goes", Hash: []byte{2}, CreatedAt: h.tick(), ExpiresAt: h.tick()}))
	backup := filepath.Join(c.dir, "backup")
	must(h.s.Snapshot(ctx, backup))
	restored, err := Open(ctx, backup)
	must(err)
	defer restored.Close()
	head, err := restored.Head(ctx)
	must(err)
	must(h.s.SaveFacts(ctx, "goes", h.tick(), host.Facts{Hostname: "new"}))
	must(h.s.ChangeBalancing(ctx, func(was lb.Setup) (lb.Setup, error) {
		was.Drains = []lb.Drain{{Server: "goes", Since: h.tick()}}
		return was, nil
	}))
	h.recordState()
	tail, err := h.s.Records(ctx, head.Seq, 100, 1<<30)
	must(err)

	_, err = restored.RaiseEpoch(ctx, 0, "restored", h.tick().Add(time.Hour).UnixMilli()) // the new server's clock is corrected later
	must(err)
	must(restored.RevokeToken(ctx, "again", h.tick())) // as iwx-node delete does
	must(restored.EndMembership(ctx, "goes", cluster.Deleted, "ann", h.tick()))
	last := tail[len(tail)-1]
	_, err = restored.SaveSyncState(ctx, "stays", cluster.SyncState{Seen: h.tick(), Received: last.Seq, Trouble: cluster.TroubleDiverged, MaybeLostFrom: head.Seq + 1})
	must(err)
	must(restored.SaveTail(ctx, "stays", cluster.Tail{First: head.Seq + 1, Last: cluster.WirePosition(last.Position())}, tail))
	_, err = restored.Recover(ctx, h.tick().UnixMilli(), "root", false, nil)
	must(err)
	nodes, err := restored.Nodes(ctx)
	must(err)
	for i := range nodes {
		if n := &nodes[i]; n.ID == "goes" && (n.Membership != cluster.Deleted || n.EndedBy != "ann" || n.Facts.Hostname != "new") {
			t.Errorf("the deleted node is %s, ended by %q, with the facts of %q", n.Membership, n.EndedBy, n.Facts.Hostname)
		}
	}
	if token, err := restored.Token(ctx, "again"); err != nil || token.RevokedAt.IsZero() {
		t.Errorf("its token is open again: %+v, %v", token, err)
	}
	if setup, err := restored.Balancing(ctx); err != nil || len(setup.Drains) > 0 {
		t.Errorf("it is drained: %+v, %v", setup.Drains, err)
	}
}

// TestRecoverRefuses: if a recovered change cannot be applied, recover changes nothing, and names
// the change.
func TestRecoverRefuses(t *testing.T) {
	t.Parallel()
	c := newTemplate(t)
	zone := func(schema uint64, table, column string) *queue.Change {
		return &queue.Change{Schema: schema, Tables: []queue.TableChange{{Name: table, Columns: []string{"name", column}, Key: 1, Rows: [][]any{{"a.example", "{}"}}}}}
	}
	now := time.UnixMilli(1)
	sealed := func(change *queue.Change, s queue.SealedChange) []byte {
		text, err := change.Seal(testKey)
		if err != nil {
			t.Fatal(err)
		}
		s.Text = text
		return s.Encode(now)
	}
	good := zone(Schema, "zone", "zone")
	for name, tt := range map[string]struct {
		body []byte
		want string
	}{
		"nothing wrong":  {sealed(good, queue.SealedChange{Generation: 1, Records: 1}), ""},
		"a new key":      {sealed(good, queue.SealedChange{Generation: 2, Records: 1, Key: []byte("sealed")}), ""},
		"a wrong key":    {sealed(good, queue.SealedChange{Generation: 2, Records: 1, Key: []byte("other")}), "change 2: no such key"},
		"no key":         {sealed(good, queue.SealedChange{Generation: 3, Records: 1}), "change 2: its data key (generation 3) is in neither the backup nor the received records"},
		"half":           {sealed(good, queue.SealedChange{Generation: 1}), "the records end in the middle of a transaction"},
		"half a state":   {sealed(good, queue.SealedChange{Generation: 1, State: true, Records: 2}), "change 2: 1 of the 2 records of its transaction are missing"},
		"unknown table":  {sealed(zone(Schema, "op", "zone"), queue.SealedChange{Generation: 1, Records: 1}), `change 2: it refers to unknown table "op"`},
		"unknown column": {sealed(zone(Schema, "zone", "x"), queue.SealedChange{Generation: 1, Records: 1}), `change 2: it refers to unknown column "x" of table zone`},
		"an old schema":  {sealed(zone(oldestChange-1, "zone", "zone"), queue.SealedChange{Generation: 1, Records: 1}), "change 2: it was written by an older iwx"},
		"a newer schema": {sealed(zone(Schema+1, "zone", "zone"), queue.SealedChange{Generation: 1, Records: 1}), "change 2: it was written by a newer iwx"},
		"damaged":        {(&queue.SealedChange{Generation: 1, Records: 1, Text: []byte("x")}).Encode(now), "change 2: " + queue.ErrSealed.Error()},
	} {
		s := c.open(t)
		defer s.Close()
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
		head, err := s.Head(t.Context())
		must(err)
		_, err = s.RaiseEpoch(t.Context(), 0, "restored", 1)
		must(err)
		lost := queue.Next(head, 1, queue.KindCommand, queue.ChangeTargets(), tt.body)
		_, err = s.SaveSyncState(t.Context(), "stays", cluster.SyncState{Seen: now, Received: lost.Seq, Trouble: cluster.TroubleDiverged, MaybeLostFrom: lost.Seq})
		must(err)
		must(s.SaveTail(t.Context(), "stays", cluster.Tail{First: lost.Seq, Last: cluster.WirePosition(lost.Position())}, []queue.Record{lost}))
		before := digests(t, s)
		_, err = s.Recover(t.Context(), 2, "root", false, func(sealed []byte) ([]byte, error) {
			if string(sealed) != "sealed" {
				return nil, errors.New("no such key")
			}
			return testKey, nil
		})
		zones, failed := s.Zones(t.Context())
		must(failed)
		if tt.want == "" {
			if err != nil || len(zones) != 1 {
				t.Errorf("%s: %v, and %d zones", name, err, len(zones))
			}
			continue
		}
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %s", name, err, tt.want)
		}
		if !maps.Equal(digests(t, s), before) {
			t.Errorf("%s: the state has changed", name)
		}
	}
}

// lose restores a manager from a backup. Its only node has the tail of the lost log.
func lose(t *testing.T, s *Store, tail []queue.Record) {
	t.Helper()
	last := tail[len(tail)-1]
	_, err := s.RaiseEpoch(t.Context(), 0, "restored", 1)
	if err == nil {
		_, err = s.SaveSyncState(t.Context(), "stays", cluster.SyncState{Seen: time.UnixMilli(1), Received: last.Seq, Trouble: cluster.TroubleDiverged, MaybeLostFrom: tail[0].Seq})
	}
	if err == nil {
		err = s.SaveTail(t.Context(), "stays", cluster.Tail{First: tail[0].Seq, Last: cluster.WirePosition(last.Position())}, tail)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestRecoverWithoutText: if the text of a change is lost, the others are still recovered. The
// state is then as before that change, or as in a later record of the whole state.
func TestRecoverWithoutText(t *testing.T) {
	t.Parallel()
	c := newTemplate(t)
	for _, again := range []bool{false, true} {
		s := c.open(t)
		defer s.Close()
		h := &history{T: t, Rand: rand.New(rand.NewPCG(1, 0)), s: s}
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		head, err := s.Head(t.Context())
		must(err)
		for _, name := range []string{"a.example", "b.example", "c.example"} {
			must(s.PutZone(t.Context(), &dns.Zone{Name: name}))
		}
		_, err = s.Append(t.Context(), Draft{Kind: queue.KindCommand, Targets: queue.Members(), Body: []byte("x")})
		must(err)
		want, without := 1, head.Seq+2
		if again {
			h.recordState()
			want, without = 3, 0
		}
		tail, err := s.Records(t.Context(), head.Seq, 1<<30, 1<<30)
		must(err)
		tail[1].Body = nil

		restored := c.open(t)
		defer restored.Close()
		lose(t, restored, tail)
		found, err := restored.Recover(t.Context(), 2, "root", false, nil)
		must(err)
		zones, err := restored.Zones(t.Context())
		must(err)
		if found.FirstLostChange != without || len(zones) != want {
			t.Errorf("with a later state: %v: %d zones, and none of the changes from %d on; want %d and %d", again, len(zones), found.FirstLostChange, want, without)
		}
		// The log describes the whole state, even if that differs from the lost one.
		h.s, h.replica = restored, c.open(t)
		defer h.replica.Close()
		h.follow()
	}
}

// TestStateAfterAccept: the last record of the whole state may be among the records that a node
// drops, and the node has erased the earlier ones. So the manager records its state again when lost
// records are given up.
func TestStateAfterAccept(t *testing.T) {
	for name, dead := range map[string]bool{"at once": false, "when a dead node is deleted": true} {
		t.Run(name, func(t *testing.T) { stateAfterAccept(t, dead) })
	}
}

func stateAfterAccept(t *testing.T, dead bool) {
	t.Parallel()
	c := newTemplate(t)
	h := &history{T: t, Rand: rand.New(rand.NewPCG(1, 0)), s: c.open(t)}
	defer h.s.Close()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(h.s.PutZone(t.Context(), &dns.Zone{Name: "a.example"}))
	if dead {
		must(h.s.AddToken(t.Context(), &cluster.Token{ID: "d", Name: "dead", Hash: []byte{1}, CreatedAt: time.UnixMilli(1), ExpiresAt: time.UnixMilli(2)}))
		must(h.s.Admit(t.Context(), "d", func(*cluster.Token, []cluster.Node, uint64) (*cluster.Admitted, error) {
			return &cluster.Admitted{Node: cluster.Node{ID: "dead", Name: "dead", Membership: cluster.Member, MachineID: "dead", Start: 1}}, nil
		}))
	}
	backup := filepath.Join(c.dir, "backup")
	must(h.s.Snapshot(t.Context(), backup))
	head, err := h.s.Head(t.Context())
	must(err)
	h.recordState()
	all, err := h.s.Records(t.Context(), 0, 1<<30, 1<<40)
	must(err)
	restored, err := Open(t.Context(), backup)
	must(err)
	defer restored.Close()
	lose(t, restored, all[head.Seq:])
	must(restored.Accept(t.Context(), []string{"stays"}, 2, "root"))
	if dead {
		must(restored.EndMembership(t.Context(), "dead", cluster.Deleted, "root", time.UnixMilli(3)))
		must(restored.RecordState(t.Context())) // as iwx-queued does
	}
	after, err := restored.Records(t.Context(), head.Seq, 1<<30, 1<<40)
	must(err)

	// The node drops the records, and follows the new log. Then the manager is restored from the
	// first backup again.
	kept := onNode(t, newManager(t), all)[:head.Seq]
	again := c.open(t)
	defer again.Close()
	first, err := again.Head(t.Context())
	must(err)
	lose(t, again, append(kept, after...)[first.Seq:])
	_, err = again.Recover(t.Context(), 3, "root", false, nil)
	must(err)
	if zones, err := again.Zones(t.Context()); err != nil || len(zones) != 1 {
		t.Errorf("the zones are %v, %v", zones, err)
	}
}

// TestRestoredBeforeRecording: a manager that is restored from a backup without a data key also
// changes nothing before its nodes have connected, and recovers their records.
func TestRestoredBeforeRecording(t *testing.T) {
	t.Parallel()
	c := newTemplate(t)
	s, restored := c.open(t), c.open(t)
	defer s.Close()
	defer restored.Close()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	// The backup is from before the first change of the template.
	must(restored.update(t.Context(), func(t *tx) error {
		for _, q := range []string{`DELETE FROM data_key`, `DELETE FROM log`} {
			if err := t.exec(q); err != nil {
				return err
			}
		}
		return nil
	}))
	must(s.PutZone(t.Context(), &dns.Zone{Name: "a.example"}))
	must(s.SaveSettings(t.Context(), "# later"))
	tail, err := s.Records(t.Context(), 0, 1<<30, 1<<30)
	must(err)
	lose(t, restored, tail)
	if err := restored.PutZone(t.Context(), &dns.Zone{Name: "early"}); fault.CodeOf(err) != fault.Busy {
		t.Errorf("a zone was added before the lost changes were back: %v", err)
	}
	if is, err := restored.Recovering(t.Context()); err != nil || !is {
		t.Errorf("recovering: %v, %v", is, err)
	}
	found, err := restored.Recover(t.Context(), 2, "root", false, func([]byte) ([]byte, error) { return testKey, nil })
	must(err)
	if found.Settings != "# later" {
		t.Errorf("iwx.toml is %q", found.Settings)
	}
	(&history{T: t}).compare(s, restored, "withdrawn")
}

// TestNeedsBackup: a backup from before the first node joined does not count as a useful one.
func TestNeedsBackup(t *testing.T) {
	t.Parallel()
	s := newTemplate(t).open(t)
	defer s.Close()
	for i, tt := range []struct {
		change string
		lacks  bool
	}{
		{`UPDATE node SET joined_at = 1000`, true},
		{`INSERT INTO backup (id, name, size, sha256, at) VALUES (1, '', 0, '', 999)`, true},
		{`UPDATE backup SET at = 1001`, false},
		{`UPDATE node SET joined_at = 9e9`, false}, // by a clock that was ahead: no backup would ever be later
		{`DELETE FROM backup`, true},
		{`UPDATE node SET membership = 'left'`, false},
	} {
		if err := s.set(t.Context(), tt.change); err != nil {
			t.Fatal(err)
		}
		if lacks, err := s.NeedsBackup(t.Context(), time.UnixMilli(2000)); err != nil || lacks != tt.lacks {
			t.Errorf("%d, %s: %v, %v", i, tt.change, lacks, err)
		}
	}
}
