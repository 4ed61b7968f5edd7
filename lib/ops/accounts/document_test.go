package accounts

import (
	"strings"
	"testing"

	"iwx/lib/archive"
	"iwx/lib/dns"
)

func TestCheckWanted(t *testing.T) {
	sites := []archive.Site{{Domain: "ann.example"}}
	ann := archive.Account{User: "ann", Sites: sites, MailDomains: []archive.MailDomain{{Name: "ann.example"}}}
	owners := map[string]*archive.Account{
		"ann.example":      &ann,
		"bob.example":      {User: "bob", MailDomains: []archive.MailDomain{{Name: "bob.example"}}},
		"orphaned.example": {Zones: []dns.Zone{{Name: "orphaned.example"}}},
		"free.example":     {},
	}
	withMail := func(domain string) archive.Account {
		return archive.Account{Sites: sites, MailDomains: []archive.MailDomain{{Name: domain}}}
	}
	withZone := archive.Account{Sites: sites, Zones: []dns.Zone{{Name: "orphaned.example"}}}
	tests := []struct {
		name           string
		have, want     archive.Account
		field, problem string
	}{
		{"own mail", ann, withMail("ann.example"), "", ""},
		{"new mail", ann, withMail("free.example"), "", ""},
		{"another's mail", ann, withMail("bob.example"), "mail_domains[bob.example].name", "belongs to account bob"},
		{"zone without an owner", ann, withZone, "zones[orphaned.example].name", "belongs to no account"},
		{"new account", archive.Account{User: "ann"}, archive.Account{Sites: sites}, "", ""},
		{"new account without a site", archive.Account{User: "ann"}, archive.Account{}, "user", "needs a site"},
		{"only mail is left", archive.Account{User: "ann", MailDomains: ann.MailDomains}, archive.Account{}, "", ""},
	}
	for _, test := range tests {
		field, err := checkWanted(&test.have, &test.want, func(domain string) *archive.Account { return owners[domain] })
		if field != test.field || (err == nil) != (test.problem == "") || err != nil && !strings.Contains(err.Error(), test.problem) {
			t.Errorf("%s: got %q, %v; want %q, %s", test.name, field, err, test.field, test.problem)
		}
	}
}
