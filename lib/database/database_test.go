package database

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"iwx/lib/sys/fault"
)

// TestExplain: an error names what is wrong, and the next command.
func TestExplain(t *testing.T) {
	s := &Server{Name: "192.0.2.3", Port: "3306", Login: "/etc/iwx/mariadb.cnf"}
	for _, tt := range []struct {
		messages, want, hint string
		code                 fault.Code
	}{
		{"ERROR 1006 (HY000) at line 1: Can't create database 'shop' (errno: 28 \"No space left on device\")", "no disk space left for database server 192.0.2.3: ", "free up space on that server: ", fault.Failed},
		{"ERROR 1114 (HY000) at line 9: The table 'post' is full", "no disk space left for database server 192.0.2.3: ", "free up space on that server: ", fault.Failed},
		{"ERROR 2002 (HY000): Received error packet before completion of TLS handshake. The authenticity of the following error cannot be verified: 1040 - Too many connections", "database server 192.0.2.3 has too many connections: ", "try again, ", fault.Busy},
		{"ERROR 1040 (08004): Too many connections", "database server 192.0.2.3 has too many connections: ", "try again, ", fault.Busy},
		{"ERROR 1044 (42000) at line 1: Access denied for user 'iwx'@'%' to database 'shop'", "the administrator account is missing a privilege on database server 192.0.2.3: ", "on the database server, grant the user in database.login ALL ", fault.Failed},
		{"mariadb-dump: Got error: 2002: \"Can't connect to server on '192.0.2.3' (115)\" when trying to connect", "database server 192.0.2.3 is not responding: ", "check the database server: systemctl status mariadb; ", fault.Busy},
		{"ERROR 2006 (HY000) at line 9: Server has gone away", "database server 192.0.2.3 closed the connection: ", "if a row is too large, raise the limit on the database server: SET GLOBAL max_allowed_packet", fault.Failed},
		{"", "database server 192.0.2.3: exit status 1", "to investigate: HOME=/nonexistent mariadb --defaults-extra-file=/etc/iwx/mariadb.cnf --host=192.0.2.3 --port=3306", fault.Failed},
	} {
		err := s.Explain(errors.New("exit status 1"), tt.messages)
		if !strings.HasPrefix(err.Error(), tt.want) || !strings.HasPrefix(fault.HintOf(err), tt.hint) || fault.CodeOf(err) != tt.code {
			t.Errorf("%v (%d), hint %q; want %q (%d), %q", err, fault.CodeOf(err), fault.HintOf(err), tt.want, tt.code, tt.hint)
		}
	}
}

// TestExplainWithoutLogin: a hint does not name database.login if root logs in at the socket.
func TestExplainWithoutLogin(t *testing.T) {
	s := &Server{Name: "192.0.2.3", Port: "3306"}
	for message, want := range map[string]string{
		"ERROR 1698 (28000): Access denied for user 'root'@'localhost'":                              "GRANT ALL ON *.* TO root@localhost",
		"ERROR 1044 (42000) at line 1: Access denied for user 'root'@'localhost' to database 'shop'": "GRANT ALL ON *.* TO root@localhost",
		"ERROR 1045 (28000): Access denied for user 'shop'@'192.0.2.3' (using password: YES)":        "to list the accounts: mariadb ",
	} {
		hint := fault.HintOf(s.Explain(errors.New("exit status 1"), message))
		if !strings.Contains(hint, want) {
			t.Errorf("%s: hint %q, want %q", message, hint, want)
		}
	}
}

// TestTLSOptions: sessions verify the server as the administrator does, but never present the administrator's key.
func TestTLSOptions(t *testing.T) {
	got := tlsOptions("[client]\r\nuser = ssl\r\n ssl_ca = \"/etc/my ca.pem\" # ours\r\nssl-key=/root/key\nssl-verify-server-cert\n# ssl\n")
	if want := []string{"--ssl_ca=/etc/my ca.pem", "--ssl-verify-server-cert"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestSmallPool(t *testing.T) {
	for name, tt := range map[string][3]int64{"warming up": {8000, 20_000, 0}, "rare misses": {1e6, 1e9, 0}, "too small": {1e6, 1e7, 128 << 20}} {
		status := map[string]int64{"Innodb_page_size": 16384, "Innodb_buffer_pool_pages_total": 8192,
			"Innodb_buffer_pool_reads": tt[0], "Innodb_buffer_pool_read_requests": tt[1]}
		if got := smallPool(status); got != tt[2] {
			t.Errorf("%s: got %d", name, got)
		}
	}
}
