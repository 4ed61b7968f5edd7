package mailserver

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"iwx/lib/mail"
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

// TestOwner: only the line of the server that accepted a message names its owner.
func TestOwner(t *testing.T) {
	const (
		node     = "Received: from node (unknown [192.0.2.11])\n\tby mgr (Postfix)\n"
		stranger = "Received: from x (unknown [203.0.113.5])\n\tby web1 (Postfix)\n"
		account  = "Received: from x (unknown [203.0.113.5])\n\t(Authenticated sender: Ann@example.org)\n\tby web1 (Postfix)\n"
		site     = "Received: by web1 (Postfix, from userid 20000)\n\tid 4B1\n"
	)
	for text, want := range map[string]string{
		account: "ann@example.org", node + account + site: "ann@example.org", node + site + account: "20000", stranger + site: "", node + stranger + account: "",
	} {
		if got := parseHead(text, "127.0.0.0/8 192.0.2.11/32").owner; got != want {
			t.Errorf("got %q, want %q:\n%s", got, want, text)
		}
	}
}

// TestLogEnds: mail that expires or is discarded does not stay deferred.
func TestLogEnds(t *testing.T) {
	var log strings.Builder
	for _, line := range []string{
		"smtp[1]: A1: to=<a@x.example>, relay=none, status=deferred (timed out)",
		"smtp[1]: B2: to=<b@x.example>, relay=none, status=deferred (timed out)",
		"qmgr[2]: A1: from=<ann@example.org>, status=expired, returned to sender",
		"qmgr[2]: A1: removed",
		"postsuper[3]: B2: removed",
	} {
		fmt.Fprintf(&log, "Dec 21 14:00:00 mail postfix/%s\n", line)
	}
	list, err := parseLog(strings.NewReader(log.String()), time.Date(2026, 12, 21, 15, 0, 0, 0, time.UTC), func(*Delivery) bool { return true })
	if err != nil || len(list) != 2 || list[0].State != "bounced" || list[1].State != "discarded" {
		t.Errorf("%+v, %v", list, err)
	}
}
