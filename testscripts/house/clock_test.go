package house_test

import (
	"go/ast"
	"go/types"
	"slices"
	"strings"
	"testing"
)

// TestSavedTimesAreNotCompared finds code that computes with the time of a file, or with one that was saved as a number.
// Somebody may have set the clock since: only package wait knows what to do then.
func TestSavedTimesAreNotCompared(t *testing.T) {
	for _, s := range tree(t) {
		ast.Inspect(s.file, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok {
				return true
			}
			name, text := types.ExprString(call.Fun), types.ExprString(call)
			compares := slices.ContainsFunc([]string{".Sub", ".Before", ".After", "time.Since", "time.Until"}, func(end string) bool { return strings.HasSuffix(name, end) })
			if compares && (strings.Contains(text, ".ModTime()") || strings.Contains(text, "time.Unix(")) {
				t.Errorf("%s: %s: use wait.Since or wait.Between", s.name, text)
			}
			return true
		})
	}
}
