package board

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/condition"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/testenv"
)

var (
	fullDisk    = condition.Condition{Kind: condition.KindDisk, State: "nearly full", Severity: condition.Warning}
	downService = condition.Condition{Kind: condition.KindService, State: "down", Severity: condition.Failed}
	heldMail    = condition.Condition{Kind: condition.KindHeldMail, State: "held", Advice: true}
	errBroken   = errors.New("broken")
)

func newBoard(path string) *Board { return New(path, time.Now, slog.New(slog.DiscardHandler)) }

func describe(list []condition.Condition) string {
	return lists.Join(list, ", ", func(c condition.Condition) string { return c.Kind + " " + c.State })
}

// expect compares both the board and the tools' copy.
func expect(t *testing.T, b *Board, want string) {
	t.Helper()
	if err := b.Review(t.Context()); err != nil {
		t.Fatal(err)
	}
	copied, err := Read(b.path)
	if got := describe(b.Conditions()); got != want || describe(copied) != want || err != nil {
		t.Errorf("the board has %q, and its copy %q, %v; want %q", got, describe(copied), err, want)
	}
}

func TestWatchersReplaceOnlyTheirOwn(t *testing.T) {
	b := newBoard(filepath.Join(t.TempDir(), "board"))
	changes := 0
	b.Changed = func() { changes++ }
	b.Set("disks", []condition.Condition{fullDisk})
	b.Set("services", []condition.Condition{downService})
	b.Set("services", []condition.Condition{downService})
	expect(t, b, "disk nearly full, service down")
	b.Set("disks", nil)
	expect(t, b, "service down")
	b.Set("services", nil)
	expect(t, b, "")
	if changes != 4 {
		t.Errorf("%d changes were announced", changes)
	}
}

func TestSilentWatcher(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBoard(filepath.Join(t.TempDir(), "board"))
		b.Set("disks", []condition.Condition{fullDisk})
		results := make(chan error, 1)
		round := b.Watcher("services", func(context.Context, []condition.Condition) ([]condition.Condition, error) {
			return []condition.Condition{downService, heldMail}, <-results
		})
		finish := func(err error) {
			results <- err
			if got := round(t.Context()); got != err {
				t.Errorf("the round ends with %v", got)
			}
		}
		const seen = "disk nearly full, service down, held mail held"
		finish(nil)
		time.Sleep(time.Hour) // A long pause between two rounds is no silence.
		finish(errBroken)
		expect(t, b, seen)
		time.Sleep(Patience)
		expect(t, b, "disk nearly full, service unknown")
		finish(nil)
		expect(t, b, seen)

		go round(t.Context())
		time.Sleep(Patience)
		expect(t, b, "disk nearly full, service unknown, duty hangs")
		results <- nil
		synctest.Wait()
		expect(t, b, seen)
	})
}

func TestFailingDuty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBoard(filepath.Join(t.TempDir(), "board"))
		round := func(err error) { _ = b.Round("bans", "cannot lift bans", func() error { return err }) }
		failForLong := func() {
			round(errBroken)
			time.Sleep(time.Hour)
			expect(t, b, "")
			round(errBroken)
			expect(t, b, "duty failing")
		}
		failForLong()
		if c := b.Conditions()[0]; c.Item != "bans" || c.Detail != "cannot lift bans: broken" {
			t.Errorf("%+v", c)
		}
		b = newBoard(b.path)
		expect(t, b, "duty failing")
		round(errBroken)
		time.Sleep(time.Hour)
		expect(t, b, "duty failing")
		round(nil)
		failForLong()
		b.Stopped("bans")
		failForLong()

		_ = b.Round("bans", "cannot lift bans", func() error { // This one lasts for as long as it works.
			time.Sleep(Patience)
			expect(t, b, "")
			return errBroken
		})
		expect(t, b, "")
	})
}

func TestRestartEndsNoProblem(t *testing.T) {
	path := filepath.Join(t.TempDir(), "board")
	former := newBoard(path)
	former.Set("services", []condition.Condition{downService})
	former.Set("only on a node", []condition.Condition{fullDisk})

	b := newBoard(path)
	round := b.Watcher("services", func(_ context.Context, last []condition.Condition) ([]condition.Condition, error) {
		return append(last, heldMail), nil
	})
	expect(t, b, "service down")
	if err := round(t.Context()); err != nil {
		t.Fatal(err)
	}
	expect(t, b, "service down, held mail held")
}

func TestDamagedCopy(t *testing.T) {
	path := filepath.Join(t.TempDir(), "board")
	if err := os.WriteFile(path, []byte(`[{"watcher": "disks", "condi`), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Read(path); err == nil || !strings.Contains(err.Error(), path) {
		t.Errorf("reading it ends with %v", err)
	}
	expect(t, newBoard(path), "")
}

func TestCopyThatCannotBeWritten(t *testing.T) {
	b := newBoard(filepath.Join(t.TempDir(), "missing", "board"))
	b.Set("disks", []condition.Condition{fullDisk})
	if got := describe(b.Conditions()); got != "disk nearly full" || b.Review(t.Context()) == nil {
		t.Errorf("the board has %q, or does not report the error", got)
	}
}

// TestCopyOnAFullDisk has a problem begin after the run directory has filled up.
func TestCopyOnAFullDisk(t *testing.T) {
	testenv.NeedRoot(t)
	dir := t.TempDir()
	if err := unix.Mount("none", dir, "tmpfs", 0, "size=64k"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	b := newBoard(filepath.Join(dir, "board"))
	expect(t, b, "")
	filler := filepath.Join(dir, "filler")
	if err := os.WriteFile(filler, make([]byte, 1<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("filling the disk ends with %v", err)
	}

	b.Set("services", []condition.Condition{downService})
	if list, err := Read(b.path); err == nil || !strings.Contains(err.Error(), "cannot save its conditions") {
		t.Errorf("the copy has %q, %v", describe(list), err)
	}
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	expect(t, b, "service down")
}

func TestCheckCurrent(t *testing.T) {
	path := filepath.Join(t.TempDir(), "conditions.json")
	if CheckCurrent(path) == nil {
		t.Error("a missing copy is current")
	}
	b := New(path, time.Now, slog.New(slog.DiscardHandler))
	for _, refresh := range []func() error{b.Adopt, b.Adopt, func() error { return b.Review(t.Context()) }} {
		if err := errors.Join(refresh(), CheckCurrent(path)); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(path, time.Time{}, time.Now().Add(-Patience)); err != nil {
			t.Fatal(err)
		}
		if CheckCurrent(path) == nil {
			t.Error("a stale copy is current")
		}
	}
}
