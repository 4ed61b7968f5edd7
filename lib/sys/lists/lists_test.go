package lists

import (
	"maps"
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

func TestFilter(t *testing.T) {
	isOdd := func(n int) bool { return n%2 == 1 }
	list := []int{3, 2, 1}
	if got := Filter(list, isOdd); !slices.Equal(got, []int{3, 1}) || !slices.Equal(list, []int{3, 2, 1}) {
		t.Errorf("got %v, and the list is now %v", got, list)
	}
	if got := Filter([]int{2}, isOdd); got != nil {
		t.Errorf("no match: got %#v, want nil", got)
	}
}

func TestFind(t *testing.T) {
	list := []int{1, 2, 4}
	if got := Find(list, func(n int) bool { return n%2 == 0 }); got != &list[1] {
		t.Errorf("got %p, want the second element at %p", got, &list[1])
	}
	if got := Find(list, func(n int) bool { return n > 4 }); got != nil {
		t.Errorf("no match: got %d, want nil", *got)
	}
}

func TestGroup(t *testing.T) {
	got := Group([]int{3, 2, 1}, func(n int) int { return n % 2 })
	if !maps.EqualFunc(got, map[int][]int{0: {2}, 1: {3, 1}}, slices.Equal) {
		t.Errorf("got %v", got)
	}
}

func TestSet(t *testing.T) {
	if got := Set([]int{1, 2, 1}); !maps.Equal(got, map[int]bool{1: true, 2: true}) {
		t.Errorf("got %v", got)
	}
	if Set[int](nil) == nil {
		t.Error("the set of an empty list is nil, so nothing can be added to it")
	}
}

func TestCutPrefix(t *testing.T) {
	list := []string{"name:b", "other:name:c", "name:", "name:a"}
	if got := CutPrefix(list, "name:"); !slices.Equal(got, []string{"b", "", "a"}) {
		t.Errorf("got %q", got)
	}
	if got := CutPrefix(list, "tag:"); got != nil {
		t.Errorf("without a match: got %q, want nil", got)
	}
}
