package mailserver

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"iwx/lib/mail"
)

// TestSuspensionLosesNoMail: what a suspension keeps from being forwarded is stored, and an alias still leads on.
func TestSuspensionLosesNoMail(t *testing.T) {
	forward := []string{"x@b.example"}
	d := &mail.Directory{Domains: []string{"a.example"}, Addresses: []mail.Address{
		{Name: "active@a.example", Forward: forward, Discard: true},
		{Name: "alias@a.example", To: []string{"suspended@a.example"}, Suspended: true},
		{Name: "noreply@a.example", Discard: true, Suspended: true},
		{Name: "suspended@a.example", Forward: forward, Discard: true, Suspended: true},
	}}
	tables := Places{}.Tables(d, manager(), nil, true)
	for _, want := range [][2]string{
		{"transport", "active@a.example discard:"},
		{"transport", "noreply@a.example discard:"},
		{"transport", "suspended@a.example :\n"},
		{"aliases", "alias@a.example suspended@a.example\n"},
	} {
		if !strings.Contains(tables[want[0]], want[1]) {
			t.Errorf("%s lacks %q:\n%s", want[0], want[1], tables[want[0]])
		}
	}
}

func TestGrants(t *testing.T) {
	d := &mail.Directory{
		Senders:       map[string][]string{"both": {"both.example"}, "old": {"old.example"}, "reused": {"reused.example"}},
		Grants:        map[string][]string{"both": {"a.example"}, "reused": {"a.example"}},
		PostfixGrants: map[string][]string{"both": {"b.example"}, "gone": {"gone", "b.example"}, "old": {"*"}, "reused": {"b.example"}},
		ReusedUsers:   []string{"reused"},
	}
	book := newAddressBook(d)
	for user, want := range map[string]string{"both": "[a.example b.example]", "gone": "[]", "old": "[*]", "reused": "[a.example]"} {
		if got := fmt.Sprint(book.granted(user)); got != want {
			t.Errorf("%s: got %s, want %s", user, got, want)
		}
	}
	if got := book.staleGrants(); got != "user gone (deleted) for b.example\nuser reused (now another account) for b.example\n" {
		t.Errorf("stale grants:\n%s", got)
	}

	// Where sendmail(1) checks the sender, it knows the grants of accounts too.
	const want = "both both @both.example @a.example @b.example\nreused reused @reused.example @a.example\n"
	if got := (Places{}).Tables(d, node(), nil, false)[logins]; got != want {
		t.Errorf("logins:\n%s", got)
	}

	// A rule for everybody belongs to no user.
	d.PostfixGrants = map[string][]string{noUser: {"b.example"}, "gone": {"b.example"}, "reused": {"b.example"}}
	if got := book.staleGrants(); got != "" || !book.mayUse("reused", "b.example") {
		t.Errorf("stale grants:\n%s", got)
	}
}

// TestReusedUID: mail belongs to the site that had its UID when it was submitted, whenever it has reached this queue.
func TestReusedUID(t *testing.T) {
	since := time.Date(2027, 1, 2, 12, 0, 0, 0, time.UTC)
	d := &mail.Directory{Sites: []mail.Site{{Domain: "new.example", UID: 20000, Since: since.Unix()}}}
	for date, want := range map[string]string{
		"Sat,  2 Jan 2027 12:59:59 +0100 (CET)": "20000",
		"Sat, 02 Jan 2027 12:00:00 +0000":       "new.example",
	} {
		origin := originOf("deferred", "Received: by web1 (Postfix, from userid 20000)\n\tid 4B1; "+date+"\n")
		w := Waiting{Owner: origin.Owner, Submitted: origin.Submitted, Since: since.Add(time.Hour)}
		deleted := want == "20000"
		if got := w.Origin().Name(d); got != want || w.NeedsPermit(d) != deleted {
			t.Errorf("%s: got %s, want %s; needs a permit: %v", date, got, want, w.NeedsPermit(d))
		}
		if w.Matches(SubmittedBefore("20000", since.Unix())) != deleted || w.Matches(SubmittedSince("20000", since.Unix())) == deleted {
			t.Errorf("%s matches the wrong selector", date)
		}
		if w.Matches(SubmittedSince("20001", 0)) || w.Matches(SubmittedSince("200001", 0)) {
			t.Errorf("%s matches another UID", date)
		}
	}
}
