package state

import (
	"bufio"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"iwx/lib/dns"
	"iwx/lib/queue"
	"iwx/lib/sys/testenv"
)

// recordState records the whole state again.
func (h *history) recordState() {
	h.Helper()
	err := h.s.update(h.Context(), (*tx).noteUnrecordedChange)
	if err == nil {
		err = h.s.RecordState(h.Context())
	}
	if err != nil {
		h.Fatal(err)
	}
}

// follow has the replica apply the new records of the log, and compares the two states.
func (h *history) follow() {
	h.Helper()
	if err := h.s.RecordState(h.Context()); err != nil { // as iwx-queued does
		h.Fatal(err)
	}
	h.read = h.copyLog(h.s, h.replica, h.read)
	h.compare(h.s, h.replica)
}

// copyLog has a replica apply the log of a manager after a record, a few records at a time,
// and returns the last one.
func (h *history) copyLog(from, to *Store, after uint64) uint64 {
	h.Helper()
	err := to.rewrite(h.Context(), func(t *tx) error {
		r, err := t.replica(nil)
		for err == nil {
			var page []queue.Record
			page, err = from.Records(h.Context(), after, 1+h.IntN(4), 1+h.IntN(2000))
			if err != nil || len(page) == 0 {
				return errors.Join(err, r.end())
			}
			if len(r.parts) > 0 && !r.state {
				return fmt.Errorf("the page before %d ends within a transaction", page[0].Seq)
			}
			after = page[len(page)-1].Seq
			for i := range page {
				if err == nil {
					err = r.follow(&page[i])
				}
			}
		}
		return err
	})
	if err != nil {
		h.Fatalf("after %q: %v", h.did, err)
	}
	return after
}

// compare checks that two states are the same, except for the named tables.
func (h *history) compare(a, b *Store, but ...string) {
	h.Helper()
	one, other := digests(h.T, a), digests(h.T, b)
	for _, name := range but {
		delete(one, name)
		delete(other, name)
	}
	if len(one) == 0 || len(one) != len(other) {
		h.Fatalf("%d and %d tables", len(one), len(other))
	}
	for name := range one {
		if one[name] != other[name] {
			h.Errorf("after %q: table %s differs", h.did, name)
		}
	}
	if h.Failed() {
		h.FailNow()
	}
}

// digests returns a hash of what each table has in its carried columns, by name.
func digests(t *testing.T, s *Store) map[string]queue.Hash {
	t.Helper()
	sums := map[string]queue.Hash{}
	err := s.view(t.Context(), func(tx *tx) error {
		err := tx.loadCarried()
		for _, table := range tx.conn.capture.tables {
			sum := sha256.New()
			err = errors.Join(err, tx.each(`SELECT `+table.list()+` FROM `+table.name+` ORDER BY `+strings.Join(table.names[:table.key], ", "), nil, func(rows *sql.Rows) error {
				row, err := scanRow(rows, len(table.names))
				sum.Write(queue.AppendValues(nil, row))
				return err
			}))
			sums[table.name] = queue.Hash(sum.Sum(nil))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sums
}

// TestReplicaFollows: after any change of a manager, a replica that applies the log has the same
// content in every replicated table.
func TestReplicaFollows(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	histories(t, func(h *history, _ *template) {
		for range 60 {
			h.do(1)
			h.follow()
		}
	})
}

// TestKilledBetweenChanges: after a kill at any moment, the manager's log describes its whole
// state.
func TestKilledBetweenChanges(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	rounds := 10
	if testing.Short() {
		rounds = 3
	}
	c := newTemplate(t)
	h := &history{T: t, Rand: rand.New(rand.NewPCG(1, 0)), s: c.open(t), replica: c.open(t)}
	defer h.s.Close()
	defer h.replica.Close()
	for range rounds {
		cmd := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run=^$")
		cmd.Env = append(os.Environ(), "IWX_STATE_JOB=change", "IWX_STATE_PATH="+h.s.Path())
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		last, lines := "", bufio.NewScanner(out)
		for n := 1 + h.IntN(20); n > 0 && lines.Scan(); n-- {
			last = lines.Text()
		}
		if err := cmd.Process.Kill(); err != nil {
			t.Fatalf("it has ended after %q: %v", last, err)
		}
		for lines.Scan() {
			last = lines.Text()
		}
		_ = cmd.Wait() // killed
		h.follow()
		zones, err := h.replica.Zones(t.Context())
		if err != nil || !slices.ContainsFunc(zones, func(z dns.Zone) bool { return z.Name == last }) {
			t.Fatalf("the log lacks the zone %q, which was there: %v", last, err)
		}
	}
}

// TestLargeChange: if a change is too large for a page of the log, the whole state is recorded
// instead, in several pages.
func TestLargeChange(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := newTemplate(t)
	h := &history{T: t, Rand: rand.New(rand.NewPCG(1, 0)), s: c.open(t), replica: c.open(t)}
	defer h.s.Close()
	defer h.replica.Close()
	before, err := h.s.Head(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	err = h.s.set(t.Context(), `INSERT INTO zone SELECT 'zone' || value, hex(randomblob(1000000)) FROM json_each('[1,2,3,4,5,6,7,8,9,10]')`)
	if err != nil {
		t.Fatal(err)
	}
	if head, err := h.s.Head(t.Context()); err != nil || head != before {
		t.Errorf("the log went on from %d to %d: %v", before.Seq, head.Seq, err)
	}
	h.follow()
	for after := uint64(0); ; {
		page, err := h.s.Records(t.Context(), after, 1<<30, queue.MaxPage)
		if err != nil {
			t.Fatal(err)
		}
		if len(page) == 0 {
			break
		}
		size := 0
		for i := range page {
			size += len(page[i].Body)
		}
		if after = page[len(page)-1].Seq; size > maxInPage {
			t.Errorf("%d bytes in the page up to %d", size, after)
		}
	}
}

// TestReplicaNewerColumns: a change of an earlier schema lacks the columns that were added since.
// They keep their values.
func TestReplicaNewerColumns(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	if err := s.set(t.Context(), `INSERT INTO balancing (id, engine, external, stopped) VALUES (1, 'haproxy', 1, 1)`); err != nil {
		t.Fatal(err)
	}
	err := s.rewrite(t.Context(), func(t *tx) error {
		r, err := t.replica(nil)
		if err != nil {
			return err
		}
		return r.apply([]*queue.Change{{Tables: []queue.TableChange{{Name: "balancing", Columns: []string{"id", "engine"}, Key: 1, Rows: [][]any{{int64(1), "ipvs"}}}}}})
	})
	if err != nil {
		t.Fatal(err)
	}
	if setup, err := s.Balancing(t.Context()); err != nil || setup.Engine != "ipvs" || !setup.External || !setup.Stopped {
		t.Errorf("%+v, %v", setup, err)
	}
}
