package database

import (
	"testing"

	"iwx/lib/site"
)

func TestHashOf(t *testing.T) {
	mariadb, withPlugin, mysql := Dialect{}, Dialect{Mysql: true}, Dialect{Mysql: true, lacksNative: true}
	for u, want := range map[[2]string][3]string{
		{"*A", ""}:                {"*A", "*A", ""},
		{"*A", "0xB"}:             {"*A", "0xB", "0xB"},
		{site.UnknownHash, "0xB"}: {"", "0xB", "0xB"},
	} {
		for i, d := range []Dialect{mariadb, withPlugin, mysql} {
			if got := d.hashOf(site.DatabaseUser{Hash: u[0], SHA2: u[1]}); got != want[i] {
				t.Errorf("%q on %+v: %q, want %q", u, d, got, want[i])
			}
		}
	}
}
