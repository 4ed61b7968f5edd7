package cli

import (
	"testing"

	"iwx/lib/sys/human"
)

func TestCount(t *testing.T) {
	for n, want := range []string{"0 nodes", "1 node", "2 nodes"} {
		check(t, "count", human.Count(n, "node", "nodes"), want)
	}
	check(t, "count", human.Count(uint64(1), "entry", "entries"), "1 entry")
}

func TestJoinAtMost(t *testing.T) {
	tests := []struct {
		names []string
		want  string
	}{
		{nil, ""},
		{[]string{"a"}, "a"},
		{[]string{"a", "b", "c"}, "a, b, c"},
		{[]string{"a", "b", "c", "d"}, "a, b and 2 more"},
		{[]string{"a", "b", "c", "d", "e"}, "a, b and 3 more"},
	}
	for _, tt := range tests {
		check(t, "list", human.JoinAtMost(tt.names, 3), tt.want)
	}
}
