package conf_test

import (
	"testing"

	"iwx/lib/sys/conf"
)

func TestEveryKeyHasAScope(t *testing.T) {
	for _, key := range conf.Keys() {
		if key.Scope != conf.ScopeCluster && key.Scope != conf.ScopeServer {
			t.Errorf(`%s needs the tag scope:"cluster" or scope:"server"`, key.Name)
		}
		if key.Scope == conf.ScopeServer && key.Type == "list" {
			t.Errorf("%s: Inherit cannot compare or copy a list", key.Name)
		}
		if key.InheritsLarger() && (key.Scope != conf.ScopeServer || key.Type != "integer") {
			t.Errorf("%s: only an integer of one server can inherit a larger value", key.Name)
		}
	}
}

func TestInherit(t *testing.T) {
	for _, c := range []struct{ name, manager, own, want string }{
		{"the cluster's settings move", "# why\n[php]\nmax_children = 4\n", "[php]\nmax_children = 9\n[acme]\nterms = true\n", "# why\n[php]\nmax_children = 4\n"},
		{"the standby's value stays", "[site]\nmemory_percent = 30\ntasks = 5\n", "site.memory_percent = 70\n", "[site]\nmemory_percent = 70\ntasks = 5\n"},
		{"the manager's value does not move", "[site]\nidle_stop = \"1h\"\ntasks = 5\n", "", "[site]\ntasks = 5\n"},
		{"a duration keeps its unit", "", "[site]\nidle_stop = \"2d\"\n", "\n[site]\nidle_stop = \"2d\"\n"},
		{"a longer history is kept", "[queue]\nhistory_days = 365\nhistory_max = 5\n", "", "[queue]\nhistory_days = 365\n"},
		{"unless the standby has chosen", "[queue]\nhistory_days = 365\n", "[queue]\nhistory_days = 7\n", "[queue]\nhistory_days = 7\n"},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, own := range []string{c.own, c.want} { // The second is a promotion that is repeated.
				got, err := conf.Inherit("iwx.toml", []byte(c.manager), []byte(own))
				if err != nil || string(got) != c.want {
					t.Errorf("from %q: got %q, %v; want %q", own, got, err, c.want)
				}
			}
		})
	}
}
