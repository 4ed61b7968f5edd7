package state

import (
	"bytes"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
	"iwx/lib/dns"
	"iwx/lib/queue"
	"iwx/lib/sys/testenv"
)

// testKey is the key of the first generation in these tests.
var testKey = bytes.Repeat([]byte{7}, queue.DataKeySize)

// template is the state of a manager that records changes and has a node, which never leaves.
type template struct {
	dir  string
	file []byte
	n    int
}

func newTemplate(t *testing.T) *template {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "iwx") // there, commits do not wait for a disk
	if err != nil {
		dir = t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	s := newManager(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(s.AddToken(t.Context(), &cluster.Token{ID: "t", Name: "stays", Hash: []byte{1}, CreatedAt: time.UnixMilli(1), ExpiresAt: time.UnixMilli(2)}))
	must(s.Admit(t.Context(), "t", func(*cluster.Token, []cluster.Node, uint64) (*cluster.Admitted, error) {
		return &cluster.Admitted{Node: cluster.Node{ID: "stays", Name: "stays", Membership: cluster.Member, MachineID: "stays", Start: 1}}, nil
	}))
	must(s.BeginChanges(t.Context(), testKey, []byte("sealed"), ""))
	path := filepath.Join(dir, "template")
	must(s.Snapshot(t.Context(), path))
	file, err := os.ReadFile(path)
	must(err)
	return &template{dir: dir, file: file}
}

// open returns one more copy of the state.
func (c *template) open(t *testing.T) *Store {
	t.Helper()
	c.n++
	path := filepath.Join(c.dir, fmt.Sprint(c.n))
	if err := os.WriteFile(path, c.file, 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := Open(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// forget removes the copies, which nobody has open.
func (c *template) forget() error {
	return errors.Join(os.RemoveAll(c.dir), os.Mkdir(c.dir, 0o700))
}

// texts returns the numbers of the changes in a log that have texts.
func texts(t *testing.T, s *Store) (list []uint64) {
	t.Helper()
	err := s.view(t.Context(), func(tx *tx) error {
		return tx.each(`SELECT seq FROM log WHERE erased = 0 AND `+isChange+` ORDER BY seq`, nil, func(r *sql.Rows) error {
			var seq uint64
			err := r.Scan(&seq)
			list = append(list, seq)
			return err
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	return list
}

// TestStateRecorded: after many records the whole state is recorded again. Nodes then erase what
// came before it, and the manager what came before the state before that.
func TestStateRecorded(t *testing.T) {
	t.Parallel()
	s := newTemplate(t).open(t)
	defer s.Close()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	alone := false
	state := func() uint64 { // where the whole state begins that is recorded now
		t.Helper()
		drafts := make([]Draft, stateEvery+1)
		for i := range drafts {
			drafts[i] = Draft{Kind: queue.KindCommand, Targets: queue.Members()}
		}
		must(s.PutZone(t.Context(), &dns.Zone{Name: "a.example", Imported: alone}))
		alone = !alone
		_, err := s.Append(t.Context(), drafts...)
		must(err)
		before, err := s.Head(t.Context())
		must(err)
		must(s.RecordState(t.Context()))
		after, err := s.Head(t.Context())
		must(err)
		must(s.RecordState(t.Context()))
		if again, err := s.Head(t.Context()); err != nil || again != after || after == before {
			t.Fatalf("from %d to %d, and then to %d: %v", before.Seq, after.Seq, again.Seq, err)
		}
		return before.Seq + 1
	}
	must(s.PutZone(t.Context(), &dns.Zone{Name: "b.example"}))
	first := state()
	if list := texts(t, s); list[0] >= first {
		t.Errorf("one state, at %d, and all before it is erased: %d", first, list)
	}
	second := state()
	list := texts(t, s)
	if list[0] != first || list[len(list)-1] < second {
		t.Errorf("states at %d and %d, and these have texts: %d", first, second, list)
	}
	all, err := s.Records(t.Context(), 0, 1<<30, 1<<30)
	must(err)
	var has []uint64
	for _, r := range onNode(t, newManager(t), all) {
		if r.IsChange() && r.Body != nil {
			has = append(has, r.Seq)
		}
	}
	if !slices.Equal(has, list[slices.Index(list, second):]) {
		t.Errorf("the node has the texts of %d, and the manager those of %d, with a state at %d", has, list, second)
	}
}

// TestStateRecordedBySize: large changes have the whole state recorded again sooner. So a node
// keeps at most MaxKept, if the state is not larger than KeptByNodes allows.
func TestStateRecordedBySize(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := newTemplate(t)
	s, node := c.open(t), c.open(t)
	defer s.Close()
	defer node.Close()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const text, texts, changes = 1 << 20, 27, 12 // a state has so many texts, of so many bytes
	must(s.set(t.Context(), `INSERT INTO certificate (digest, pem) WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?) SELECT i, randomblob(?) FROM n`, texts, text))
	head, err := node.Head(t.Context())
	must(err)
	after, most := head.Seq, 0
	for i := range changes {
		must(s.RecordState(t.Context()))
		page, err := s.Records(t.Context(), after, 1<<30, 1<<40)
		must(err)
		for i := range page {
			must((&Journal{store: node}).Commit(t.Context(), &replay.Changes{Records: page[i : i+1]}))
			size := 0
			must(node.view(t.Context(), func(tx *tx) error {
				return tx.row(`SELECT coalesce(sum(length(body)), 0) FROM log WHERE erased = 0 AND `+isChange, nil, []any{&size})
			}))
			after, most = page[i].Seq, max(most, size)
		}
		must(s.set(t.Context(), `UPDATE certificate SET pem = randomblob(?) WHERE digest = ?`, text, fmt.Sprint(i+1)))
	}
	expected, err := s.KeptByNodes(t.Context())
	must(err)
	if most > MaxKept || expected > MaxKept || most < int(expected)-2*text {
		t.Errorf("the node had %d bytes of changes; %d are expected, and it may have %d", most, expected, MaxKept)
	}
	must(s.set(t.Context(), `INSERT INTO certificate (digest, pem) VALUES ('more', randomblob(?))`, 2*text))
	must(s.update(t.Context(), (*tx).recordState))
	if expected, err = s.KeptByNodes(t.Context()); err != nil || expected <= MaxKept {
		t.Errorf("a larger state, and %d bytes are expected: %v", expected, err)
	}
}
