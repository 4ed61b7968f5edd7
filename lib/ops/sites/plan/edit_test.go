package plan

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/host"
)

// TestIndexWithSpaces: names are separated as people separate them in a sentence, too.
func TestIndexWithSpaces(t *testing.T) {
	s := &site.Site{}
	if err := setPages(s, []string{"index.php", " index.html"}, ""); err != nil || !slices.Equal(s.Index, []string{"index.php", "index.html"}) {
		t.Errorf("%q, %v", s.Index, err)
	}
	if err := setPages(s, []string{"index.php index.html"}, ""); err == nil {
		t.Errorf("two names are taken for one: %q", s.Index)
	}
}

// TestEditReadsNoUsers: an edit does not read the users of all sites, unless it names a database.
func TestEditReadsNoUsers(t *testing.T) {
	root := t.TempDir()
	store, err := state.Create(t.Context(), filepath.Join(root, "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	p := New(t.Context(), &sites.Editor{Server: &local.Server{Paths: host.At(root), Store: store}})
	for _, database := range []bool{false, true} {
		err := p.Edit(&site.Site{Domain: "a.example", Account: site.Account{User: "a"}}, &Edit{Alias: []string{"b.example"}, Options: Options{Database: database}})
		if err != nil || (p.users != nil) != database {
			t.Errorf("with a database: %t; users are read: %t, %v", database, p.users != nil, err)
		}
	}
}

// TestEditReadsFewNames: an edit finds a clash without the names of all sites, unless the site has a wildcard.
func TestEditReadsFewNames(t *testing.T) {
	root := t.TempDir()
	store, err := state.Create(t.Context(), filepath.Join(root, "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	_, err = store.ChangeSites(t.Context(), &state.SiteChange{Specs: []site.Spec{
		{Site: site.Site{Domain: "b.example", Aliases: []string{"*.b.example"}, Account: site.Account{User: "b", UID: 1}}},
		{Site: site.Site{Domain: "shop.c.example", Account: site.Account{User: "c", UID: 2}}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		alias, clash string
		read         int
	}{
		{"c.example", "<nil>", 0},
		{"b.example", "b.example already belongs to site b.example", 1},
		{"x.y.b.example", "*.b.example covers x.y.b.example and belongs to site b.example", 1},
		{"*.c.example", "*.c.example covers shop.c.example, which belongs to site shop.c.example", 3},
	} {
		p := New(t.Context(), &sites.Editor{Server: &local.Server{Paths: host.At(root), Store: store}})
		err := p.Edit(&site.Site{Domain: "a.example", Account: site.Account{User: "a"}}, &Edit{Alias: []string{tt.alias}})
		if fmt.Sprint(err) != tt.clash || len(p.names) != tt.read {
			t.Errorf("%s: %v, with %d names", tt.alias, err, len(p.names))
		}
	}
}
