package state_test

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/state"
)

const (
	day       = 24 * time.Hour
	retention = 30 * day
)

func today() time.Time { return time.Unix(1_700_000_000, 0) }

// pushDraft returns an entry of the baseline that was queued some days ago.
func pushDraft(t *testing.T, push *queue.Push, days int) state.Draft {
	command := &queue.Command{Argv: []string{"true"}, QueuedAt: today().Add(-time.Duration(days) * day)}
	if push != nil {
		command.Argv, command.Env, command.Stdin = push.Command()
	}
	body, err := command.Encode()
	must(t, err)
	return state.Draft{Kind: queue.KindCommand, Targets: queue.Targets{Scope: queue.ScopeBaseline}, Body: body}
}

// pushOf returns a push of the files with these one-letter names, in a version that is large enough to be stored in pieces.
func pushOf(names string, version int) *queue.Push {
	push := &queue.Push{}
	for _, name := range names {
		content := bytes.Repeat(fmt.Appendf(nil, "%c%7d", name, version), 500)
		push.Items = append(push.Items, queue.Item{Kind: queue.ItemFile, Path: "/etc/" + string(name), Content: content})
	}
	return push
}

// TestForgetSuperseded gives the baseline as "WHAT AGE, ...". WHAT is the files of a push, "cmd", or "undo:ENTRY".
func TestForgetSuperseded(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name, baseline string
		done, cancel   uint64 // how far the only member is, if not at the end; a cancelled entry
		erased, final  string
	}{
		{name: "old successor", baseline: "a 50, a 45, a 40, a 2", erased: "[1 2]", final: "[3]"},
		{name: "young successor", baseline: "a 50, a 2, a 1", erased: "[]", final: "[]"},
		{name: "other file", baseline: "a 50, b 45, a 40, c 35", erased: "[1]", final: "[3]"},
		{name: "partly superseded", baseline: "ab 50, a 40", erased: "[]", final: "[]"},
		{name: "two successors", baseline: "ab 50, a 45, b 40", erased: "[1]", final: "[2 3]"},
		{name: "command between", baseline: "a 50, cmd 45, a 40", erased: "[]", final: "[]"},
		{name: "only the next version is final", baseline: "a 50, a 48, cmd 45, a 40", erased: "[1]", final: "[2]"},
		{name: "member is behind", baseline: "a 50, a 45, a 40", done: 2, erased: "[1]", final: "[2]"},
		{name: "cancelled successor", baseline: "a 50, a 40", cancel: 2, erased: "[]", final: "[]"},
		{name: "young undo", baseline: "a 50, a 40, undo:2 20, a 10", erased: "[]", final: "[]"},
		{name: "old undo", baseline: "a 50, a 45, undo:2 40", erased: "[2 3]", final: "[]"},
		{name: "command before the undo", baseline: "a 50, a 45, cmd 42, undo:2 40", erased: "[]", final: "[]"},
		{name: "clock was ahead", baseline: "a 50, a -400", erased: "[]", final: "[]"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			s, ctx := newManager(t), t.Context()
			admit(t, s, member("web1", "web1"))
			var last uint64
			for entry := range strings.SplitSeq(test.baseline, ", ") {
				var what string
				var days int
				_, err := fmt.Sscan(entry, &what, &days)
				must(t, err)
				last++
				push := pushOf(what, int(last))
				if what == "cmd" {
					push = nil
				} else if undone, isUndo := strings.CutPrefix(what, "undo"); isUndo {
					push = &queue.Push{}
					push.Undoes, err = queue.ParseOpID("1" + undone)
					must(t, err)
				}
				_, err = s.Append(ctx, pushDraft(t, push, days))
				must(t, err)
			}
			if test.cancel != 0 {
				void := queue.Void{Seq: test.cancel, Disposition: queue.Cancelled}
				_, err := s.Append(ctx, state.Draft{Kind: queue.KindVoid, Targets: queue.Targets{Scope: queue.ScopeBaseline}, Body: void.Encode()})
				must(t, err)
			}
			if test.done == 0 {
				test.done = last
			}
			must(t, s.SaveReport(ctx, "web1", today(), cluster.Status{State: "current", Done: test.done}, nil))
			tracked := trackedPushes(t, s)
			for range 2 { // A second round changes nothing.
				_, err := s.Forget(ctx, retention, today())
				must(t, err)
			}

			var erased, final []uint64
			for _, r := range verify(t, s) {
				if r.Erased {
					erased = append(erased, r.Seq)
				}
				seq, err := s.FinalPush(ctx, r.Seq)
				must(t, err)
				if seq != 0 {
					final = append(final, seq)
				}
			}
			equal(t, "erased", fmt.Sprint(erased), test.erased)
			equal(t, "final", fmt.Sprint(final), test.final)
			for _, seq := range erased {
				delete(tracked, seq)
			}
			equal(t, "tracked", trackedPushes(t, s), tracked)
		})
	}
}

// trackedPushes returns the numbers of the pushes that are in effect.
func trackedPushes(t *testing.T, s *state.Store) map[uint64]bool {
	numbers := map[uint64]bool{}
	must(t, s.Tracked(t.Context(), nil, func(push state.TrackedPush) error {
		numbers[push.Seq] = true
		return nil
	}))
	return numbers
}

// stateFile returns the content of a compact copy of the state.
func stateFile(t *testing.T, s *state.Store) []byte {
	path := t.TempDir() + "/copy.db"
	must(t, s.Snapshot(t.Context(), path))
	content, err := os.ReadFile(path)
	must(t, err)
	return content
}

// TestUnchangedFileIsStoredOnce: a file is shared among the pushes that have it, and goes with the last of them.
func TestUnchangedFileIsStoredOnce(t *testing.T) {
	t.Parallel()
	s, ctx := newManager(t), t.Context()
	const unchanged, changing = "the unchanged file", "version %d of the other"
	var bodies [][]byte
	for version := range 5 {
		push := pushOf("abc", 0)
		copy(push.Items[0].Content, unchanged)
		copy(push.Items[1].Content, fmt.Sprintf(changing, version))
		push.Items[2].Content = []byte("small")
		push.Items = append(push.Items, queue.Item{Kind: queue.ItemFile, Path: "/etc/key", Secret: true, Content: make([]byte, 32)})
		draft := pushDraft(t, push, 50-version)
		_, err := s.Append(ctx, draft)
		must(t, err)
		bodies = append(bodies, draft.Body)
	}
	for i, r := range verify(t, s) {
		if !bytes.Equal(r.Body, bodies[i]) {
			t.Errorf("entry %d has another body", r.Seq)
		}
	}
	equal(t, "copies", bytes.Count(stateFile(t, s), []byte(unchanged)), 1)

	_, err := s.Forget(ctx, retention, today())
	must(t, err)
	file := stateFile(t, s)
	equal(t, "copies after erasing", bytes.Count(file, []byte(unchanged)), 1)
	equal(t, "copies of an erased version", bytes.Count(file, fmt.Appendf(nil, changing, 3)), 0)
	if last := verify(t, s)[4]; !bytes.Equal(last.Body, bodies[4]) {
		t.Error("the last push has another body")
	}
}

// TestSensitivePushIsNotShared: a secret is stored only in its entry, and so is erased with it.
func TestSensitivePushIsNotShared(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	const secret = "hunter2"
	push := pushOf("a", 0)
	copy(push.Items[0].Content, secret)
	draft := pushDraft(t, push, 0)
	draft.Targets, draft.Sensitive = queue.Members(), true
	_, err := s.Append(t.Context(), draft, draft)
	must(t, err)
	equal(t, "copies", bytes.Count(stateFile(t, s), []byte(secret)), 2)
}
