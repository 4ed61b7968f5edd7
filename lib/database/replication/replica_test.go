package replication

import (
	"context"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// TestLacks: the standby names each setting without which the sites could not use its MariaDB.
func TestLacks(t *testing.T) {
	primary := &primaryInfo{Address: "192.0.2.10", Port: "3306", Settings: database.Variables{"server_id": "1"}}
	for _, tt := range []struct{ name, value, want string }{
		{"bind_address", "", ""},
		{"bind_address", "*", ""},
		{"bind_address", "127.0.0.1,192.0.2.10", ""},
		{"bind_address", "127.0.0.1", "bind-address = *"},
		{"bind_address", "192.0.2.101", "bind-address = *"},
		{"slave_ddl_exec_mode", "IDEMPOTENT", "slave_ddl_exec_mode = STRICT"},
		{"port", "3307", "port = 3306"},
		{"binlog_format", "MIXED", "binlog_format = ROW"},
		{"log_bin_trust_function_creators", "OFF", "log_bin_trust_function_creators = 1"},
	} {
		own := database.Variables{"server_id": "2", "port": "3306", "log_bin": "ON", "binlog_format": "ROW", "log_bin_trust_function_creators": "ON", "slave_ddl_exec_mode": "STRICT"}
		own[tt.name] = tt.value
		if got := strings.Join((&Replica{}).missingOptions(own, primary), ", "); got != tt.want {
			t.Errorf("%s = %s: %q, want %q", tt.name, tt.value, got, tt.want)
		}
	}
}

func TestWentBack(t *testing.T) {
	first, second := binlog{"b.1", 100, ""}, binlog{"b.2", 200, "0-1-9"}
	for name, tt := range map[string]struct {
		logs      []binlog
		inherited string
		want      bool
	}{
		"unchanged":           {logs: []binlog{first, second}},
		"an earlier version":  {},
		"restarted":           {logs: []binlog{first, second, {"b.3", 300, "0-1-50"}}},
		"purged":              {logs: []binlog{{"b.7", 700, "1-1-3,0-1-100"}}},
		"the clock was ahead": {logs: []binlog{{"b.1", 900, ""}, second}},
		"promoted":            {logs: []binlog{second, {"b.3", 300, ""}}, inherited: "0-1-50"},
		"cut short":           {logs: []binlog{second, {"b.3", 150, "0-1-49"}, {"b.4", 400, "0-1-70"}}, want: true},
		"the name is reused":  {logs: []binlog{first, {"b.2", 300, "0-1-9"}}, want: true},
		"empty":               {logs: []binlog{{"b.1", 300, ""}}, want: true},
	} {
		p := &Primary{primaryInfo: primaryInfo{Logs: tt.logs, Settings: database.Variables{"gtid_slave_pos": tt.inherited}}}
		if p.wentBack(progress{second, "0-1-50"}) != tt.want || p.wentBack(progress{}) {
			t.Errorf("%s: want %t", name, tt.want)
		}
	}
}

// TestAskPrimary: there is a primary only if the sites use the manager's MariaDB, and it can move only at the quorum IP.
func TestAskPrimary(t *testing.T) {
	for server, want := range map[string]string{
		"":           "",
		"127.0.0.30": "",
		"127.0.0.11": "the sites connect to their databases at 127.0.0.11, but that address would stay with old",
		"127.0.0.10": "MariaDB is not running on old",
	} {
		here := &local.Server{Paths: host.At(t.TempDir()), Identity: &cluster.Identity{
			Name: "old", Address: netip.MustParseAddr("127.0.0.11"), Manager: netip.MustParseAddrPort("127.0.0.10:1"),
		}}
		here.Config.Database.Server = server
		p, err := AskPrimary(func(string) (io.ReadWriteCloser, error) {
			standby, manager := net.Pipe()
			go Serve(context.Background(), here, manager)
			return standby, nil
		})
		switch {
		case err != nil || (p == nil) != (want == ""):
			t.Errorf("%q: %v, %v", server, p, err)
		case p != nil && (!strings.HasPrefix(p.Error, want) || fault.HintOf(p.err()) == "" || p.SurvivesTakeover() != (server == "127.0.0.11")):
			t.Errorf("%q: %+v, want %q", server, p.primaryInfo, want)
		}
	}
}
