package preflight

import (
	"context"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/cluster/prereq"
)

func TestBans(t *testing.T) {
	for _, tt := range []struct {
		name      string
		dump      string // what fail2ban-client prints; "": it is not installed
		whitelist string // of crowdsec; "": it is not installed
		want      prereq.Status
		detail    string
	}{
		{name: "nothing is installed", want: prereq.Skip},
		{name: "ssh alone", dump: "['add', 'sshd', 'auto']\n['start', 'sshd']\n", want: prereq.OK},
		{name: "mail", dump: "['start', 'sshd']\n['start', 'postfix']\n", want: prereq.Warn, detail: "(192.0.2.1 2001:db8::1): jail postfix"},
		{
			name: "one of two addresses", want: prereq.Warn, detail: "(2001:db8::1): jail dovecot",
			dump: "['set', 'dovecot', 'addignoreip', '127.0.0.1/8', '192.0.2.1']\n['start', 'dovecot']\n",
		},
		{
			name: "a network", want: prereq.OK,
			dump: "['set', 'dovecot', 'addignoreip', '192.0.2.77/24', '2001:db8::/32', 'mgr.example']\n['start', 'dovecot']\n",
		},
		{name: "crowdsec", whitelist: "name: me\nwhitelist:\n  ip:\n    - \"127.0.0.1\"\n", want: prereq.Warn, detail: "crowdsec may ban"},
		{name: "crowdsec knows it", whitelist: "name: me\nwhitelist:\n  ip: ['192.0.2.1']\n  cidr:\n    - 2001:db8::/64\n", want: prereq.OK},
		{name: "one of both", dump: "['start', 'sshd']\n", whitelist: "whitelist:\n", want: prereq.Warn, detail: "crowdsec may ban"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := fake(t)
			s.Checkers = []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")}
			if tt.dump != "" {
				write(t, filepath.Join(s.Sys, "usr/bin/fail2ban-client"), "")
				s.Command = func(context.Context, string, ...string) ([]byte, error) { return []byte(tt.dump), nil }
			}
			if tt.whitelist != "" {
				write(t, filepath.Join(s.Sys, "usr/bin/crowdsec"), "")
				write(t, filepath.Join(s.Sys, "etc/crowdsec/parsers/s02-enrich/mine.yaml"), tt.whitelist)
			}
			got := s.bans(t.Context())
			if got.Status != tt.want || !strings.Contains(got.Detail, tt.detail) {
				t.Errorf("%+v, want %s with %q", got, tt.want, tt.detail)
			}
		})
	}
}
