package backup

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"iwx/lib/snapshot"
)

// A home can pass from one customer to another, and neither may get the other's files.
func TestOriginExcludesOtherOwnersSnapshots(t *testing.T) {
	all := []snapshot.Snapshot{{Time: day(1)}, {Time: day(2)}, {Time: day(3)}, {Time: day(4)}}
	for o, want := range map[origin][]int{
		{}:                             {1, 2, 3, 4},
		{since: day(2)}:                {2, 3, 4},
		{since: day(2), until: day(4)}: {2, 3},
	} {
		var got []int
		for _, s := range o.own(all) {
			got = append(got, s.Time.Day())
		}
		if !slices.Equal(got, want) {
			t.Errorf("from %v until %v: days %v, want %v", o.since, o.until, got, want)
		}
	}
}

func TestEachMailboxFollowsNoLink(t *testing.T) {
	dir := t.TempDir()
	err := errors.Join(
		os.MkdirAll(filepath.Join(dir, "a.example/ann/cur"), 0o700),
		os.WriteFile(filepath.Join(dir, "a.example/notes"), nil, 0o600),
		os.Symlink("a.example", filepath.Join(dir, "b.example")),
	)
	if err != nil {
		t.Fatal(err)
	}
	for depth, want := range []string{".", "a.example b.example", "a.example/ann b.example"} {
		var names []string
		err := eachMailbox(dir, depth, func(name string) error { names = append(names, name); return nil })
		if got := strings.Join(names, " "); err != nil || got != want {
			t.Errorf("depth %d: %q, %v; want %q", depth, got, err, want)
		}
	}
}
