// Package lists has the functions on slices that the standard library lacks. None changes its argument.
package lists

import "strings"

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

// Join returns the texts of the elements, with the separator between them.
func Join[T any](list []T, separator string, text func(T) string) string {
	return strings.Join(Map(list, text), separator)
}
