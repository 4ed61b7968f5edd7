package baseline

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"iwx/lib/queue"
)

// parse returns the history and the commands of a log. An entry is "cmd", "undo:N", "untrack:PATH", or the files of a push
// to /d, each a letter. The content of a file is the number of its entry, and a capital letter stands for a private one.
func parse(log string) (history *History, commands []uint64) {
	history = &History{}
	for i, word := range strings.Fields(log) {
		entry := &Entry{OpID: queue.OpID{Epoch: 1, Seq: uint64(i + 1)}, Revision: &queue.Revision{Kind: queue.RevisionPush}}
		verb, argument, _ := strings.Cut(word, ":")
		switch verb {
		case "cmd":
			commands = append(commands, entry.Seq)
			continue
		case "undo":
			entry.Kind = queue.RevisionUndo
			entry.Undoes.Seq, _ = strconv.ParseUint(argument, 10, 64)
		case "untrack":
			entry.Kind, entry.Untracked = queue.RevisionUntrack, []string{argument}
			entry.Rules = []queue.Rule{{Path: argument, Off: true}}
		default:
			entry.Rules = []queue.Rule{{Path: "/d"}}
			for _, name := range strings.Split(word, "") {
				path := "/d/" + strings.ToLower(name)
				entry.Files = append(entry.Files, queue.Item{
					Kind: queue.ItemFile, Path: path, Mode: 0o644, Secret: name != path[3:], Content: fmt.Append(nil, path[3:], entry.Seq),
				})
			}
		}
		history.Add(entry)
	}
	history.MarkUndone()
	return history, commands
}

func contentsOf(state *State) string {
	var contents []string
	for _, path := range slices.Sorted(maps.Keys(state.Files)) {
		contents = append(contents, string(state.Files[path].Content))
	}
	return strings.Join(contents, " ")
}

func TestState(t *testing.T) {
	history, _ := parse("ab a b undo:3 untrack:/d/a")
	for until, want := range map[uint64]string{1: "a1 b1", 3: "a2 b3", 4: "a2 b1", End: "b1"} {
		if got := contentsOf(history.State(until, nil)); got != want {
			t.Errorf("after entry %d: got %s, want %s", until, got, want)
		}
	}
	history.Void(2, "", queue.Cancelled)
	if got := contentsOf(history.State(4, nil)); got != "a1 b1" {
		t.Errorf("without entry 2: got %s", got)
	}
}

func TestNeeds(t *testing.T) {
	for _, test := range []struct {
		log      string
		horizon  uint64
		entries  string
		contents string
	}{
		{"a a a", 3, "[3]", "[a3]"},
		{"a a a", 2, "[2 3]", "[a2 a3]"},
		{"ab a a", 3, "[1 3]", "[a3 b1]"},
		{"a a cmd a", 4, "[2 4]", "[a2 a4]"},
		{"A cmd A", 3, "[1 3]", "[a3]"},
		{"a a undo:2", 3, "[1]", "[a1]"},
		{"a a undo:2", 2, "[1 2 3]", "[a1 a2]"},
		{"a a cmd undo:2", 4, "[1 2 4]", "[a1 a2]"},
		{"ab untrack:/d/a", 2, "[1 2]", "[b1]"},
	} {
		history, commands := parse(test.log)
		needs := history.Needs(test.horizon, commands)
		maps.DeleteFunc(needs.Entries, func(_ uint64, isNeeded bool) bool { return !isNeeded })
		entries, contents := fmt.Sprint(slices.Sorted(maps.Keys(needs.Entries))), fmt.Sprint(slices.Sorted(maps.Keys(needs.Contents)))
		if entries != test.entries || contents != test.contents {
			t.Errorf("%s up to %d: got %s %s, want %s %s", test.log, test.horizon, entries, contents, test.entries, test.contents)
		}

		want := contentsOf(history.State(End, nil))
		history.Entries = slices.DeleteFunc(history.Entries, func(entry *Entry) bool { return !needs.Entries[entry.Seq] })
		if got := contentsOf(history.State(End, nil)); got != want {
			t.Errorf("%s: the rest leaves %s instead of %s", test.log, got, want)
		}
	}
}
