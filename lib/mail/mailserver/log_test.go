package mailserver

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/mail"
)

// tell returns the deliveries in a journal. Its lines get the same time, and "postfix/" unless they are Dovecot's.
func tell(q Query, log string) (rows []string) {
	q.Now = time.Date(2026, 12, 21, 15, 0, 0, 0, time.UTC)
	h := newHistory(q)
	for line := range strings.Lines(log) {
		if line = strings.TrimSpace(line); !strings.HasPrefix(line, "dovecot") {
			line = "postfix/" + line
		}
		h.read("Dec 21 14:00:00 mail " + line)
	}
	for _, d := range h.finish() {
		rows = append(rows, strings.Join([]string{d.From, d.To, d.State, d.Reason, d.Owner}, "|"))
	}
	return rows
}

func TestLog(t *testing.T) {
	for _, test := range []struct {
		name, log string
		node      bool
		want      []string
	}{{
		name: "mail that expires or is discarded does not stay deferred",
		log: `smtp[1]: A1: to=<a@x.example>, relay=none, status=deferred (timed out)
			smtp[1]: B2: to=<b@x.example>, relay=none, status=deferred (timed out)
			qmgr[2]: A1: from=<ann@example.org>, status=expired, returned to sender
			qmgr[2]: A1: removed
			postsuper[3]: B2: removed`,
		want: []string{"|a@x.example|bounced|expired in the queue: timed out|", "|b@x.example|discarded|by the administrator: timed out|"},
	}, {
		name: "the second pass ends before the first is logged",
		log: `submissions/smtpd[1]: A1: client=x[192.0.2.9], sasl_method=PLAIN, sasl_username=Bob@example.org
			qmgr[2]: A1: from=<sales@example.org>, size=1, nrcpt=1 (queue active)
			forward/smtpd[3]: B2: client=localhost[127.0.0.1]
			cleanup[4]: B2: milter-header-info: header X-Iwx-List: the sender is on the block list of ann@example.o from localhost[127.0.0.1]; from=<sales@example.org> to=<ann@example.org> proto=ESMTP helo=<forward.iwx.invalid>: the sender is on the block list of ann@example.org
			lmtp[5]: B2: to=<ann@example.org>, relay=mail[private/iwx-lmtp], status=sent (250 2.0.0 <ann@example.org> s+1:R2 Saved)
			dovecot[6]: lmtp(ann@example.org)<7><s+1:R2>: sieve: msgid=<1@x>: fileinto action: stored mail into mailbox 'Junk'
			qmgr[2]: B2: removed
			iwx/smtp[8]: A1: to=<ann@example.org>, orig_to=<info@example.org>, relay=127.0.0.1[127.0.0.1]:11325, status=sent (250 2.0.0 Ok: queued as B2)`,
		want: []string{"sales@example.org|info@example.org|sent|stored in Junk of ann@example.org; the sender is on the block list of ann@example.org|bob@example.org"},
	}, {
		name: "a second copy is a duplicate, and a repeated redirect is hidden",
		log: `dovecot[1]: lmtp(ann@example.org)<7><s1>: msgid=<1@x>: saved mail to INBOX
			lmtp[2]: A1: to=<ann@example.org>, relay=mail, status=sent (250 2.0.0 <ann@example.org> s1 Saved)
			dovecot[1]: lmtp(ann@example.org)<7><s2>: sieve: msgid=<1@x>: discard action: Marked message to be discarded if not explicitly delivered (discard action)
			lmtp[2]: B2: to=<ann@example.org>, relay=mail, status=sent (250 2.0.0 <ann@example.org> s2 Saved)
			cleanup[3]: C3: milter-header-discard: header X-Iwx-Discard: ann@example.org has sent this before from localhost[127.0.0.1]; from=<a@x.example> to=<b@x.example> proto=ESMTP helo=<mail>
			lmtp[2]: D4: to=<ann@example.org>, relay=mail, status=sent (250 2.0.0 <ann@example.org> s3 Saved)`,
		want: []string{"|ann@example.org|sent|stored in INBOX|", "|ann@example.org|discarded|dropped as a duplicate|", "|ann@example.org|sent|250 2.0.0 <ann@example.org> s3 Saved|"},
	}, {
		name: "the filter's verdict names the owner, and a Message-ID does not",
		log: `dovecot[1]: lmtp(ann@example.org)<7><s1>: sieve: msgid=<1@x>: redirect action: forwarded to <b@x.example>
			smtpd[2]: A1: client=localhost[127.0.0.1]
			cleanup[3]: A1: message-id=<1@x>
			smtp[4]: A1: to=<b@x.example>, relay=x, status=sent (Ok)
			smtpd[2]: B2: client=localhost[127.0.0.1]
			cleanup[3]: B2: milter-header-info: header X-Iwx-By: kim@exam from localhost[127.0.0.1]; from=<> to=<b@x.example> proto=ESMTP helo=<mail>: kim@example.org
			smtp[4]: B2: to=<b@x.example>, relay=x, status=sent (Ok)
			smtpd[2]: C3: client=localhost[127.0.0.1]
			cleanup[3]: C3: milter-header-info: header X-Iwx-By: sent:20000 from localhost[127.0.0.1]; from=<"a>: ann@example.org"@x> to=<b@x.example> proto=ESMTP helo=<mail>: sent:20000
			smtp[4]: C3: to=<b@x.example>, relay=x, status=sent (Ok)`,
		want: []string{"|b@x.example|sent|Ok|", "|b@x.example|sent|Ok; redirected by kim@example.org|kim@example.org", "|b@x.example|sent|Ok|20000"},
	}, {
		name: "an address cannot name an owner",
		log: `pickup[1]: A1: uid=20000 from=<shop>
			smtp[2]: A1: to=<b@x.example>, relay=none, status=deferred (timed out)
			pickup[1]: B2: uid=20001 from=<"a> orig_id=A1 "@x>
			smtp[2]: B2: to=<c@x.example>, relay=mx, status=sent (Ok)
			smtpd[1]: NOQUEUE: reject: RCPT from x[192.0.2.9]: 454 4.7.1 denied; from=<"a sasl_username=ann@example.org "@x> to=<d@x.example> proto=ESMTP helo=<x>
			smtpd[1]: NOQUEUE: reject: RCPT from x[192.0.2.9]: 454 4.7.1 denied; from=<a@x> to=<e@x.example> proto=ESMTP helo=<x> sasl_method=PLAIN sasl_username=Ann@example.org`,
		want: []string{"|b@x.example|deferred|timed out|20000", "|c@x.example|sent|Ok|20001",
			`"a sasl_username=ann@example.org "@x|d@x.example|refused|454 4.7.1 denied|`, "a@x|e@x.example|refused|454 4.7.1 denied|ann@example.org"},
	}, {
		name: "a filter fails",
		log: `dovecot[1]: lmtp(ann@example.org)<7><s1>: sieve: msgid=<1@x>: stored mail into mailbox 'INBOX'
			dovecot[1]: lmtp(ann@example.org)<7><s1>: sieve: Execution of script /srv/a.sieve failed, but implicit keep was successful (user logfile /srv/a.log may reveal additional details)
			lmtp[2]: A1: to=<ann@example.org>, relay=mail, status=sent (250 2.0.0 <ann@example.org> s1 Saved)`,
		want: []string{"|ann@example.org|sent|stored in INBOX; the filter has an error, see .dovecot.sieve.log in its directory|"},
	}, {
		name: "a refusal within the cluster is told by the side that has the message",
		log: `pickup[1]: A1: uid=20000 from=<shop>
			qmgr[2]: A1: from=<a@example.org>, size=1, nrcpt=1 (queue active)
			cleanup[3]: B2: milter-reject: END-OF-MESSAGE from localhost[127.0.0.1]: 4.7.1 limit; from=<a@example.org> to=<b@x.example> proto=ESMTP helo=<mail>
			iwx/smtp[4]: A1: to=<b@x.example>, relay=127.0.0.1[127.0.0.1]:587, status=deferred (host said: 451 4.7.1 limit)
			cleanup[3]: C3: milter-reject: END-OF-MESSAGE from web1[192.0.2.11]: 4.7.1 limit; from=<a@example.org> to=<c@x.example> proto=ESMTP helo=<node.iwx.invalid>
			cleanup[3]: D4: milter-reject: END-OF-MESSAGE from localhost[127.0.0.1]: 4.7.1 limit; from=<a@example.org> to=<d@x.example> proto=ESMTP helo=<php>`,
		want: []string{"a@example.org|b@x.example|deferred|host said: 451 4.7.1 limit|20000", "a@example.org|d@x.example|refused|4.7.1 limit|"},
	}, {
		name: "a requeued message keeps its owner",
		log: `pickup[1]: A1: uid=20000 from=<shop>
			smtp[2]: A1: to=<b@x.example>, relay=none, status=deferred (timed out)
			pickup[1]: B2: uid=107 from=<a@example.org> orig_id=A1
			smtp[2]: B2: to=<b@x.example>, relay=mx, status=sent (250 queued as 77)`,
		want: []string{"|b@x.example|sent|250 queued as 77|20000"},
	}, {
		name: "a node refuses large messages, passes others on, and may have been the manager",
		node: true,
		log: `smtpd[1]: NOQUEUE: reject: MAIL from x[192.0.2.9]: 552 5.3.4 Message size exceeds fixed limit; from=<a@x.example> proto=ESMTP helo=<x>
			smtpd[1]: NOQUEUE: filter: RCPT from x[192.0.2.9]: <ann@example.org>: Recipient address triggers FILTER relay:[192.0.2.1]:25; from=<b@x.example> to=<ann@example.org> proto=ESMTP helo=<x>
			smtpd[1]: A1: client=x[192.0.2.9]
			smtpd[1]: warning: A1: queue file size limit exceeded
			pickup[2]: B2: uid=20000 from=<shop>
			relay/smtp[3]: B2: to=<c@x.example>, relay=mgr, status=sent (250 2.0.0 Ok: queued as F1)
			relay/smtp[3]: B2: to=<d@x.example>, relay=mgr, status=sent (250 2.0.0 Ok: queued as F1)
			relay/smtp[3]: C3: to=<ann@example.org>, relay=mgr, status=sent (250 2.0.0 Ok: queued as F2)
			smtp[4]: D4: to=<e@x.example>, relay=mx, status=sent (250 queued as 77)`,
		want: []string{"a@x.example||refused|552 5.3.4 Message size exceeds fixed limit|", "b@x.example|ann@example.org|refused|the message from x[192.0.2.9] exceeds the size limit|",
			"||passed||20000", "|e@x.example|sent|250 queued as 77|"},
	}} {
		if got := tell(Query{Search: &Search{}, Node: test.node}, test.log); !slices.Equal(got, test.want) {
			t.Errorf("%s: got\n%s", test.name, strings.Join(got, "\n"))
		}
	}
}

// TestLogForgets: messages that are not wanted take no memory once they have left the queue.
func TestLogForgets(t *testing.T) {
	start := time.Date(2026, 12, 21, 0, 0, 0, 0, time.UTC)
	h := newHistory(Query{Search: &Search{Name: "example.net"}, Now: start})
	for i := range 1000 {
		at := start.Add(time.Duration(i) * time.Second).Format(time.Stamp)
		h.read(fmt.Sprintf("%s mail postfix/smtp[1]: A%d: to=<a@x.example>, relay=mx, status=sent (250 Ok)", at, i))
		h.read(fmt.Sprintf("%s mail postfix/qmgr[2]: A%d: removed", at, i))
	}
	if len(h.messages) > 100 || len(h.list) > 0 {
		t.Errorf("%d messages and %d deliveries are kept", len(h.messages), len(h.list))
	}
}

func TestSearch(t *testing.T) {
	d := &mail.Directory{Sites: []mail.Site{{Domain: "example.org", UID: 20000}}, Addresses: []mail.Address{
		{Name: "@example.com", To: []string{"@example.org"}},
		{Name: "@example.org", To: []string{"info@example.org"}},
		{Name: "ann@example.org", Forward: []string{"carl@example.net"}},
		{Name: "bob@example.org"},
		{Name: "carl@example.net"},
		{Name: "info@example.org", To: []string{"ann+info@example.org", "bob@example.org", "out@x.example"}},
	}}
	refused := func(to string) Delivery { return Delivery{To: to, Recipient: to, Final: to} }
	for _, test := range []struct {
		name string
		is   Delivery
		want bool
	}{
		{"ann@example.org", refused("Ann+x@example.org"), true},
		{"ann+y@example.org", refused("ann+x@example.org"), false},
		{"ann@example.org", refused("any@example.org"), true},
		{"ann@example.org", refused("ann@example.com"), true},
		{"ann@example.org", refused("any@example.com"), true},
		{"ann@example.org", refused("bob@example.org"), false},
		{"ann@example.org", refused("bob@example.com"), false},
		{"ann@example.org", Delivery{Recipient: "info@example.org", Final: "carl@example.net", Account: "carl@example.net"}, true},
		{"ann@example.org", Delivery{Recipient: "carl@example.net", Final: "carl@example.net", Account: "carl@example.net"}, false},
		{"ann@example.org", Delivery{Recipient: "info@example.org", Final: "bob@example.org", Account: "bob@example.org"}, false},
		{"ann@example.org", Delivery{Recipient: "info@example.org", Final: "out@x.example", Via: "info@example.org"}, false},
		{"example.org", refused("bob@example.com"), true},
		{"example.org", Delivery{Owner: "20000"}, true},
		{"example.net", Delivery{Owner: "20000"}, false},
	} {
		if got := NewSearch(d, test.name).Matches(&test.is); got != test.want {
			t.Errorf("%s matches %+v: got %v", test.name, test.is, got)
		}
	}
}

// TestSearchAfterRename: an account's history includes what it received and sent under its former name.
func TestSearchAfterRename(t *testing.T) {
	d := &mail.Directory{Addresses: []mail.Address{{Name: "bob@example.org", Forward: []string{"new@example.org"}}, {Name: "new@example.org"},
		{Name: "old@example.org", To: []string{"new@example.org"}}}}
	s := NewSearch(d, "new@example.org")
	if !s.Matches(&Delivery{Account: "old@example.org"}) || !s.Matches(&Delivery{Owner: "old@example.org"}) || s.Matches(&Delivery{Account: "bob@example.org"}) {
		t.Errorf("%+v", s)
	}
}
