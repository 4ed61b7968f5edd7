package lists

import (
	"slices"
	"testing"
)

func TestUnique(t *testing.T) {
	list := []int{3, 1, 3, 2}
	if got := Unique(list); !slices.Equal(got, []int{1, 2, 3}) || !slices.Equal(list, []int{3, 1, 3, 2}) {
		t.Errorf("got %v, and the argument is now %v", got, list)
	}
	if Unique([]int(nil)) != nil || Unique([]int{}) == nil {
		t.Error("a nil list and an empty one must stay distinct, as they are in JSON")
	}
}

func TestAppendNew(t *testing.T) {
	if got := AppendNew([]int{2}, 1, 2, 1, 3); !slices.Equal(got, []int{2, 1, 3}) {
		t.Errorf("got %v", got)
	}
}
