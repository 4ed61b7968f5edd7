package mailserver

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"iwx/lib/mail"
	"iwx/lib/site/vhost"
)

func TestCapacity(t *testing.T) {
	for _, tt := range []struct {
		gib     uint64
		manager bool
		want    int
	}{{1, true, 500}, {8, true, 2000}, {32, true, 8200}, {512, true, 12000}, {1, false, 4100}} {
		if c := capacityFor(tt.gib<<30, 2, tt.manager); c.Sessions != tt.want || c.LoginProcesses()*1000 < c.Sessions || c.Clients() > 20_000 {
			t.Errorf("%d GiB: %+v, %d login processes, %d clients", tt.gib, c, c.LoginProcesses(), c.Clients())
		}
	}
}

// TestForwards: an account keeps its mail and forwards a copy unless it is suspended, the addresses of a send-only
// domain are not delivered here, and the bounces of postmaster's own forward do not return to it.
func TestForwards(t *testing.T) {
	d := &mail.Directory{Domains: []string{"a.example"}, SendOnly: []string{"b.example"}, Addresses: []mail.Address{
		{Name: "ann@a.example", Forward: []string{"x@b.example"}},
		{Name: "bob@a.example", Forward: []string{"x@c.example"}, Suspended: true},
		{Name: "postmaster@a.example", To: []string{"ann@a.example"}},
		{Name: "x@b.example", To: []string{"ann@a.example"}},
	}}
	for srs, owner := range map[bool]string{true: "", false: "owner-ann=a.example root@a.example\n"} {
		tables := Places{}.Tables(d, manager(), nil, srs)
		if got := tables["forwards"]; got != "ann=a.example x@b.example\n"+owner {
			t.Errorf("forwards, SRS %v:\n%s", srs, got)
		}
		if got := tables["aliases"]; !strings.HasPrefix(got, "ann@a.example ann@a.example,ann=a.example@forward.iwx.invalid\npostmaster@a.example ann@a.example\nabuse@") {
			t.Errorf("aliases:\n%s", got)
		}
	}
}

// TestAccountLimit: a cluster that had mail before only alerts, until a limit is set for it or for the account.
func TestAccountLimit(t *testing.T) {
	for _, tt := range []struct {
		setting, own int
		upgraded     bool
		want         string
	}{{-1, 0, false, "500 hold"}, {-1, 0, true, "500 alert"}, {500, 0, true, "500 hold"}, {-1, 9, true, "9 hold"}, {0, 0, false, "0 hold"}, {50, -1, false, "0 hold"}} {
		s := &server{spec: &Spec{AccountHourly: tt.setting}}
		text := s.sendersFile(&mail.Directory{AlertOnly: tt.upgraded, Addresses: []mail.Address{{Name: "ann@a.example", Hourly: tt.own}}}, 8, 105)
		if !strings.HasSuffix(text, "account ann@a.example "+tt.want+"\n") {
			t.Errorf("%+v:\n%s", tt, text)
		}
	}
}

// TestOwnerAlias: local(8) must not take the alias owner-info for the owner of info.
func TestOwnerAlias(t *testing.T) {
	d := &mail.Directory{Domains: []string{"a.example"}, Addresses: []mail.Address{
		{Name: "info@a.example", To: []string{"x@b.example"}},
		{Name: "owner-info@a.example", To: []string{"y@b.example"}},
	}}
	forwards := Places{}.Tables(d, manager(), nil, true)["forwards"]
	if forwards != "info=a.example x@b.example\nowner#info=a.example y@b.example\n" {
		t.Errorf("forwards:\n%s", forwards)
	}
	for _, want := range []string{"owner-info@a.example", "info@a.example", "@a.example"} {
		if alias, _ := forwardedAlias(forwardName(want) + "+x@" + forwardDomain); alias != want {
			t.Errorf("%s became %q", want, alias)
		}
	}
}

// TestOwners: the right to send as an address follows chains of aliases and grants, but not forwards.
func TestOwners(t *testing.T) {
	d := &mail.Directory{Domains: []string{"a.example", "b.example"}, Addresses: []mail.Address{
		{Name: "@b.example", To: []string{"info@a.example"}},
		{Name: "ann@a.example", Forward: []string{"bob@a.example"}},
		{Name: "bob@a.example", SendAs: []string{"new@b.example", "x@elsewhere.example"}},
		{Name: "boss@a.example", SendAs: []string{"@a.example"}},
		{Name: "info@a.example", To: []string{"loop@a.example", "team@a.example"}},
		{Name: "loop@a.example", To: []string{"info@a.example"}},
		{Name: "team@a.example", To: []string{"ann@a.example", "y@elsewhere.example"}},
	}}
	owners := maps.Collect(newAddressBook(d).owners())
	for address, want := range map[string]string{
		"ann@a.example": "ann@a.example,boss@a.example", "info@a.example": "ann@a.example,boss@a.example", "@a.example": "boss@a.example",
		"@b.example": "ann@a.example", "new@b.example": "ann@a.example,bob@a.example", "postmaster@b.example": "postmaster@b.example",
		"x@elsewhere.example": "bob@a.example", "y@elsewhere.example": "",
	} {
		if owners[address] != want {
			t.Errorf("%s: got %q, want %q", address, owners[address], want)
		}
	}
}

// TestServedNames: a certificate is served under all its names, except those of another mail domain.
func TestServedNames(t *testing.T) {
	pair, err := vhost.SelfSigned([]string{"a.example", "*.a.example", "mail.a.example", "mail.former.example", "imap.b.example"}, time.Now(), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	d := &mail.Directory{Domains: []string{"a.example", "b.example"}, Certificates: map[string][]byte{"mail.a.example": pair}}
	if got := strings.Join(newAddressBook(d).servedNames()["mail.a.example"], " "); got != "mail.a.example a.example *.a.example mail.former.example" {
		t.Errorf("got %s", got)
	}
}

// TestAlertRoute: a node reports a silent manager through the smart host.
func TestAlertRoute(t *testing.T) {
	d := directory()
	d.SmartHost = &mail.SmartHost{Host: "smtp.example.net", Port: "465", User: "u", Password: "p"}
	const want = "ann@example.org relay:[192.0.2.1]:25,[192.0.2.1]:2485\nops@elsewhere.example iwx-smtps:[smtp.example.net]:465\n"
	if got := (Places{}).Tables(d, node(), nil, false)["transport"]; got != want {
		t.Errorf("got %s", got)
	}
}

// TestUserFilter: only the commands that can run count.
func TestUserFilter(t *testing.T) {
	for script, want := range map[string]string{
		"require [\"vacation\"];\n# rule:[away]\nif true\n{\n\tvacation :days 1 \"back # soon\";\n}\n":               "{true []}",
		"if false # true\n{\n\tvacation text:\nback :-}\n.\n;\nredirect \"a@x\";\n}\nRedirect :copy \"b@x\";":        "{false [b@x]}",
		"/* vacation \"a\"; */ if header :contains \"Subject\" \"vacation\" { redirect \"c@x\"; redirect \"a@x\"; }": "{false [a@x c@x]}",
	} {
		root := t.TempDir()
		dir := home(root, "ann@example.org")
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(dir+"/.dovecot.sieve", []byte(script), 0o600)); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(ReadUserFilter(root, "ann@example.org")); got != want {
			t.Errorf("got %s:\n%s", got, script)
		}
	}
}
