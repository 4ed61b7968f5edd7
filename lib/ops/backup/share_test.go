package backup

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"strings"
	"testing"

	"iwx/lib/archive"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
)

func TestShareOfAFormerAccount(t *testing.T) {
	const all = "database.sql home/.my.cnf home/.ssh/id home/database-ann_shop.php home/notes public_html/index " +
		"replaced-1/public_html/index sites/shop/blog/index sites/shop/index"
	shop := archive.Site{Domain: "shop.example", Database: "ann_shop", Settings: site.Settings{Docroot: "sites/shop"}}
	blog := archive.Site{Domain: "blog.example", Settings: site.Settings{Docroot: "sites/shop/blog"}}
	three := []archive.Site{shop, blog, {Domain: "ann.example", Database: "ann"}}
	tests := []struct {
		name  string
		sites []archive.Site
		what  string
		named bool
		want  string
	}{
		{"everything", three, ".", false, "sites/shop/index"},
		{"everything of a named account", three, ".", true, "sites/shop/index"},
		{"the only site at that time", three[:1], ".", true, "sites/shop/blog/index sites/shop/index"},
		{"an own file", three, "sites/shop/index", false, "sites/shop/index"},
		{"a directory with other sites", three, "sites", true, "sites/shop/index"},
		{"the home", three, "home", true, ""},
		{"an unassigned file", three, "home/notes", false, ""},
		{"an unassigned file of a named account", three, "home/notes", true, "home/notes"},
		{"another site", three, "public_html", true, ""},
		{"a login", three, "home/database-ann_shop.php", true, ""},
		{"another site's dump", three, "database.sql", true, ""},
		{"an earlier restore", three, "replaced-1", true, ""},
	}
	for _, test := range tests {
		staged := ownership.Tree{Dir: t.TempDir()}
		for name := range strings.FieldsSeq(all) {
			file := path.Join(staged.Dir, name)
			if err := errors.Join(os.MkdirAll(path.Dir(file), 0o700), os.WriteFile(file, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		former := &archive.Account{User: "ann", Sites: test.sites, Databases: []site.Database{{Name: "ann"}, {Name: "ann_shop"}}}
		list := describedSites(former, "/missing/ann", staged.Has)
		owners, err := ownership.FindRecorded(t.Context(), "", list, staged.Dir, list[0])
		if err != nil {
			t.Fatal(err)
		}
		selection := owners.Select(list[0], choiceOf(test.what, test.named, owners.Of(list[0], test.what)))
		if err := scopeOf(selection, test.what, site.AllDatabases(list)).prune(staged, "."); err != nil {
			t.Fatal(err)
		}
		var left []string
		err = fs.WalkDir(os.DirFS(staged.Dir), ".", func(name string, e fs.DirEntry, err error) error {
			if err == nil && !e.IsDir() {
				left = append(left, name)
			}
			return err
		})
		if got := strings.Join(left, " "); err != nil || got != test.want {
			t.Errorf("%s: got %q, %v; want %q", test.name, got, err, test.want)
		}
	}
}

func TestCounterparts(t *testing.T) {
	former := &archive.Account{User: "ann", Databases: []site.Database{{Name: "ann"}, {Name: "ann_shop"}, {Name: "ann_cart"}, {Name: "ann_other"}}}
	now := &site.Site{Database: "bob", Account: site.Account{User: "bob", Databases: []site.Database{{Name: "bob_cart"}, {Name: "bob_new"}}}}
	got := map[string]string{}
	for name, of := range counterparts(former, &site.Site{Database: "ann_shop"}, now, now.EachDatabase()) {
		got[name] = of.Name
	}
	if want := map[string]string{"ann_shop": "bob", "ann_cart": "bob_cart"}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
