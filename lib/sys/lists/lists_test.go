package lists

import (
	"slices"
	"strconv"
	"testing"
)

func TestMap(t *testing.T) {
	if got := Map([]int{3, 1, 2}, strconv.Itoa); !slices.Equal(got, []string{"3", "1", "2"}) {
		t.Errorf("got %q", got)
	}
	if got := Map([]int{}, strconv.Itoa); got != nil {
		t.Errorf("an empty list: got %#v, want nil", got)
	}
	if got := Join([]int{1, 2}, " or ", strconv.Itoa); got != "1 or 2" {
		t.Errorf("got %q", got)
	}
}
