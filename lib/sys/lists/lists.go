// Package lists has the functions on slices that the standard library lacks. None changes its argument.
package lists

import (
	"cmp"
	"slices"
	"strings"
)

// Map returns the result of f for each element, in order. It returns nil for an empty list.
func Map[T, U any](list []T, f func(T) U) []U {
	if len(list) == 0 {
		return nil
	}
	results := make([]U, len(list))
	for i, v := range list {
		results[i] = f(v)
	}
	return results
}

// Filter returns the elements that keep accepts, in order. It returns nil if there are none.
func Filter[T any](list []T, keep func(T) bool) (kept []T) {
	for _, v := range list {
		if keep(v) {
			kept = append(kept, v)
		}
	}
	return kept
}

// Find returns a pointer to the first element that matches, or nil if none does.
func Find[T any](list []T, matches func(T) bool) *T {
	if i := slices.IndexFunc(list, matches); i >= 0 {
		return &list[i]
	}
	return nil
}

// Group returns the elements by their keys. Each group keeps the order of the list.
func Group[T any, K comparable](list []T, key func(T) K) map[K][]T {
	groups := map[K][]T{}
	for _, v := range list {
		k := key(v)
		groups[k] = append(groups[k], v)
	}
	return groups
}

// Set returns a map in which each element is true.
func Set[T comparable](list []T) map[T]bool {
	set := make(map[T]bool, len(list))
	for _, v := range list {
		set[v] = true
	}
	return set
}

// Join returns the texts of the elements, with the separator between them.
func Join[T any](list []T, separator string, text func(T) string) string {
	return strings.Join(Map(list, text), separator)
}

// CutPrefix returns the rest of each text that begins with prefix, in order. It returns nil if there are none.
func CutPrefix(list []string, prefix string) (rests []string) {
	for _, text := range list {
		if rest, found := strings.CutPrefix(text, prefix); found {
			rests = append(rests, rest)
		}
	}
	return rests
}

// Unique returns the distinct elements, sorted.
func Unique[S ~[]T, T cmp.Ordered](list S) S {
	list = slices.Clone(list)
	slices.Sort(list)
	return slices.Compact(list)
}

// AppendNew is like append, but skips the elements that the list already contains.
func AppendNew[S ~[]T, T comparable](list S, more ...T) S {
	for _, v := range more {
		if !slices.Contains(list, v) {
			list = append(list, v)
		}
	}
	return list
}

// ByKey returns a map from keys to elements. If several elements have the same key, the last one wins.
func ByKey[T any, K comparable](list []T, key func(T) K) map[K]T {
	index := make(map[K]T, len(list))
	for _, v := range list {
		index[key(v)] = v
	}
	return index
}
