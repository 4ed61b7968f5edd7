package mailserver

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"iwx/lib/mail"
	"iwx/lib/sys/testenv"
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
		head := parseHead("Received: by web1 (Postfix, from userid 20000)\n\tid 4B1; "+date+"\n", "")
		w := Waiting{Owner: head.owner, Submitted: head.submitted, Since: since.Add(time.Hour)}
		deleted := want == "20000"
		if got := w.OwnerName(d); got != want || w.NeedsPermit(d) != deleted {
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

// TestOwnerOnFormerManager: what the filter has held keeps its owner on a server that no longer trusts the nodes.
func TestOwnerOnFormerManager(t *testing.T) {
	const (
		node = "Received: from node (unknown [192.0.2.11])\n\tby mgr (Postfix)\n"
		hold = "X-Iwx-Hold: shop.example is suspended\n"
		site = "Received: by web1 (Postfix, from userid 20000)\n\tid 4B1\n"
	)
	for _, c := range []struct{ queue, head, want string }{
		{"hold", node + hold + site, "20000"},
		{"hold", node + site, ""},
		{"hold", node + hold + node + site, ""},
		{"hold", node + "X-Iwx-Hold: spam is not forwarded\n" + site, ""},
		{"deferred/4", node + hold + site, ""}, // A stranger can write that header.
	} {
		text := "*** ENVELOPE RECORDS " + c.queue + "/4B2 ***\nsender: info@shop.example\n" + c.head
		if got := parseHead(text, trustedFor(text, "127.0.0.0/8")).owner; got != c.want {
			t.Errorf("got %q, want %q:\n%s", got, c.want, text)
		}
	}
}

// TestDeferredOnFormerManager: deferred mail from a node keeps its owner once mynetworks no longer has that node.
func TestDeferredOnFormerManager(t *testing.T) {
	testenv.Need(t, "postconf")
	places := PlacesAt(t.TempDir())
	for path, text := range map[string]string{places.Postfix + "/main.cf": "mynetworks = 127.0.0.1/32\n", places.NodeList: "192.0.2.11/32\n"} {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := places.backdate(); err != nil {
		t.Fatal(err)
	}
	trusted, err := places.clusterNetworks(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for client, want := range map[string]string{"192.0.2.11": "20000", "192.0.2.99": ""} {
		head := "Received: from node (unknown [" + client + "])\n\tby mgr (Postfix)\nReceived: by web1 (Postfix, from userid 20000)\n"
		if got := parseHead(head, trusted).owner; got != want {
			t.Errorf("from %s: got owner %q, want %q", client, got, want)
		}
	}
}
