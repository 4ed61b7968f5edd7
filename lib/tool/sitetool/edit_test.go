package sitetool

import (
	"testing"

	"iwx/lib/site"
	"iwx/lib/state"
)

// TestSame: a change counts also if the virtual host stays, as that of a suspended site does.
func TestSame(t *testing.T) {
	for name, change := range map[string]func(*site.Site){
		"closed":    func(s *site.Site) { s.Closed = []string{"^/data/"} },
		"index":     func(s *site.Site) { s.Index = []string{"index.php"} },
		"database":  func(s *site.Site) { s.Database = "shop" },
		"not found": func(s *site.Site) { s.NotFound = true },
	} {
		row, spec := &state.SiteRow{}, &site.Spec{}
		if !isUnchanged(row, spec) {
			t.Fatal("a site differs from itself")
		}
		if change(&spec.Site); isUnchanged(row, spec) {
			t.Errorf("%s: the change is lost", name)
		}
	}
}
