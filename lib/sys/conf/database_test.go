package conf

import "testing"

// TestDatabase holds that a server which some servers of the cluster cannot reach is refused.
func TestDatabase(t *testing.T) {
	for server, want := range map[string]struct{ name, port, wrong string }{
		"192.0.2.3":          {"192.0.2.3", "3306", ""},
		"db.example:3307":    {"db.example", "3307", ""},
		"2001:db8::3":        {"2001:db8::3", "3306", ""},
		"[2001:db8::3]:3307": {"2001:db8::3", "3307", ""},
		"db.example:x":       {wrong: `f:2: database.server: "db.example:x" is not an address or host name with an optional port`},
		"/run/mysqld/x.sock": {wrong: `f:2: database.server: "/run/mysqld/x.sock" is not an address or host name with an optional port`},
		"localhost":          {wrong: `f:2: database.server: "localhost" refers to a different machine on each server: use an address that all of them can reach, such as the quorum IP`},
		"127.0.0.1:3307":     {wrong: `f:2: database.server: "127.0.0.1:3307" refers to a different machine on each server: use an address that all of them can reach, such as the quorum IP`},
	} {
		c, err := Parse("f", []byte("[database]\nserver = \""+server+"\"\n"))
		if err != nil || want.wrong != "" {
			if err == nil || err.Error() != want.wrong {
				t.Errorf("%q: got\n%v\nwant\n%s", server, err, want.wrong)
			}
			continue
		}
		if name, port := c.Database.Endpoint(); name != want.name || port != want.port {
			t.Errorf("%q: got %s, %s", server, name, port)
		}
	}
	_, err := Parse("f", []byte("[database]\nlogin = \"/etc/iwx/mariadb.cnf\"\n"))
	if want := "f:2: database.login: has no effect because database.server is not set"; err == nil || err.Error() != want {
		t.Errorf("got\n%v\nwant\n%s", err, want)
	}
}
