package migrate

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

func TestOwnersAfterSplit(t *testing.T) {
	before := state.Owners{
		"d.example": {User: "ann", Site: "d.example"}, "alias.example": {User: "ann", Site: "d.example"},
		"sub.d.example": {User: "ann", Site: "sub.d.example"}, "mail.example": {User: "ann"},
	}
	want := maps.Clone(before)
	want["d.example"] = state.Owner{User: "dora", Site: "d.example"}
	want["alias.example"] = want["d.example"]
	if got := ownersAfterSplit(before, "d.example", "dora"); !maps.Equal(got, want) {
		t.Errorf("got %v", got)
	}
}

func TestResolvePaths(t *testing.T) {
	s := &site.Site{}
	s.SetDir(t.TempDir())
	if err := os.MkdirAll(filepath.Join(s.Home, "data"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, target := range map[string]string{"link": "data", "out": "../.."} {
		if err := os.Symlink(target, filepath.Join(s.Home, name)); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string][]string{
		"home/data/": {"home/data"}, s.Home + "/data": {"home/data"}, "home/link": {"home/link", "home/data"},
		"": nil, ".": nil, "data": nil, "home/missing": nil, "../other": nil, "/": nil, "home/out": nil,
	} {
		got, err := resolvePaths(ownership.Live("", s), []string{name})
		if !slices.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("%q: got %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestTieStepsNameAnOldCopyThatStaysOnline(t *testing.T) {
	selection := &ownership.Selection{Paths: []ownership.Part{{Name: "public_html/d", Relation: ownership.Own, Taken: true}}}
	for root, want := range map[string][]string{
		"public_html":     {"path public_html/d stays online at a.example/d until you delete it from the old account"},
		"public_html/d/x": nil,
		"public":          nil,
		"":                nil,
	} {
		if got := tieSteps(selection, map[string]string{"a.example": root}, nil).Warnings(); !slices.Equal(got, want) {
			t.Errorf("%q: got %q", root, got)
		}
	}
}

func TestSplitRefusesToBreakASite(t *testing.T) {
	own := []ownership.Part{{Name: "sites/d", Relation: ownership.Own, Taken: true}}
	shared := []ownership.Part{{Name: "common", Relation: ownership.Shared}}
	links := []ownership.Link{{Name: "sites/d/data", Target: "home/my data"}}
	for name, c := range map[string]struct {
		selection   ownership.Selection
		unadaptable []string
		crontab     string
		hint        string // "" if the site keeps working
	}{
		"complete":        {selection: ownership.Selection{Paths: own}, crontab: "@daily curl https://d.example/\n"},
		"no files":        {crontab: "@daily true\n"},
		"shared database": {selection: ownership.Selection{Databases: shared}, hint: "--with-database common"},
		"shared path":     {selection: ownership.Selection{Paths: shared}, hint: "--with-path common"},
		"link":            {selection: ownership.Selection{Broken: links}, hint: "--with-path 'home/my data'"},
		"named path":      {selection: ownership.Selection{Missing: links}, hint: "--with-path 'home/my data'"},
		"partial login":   {unadaptable: []string{"sites/d/config.php"}, hint: "home/database*.php"},
		"shared job":      {selection: ownership.Selection{Paths: own}, crontab: "@daily php ../sites/d/cron.php\n", hint: "cron set --own"},
	} {
		s := &site.Site{Domain: "d.example"}
		s.Crontab = c.crontab
		split := &Split{site: s, selection: &c.selection}
		err := split.checkKeepsWorking(c.unadaptable)
		if (err != nil) != (c.hint != "") || !strings.Contains(fault.HintOf(err), c.hint) {
			t.Errorf("%s: got %v with the hint %q, want %q", name, err, fault.HintOf(err), c.hint)
		}
		s.SetSuspended(true)
		if err := split.checkKeepsWorking(c.unadaptable); err != nil {
			t.Errorf("%s, suspended: %v", name, err)
		}
		s.SuspendedForSplit = true
		if err := split.checkKeepsWorking(c.unadaptable); (err != nil) != (c.hint != "") {
			t.Errorf("%s, after an interrupted split: got %v", name, err)
		}
	}
}

func TestSuspensionSteps(t *testing.T) {
	for name, c := range map[string]struct {
		own, forSplit, account bool
		unadaptable            []string
		want                   []string
	}{
		"online":              {want: []string{"resume site"}},
		"interrupted split":   {own: true, forSplit: true, want: []string{"resume site"}},
		"suspended site":      {own: true, want: []string{"suspend site"}},
		"suspended account":   {account: true, want: []string{"suspend user"}},
		"both are suspended":  {own: true, account: true, want: []string{"suspend user", "suspend site"}},
		"file needs an edit":  {unadaptable: []string{"config.php"}, want: []string{"suspend site"}},
		"edit and an account": {account: true, unadaptable: []string{"config.php"}, want: []string{"suspend user", "suspend site"}},
	} {
		s := &site.Site{}
		s.AccountSuspended = c.account
		s.SetSuspended(c.own)
		s.SuspendedForSplit = c.forSplit
		var got []string
		for _, step := range suspensionSteps(s, "dora", c.unadaptable) {
			got = append(got, step.Action+" "+step.Kind)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestMask(t *testing.T) {
	l := logins{passwords: map[string]string{"ann": "Iwx-secret-1"}, hashes: map[string]string{"ann_ro": site.HashDatabasePassword("ch0sen-one")}}
	for text, want := range map[string]string{
		`s:12:"Iwx-secret-1";`:                 `s:12:"xxxxxxxxxxxx";`,
		"DB_USER=ann_ro\nDB_PASS=ch0sen-one\n": "DB_USER=ann_ro\nDB_PASS=xxxxxxxxxx\n",
		"DB_PASS=unrelated-1\n":                "DB_PASS=unrelated-1\n",
	} {
		if got := string(l.mask([]byte(text))); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
