package entries

import (
	"testing"

	"iwx/lib/sys/fault"
)

func TestParseEntry(t *testing.T) {
	tests := []struct {
		in   string
		want Name
		ok   bool
	}{
		{"42", Name{Seq: 42}, true},
		{"h3", Name{Held: 3}, true},
		{"2:42", Name{Seq: 42, Epoch: 2}, true},
		{in: ""}, {in: "0"}, {in: "-1"}, {in: "h"}, {in: "h0"}, {in: "h-1"}, {in: "2:"}, {in: ":4"}, {in: "2:0"}, {in: "forty"},
		{in: "18446744073709551615"}, {in: "42 "},
	}
	for _, tt := range tests {
		got, err := parseEntry(tt.in)
		if (err == nil) != tt.ok || tt.ok && got != tt.want {
			t.Errorf("parseEntry(%q) = %+v, %v", tt.in, got, err)
		}
		if err != nil && fault.CodeOf(err) != fault.Usage {
			t.Errorf("parseEntry(%q): code %d", tt.in, fault.CodeOf(err))
		}
	}
}
