package baseline

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"iwx/lib/queue"
)

// needed returns the numbers of the entries that a new node replays. An entry is "cmd", "undo" for the first entry, or
// "FILE,FILE:RELOAD".
func needed(history string, proven uint64) string {
	plan, words := NewPlan(proven), strings.Fields(history)
	for i, word := range slices.Backward(words) {
		e := &Entry{OpID: queue.OpID{Epoch: 1, Seq: uint64(i + 1)}}
		if files, reload, _ := strings.Cut(word, ":"); word == "undo" {
			e.Push = &queue.Push{Undoes: queue.OpID{Epoch: 1, Seq: 1}}
		} else if word != "cmd" {
			e.Push = &queue.Push{Reload: reload}
			for name := range strings.SplitSeq(files, ",") {
				e.Push.Items = append(e.Push.Items, queue.Item{Kind: queue.ItemFile, Path: "/" + name})
			}
		}
		plan.Prepend(e)
	}
	var left []uint64
	for i := range uint64(len(words)) {
		if !plan.Superseded[i+1] {
			left = append(left, i+1)
		}
	}
	return fmt.Sprint(left)
}

func TestPlan(t *testing.T) {
	for history, want := range map[string]string{
		strings.Repeat("a:r ", 1000):    "[1000]",
		strings.Repeat("a:r b:s ", 500): "[998 999 1000]",
		"a a cmd a a":                   "[2 3 5]",
		"a,b a":                         "[1 2]",
		"a,b a b":                       "[2 3]",
		"a:enable a:r a:r":              "[1 3]",
		"cert conf:r cert":              "[1 2 3]",
		"a b undo":                      "[2]",
		"cmd undo":                      "[1]",
		"a cmd undo":                    "[1 2 3]",
	} {
		if got := needed(history, math.MaxUint64); got != want {
			t.Errorf("%.40s: got %s, want %s", history, got, want)
		}
	}
	if got := needed("a a a a", 2); got != "[2 3 4]" {
		t.Errorf("with pushes that no node has taken: %s", got)
	}
}
