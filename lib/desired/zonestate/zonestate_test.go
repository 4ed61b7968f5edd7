package zonestate

import (
	"fmt"
	"path/filepath"
	"testing"

	"iwx/lib/dns"
	"iwx/lib/site"
	"iwx/lib/state"
)

// TestRelated: a change of a site is checked against the names and zones above, beside and beneath it, and no others.
func TestRelated(t *testing.T) {
	t.Parallel()
	store, err := state.Create(t.Context(), filepath.Join(t.TempDir(), "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	var change state.SiteChange
	for i, domain := range []string{"a.example", "x.y.a.example", "aa.example", "b.example", "a.internal", "b.internal"} {
		change.Specs = append(change.Specs, site.Spec{Site: site.Site{Domain: domain, Account: site.Account{User: domain, UID: uint32(i)}}})
	}
	if _, err := store.ChangeSites(t.Context(), &change); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"a.example", "z.a.example", "b.example", "internal"} {
		if err := store.PutZone(t.Context(), &dns.Zone{Name: name}); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{
		"*.new.a.example": "[a.example x.y.a.example] a.example z.a.example",
		"new.example":     "[]",
		"new.internal":    "[a.internal b.internal] internal",
	} {
		sites, edited, err := Related(t.Context(), store, []string{name})
		got := fmt.Sprint(sites)
		for i := range edited {
			got += " " + edited[i].Name
		}
		if err != nil || got != want {
			t.Errorf("%s: %s, %v; want %s", name, got, err, want)
		}
	}
}
