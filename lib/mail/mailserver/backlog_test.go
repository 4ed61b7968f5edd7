package mailserver

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// If an incomplete message counted, the cached backlog would not change when it is complete, and would never show it.
func TestIncompleteMessageIsNotHeldYet(t *testing.T) {
	root := t.TempDir()
	endpoints := PlacesAt(root).endpoints()
	err := errors.Join(os.MkdirAll(filepath.Dir(endpoints), 0o700), os.Mkdir(root+"/hold", 0o700),
		os.WriteFile(endpoints, []byte(`{"quota": "`+root+`/private/iwx-quota"}`), 0o600),
		os.WriteFile(root+"/hold/A1", nil, 0o700), os.WriteFile(root+"/hold/B2", nil, 0o600))
	if err != nil {
		t.Fatal(err)
	}
	if got := heldIDs(root); !slices.Equal(got, []string{"A1"}) {
		t.Errorf("got %q, want only A1", got)
	}
}

func TestRefusals(t *testing.T) {
	outcomes := map[byte]Delivery{
		'+': {State: "sent"},
		'-': {State: "bounced", Reason: "550 nein (in reply to RCPT TO command)"},
		'~': {State: "deferred", Reason: "450 später (in reply to RCPT TO command)"},
		'!': {State: "deferred", Reason: "any other trouble"},
	}
	for history, want := range map[string]bool{
		"": false, "-a": false, "~a": false, "-a -a -a -a": false, "-a +d -b +d +d -c": false, "!a +b": false, "-a -b -c -d +e +e +e": false,
		"+a +b !c": true, "-a -b -c": true, "~a ~b +d ~c +d": true,
	} {
		var list []handoff
		for word := range strings.FieldsSeq(history) {
			d := outcomes[word[0]]
			d.To = word[1:]
			list = append(list, handoff{Delivery: d})
		}
		if got := refusals(list); (got.Size > 0) != want {
			t.Errorf("%s: got %+v, want failing %t", history, got, want)
		}
	}
}

// TestRejections: each letter is a message to another domain at the same provider, as Postfix logs it.
func TestRejections(t *testing.T) {
	results := map[rune]string{
		'+': "2.0.0, status=sent (250 2.0.0 Ok)",
		'-': "5.0.0, status=bounced (host mx said: 550 on our block list (in reply to MAIL FROM command))",
		'7': "5.7.1, status=bounced (host mx said: 550 5.7.1 on our block list, not 550 5.1.1 (in reply to RCPT TO command))",
		'd': "5.6.0, status=bounced (host mx said: 554 5.6.0 on our block list (in reply to end of DATA command))",
		's': "5.1.8, status=bounced (host mx said: 553 5.1.8 sender on our block list (in reply to RCPT TO command))",
		'?': "5.1.1, status=bounced (host mx said: 550-5.1.1 no such user (in reply to RCPT TO command))",
		'0': "5.0.0, status=bounced (host mx said: 550 block list or no such user (in reply to RCPT TO command))",
		'f': "5.2.2, status=bounced (host mx said: 552 5.2.2 full, no block list (in reply to end of DATA command))",
		'~': "4.7.1, status=deferred (host mx said: 450 4.7.1 greylisted (in reply to RCPT TO command))",
	}
	for history, want := range map[string]bool{
		"------------": true, "+-+-+----": true, "-----???": true, "77777": true, "ddddd": true, "sssss": true,
		"000000": false, "ffffff": false, "000000000000": true, "+0000000000": true, "000000+000000": false, "0000000000+": false,
		"????????????": false,
		"---":          false, "????????": false, "~~~~~~~~": false, "+-+-+-+-+-": false, "-------+++": false,
	} {
		var list []handoff
		for i, letter := range history {
			const format = "Jan  3 10:00:00 mgr postfix/smtp[1]: A%d: to=<x@c%[1]d.example>, relay=c%[1]d.big.example[192.0.2.1]:25, dsn=%s"
			if o, found := readHandoff(fmt.Sprintf(format, i, results[letter]), "postfix/smtp", false, time.Now()); found {
				list = append(list, o)
			}
		}
		got := rejections(list)
		if strings.Contains(got["big.example"].Reason, "block list") != want || len(got) > 1 {
			t.Errorf("%s: got %+v, want an alert: %t", history, got, want)
		}
	}
}

// TestPlainRefusals: refusals without a code count by their different addresses, even if those share one message.
func TestPlainRefusals(t *testing.T) {
	const format = "Jan  3 10:00:00 mgr postfix/smtp[1]: A%d: to=<u%d@big.example>, relay=mx.big.example[192.0.2.1]:25, " +
		"dsn=5.0.0, status=bounced (host mx said: 550 go away (in reply to RCPT TO command))"
	for _, tt := range []struct {
		messages, addresses int
		want                bool
	}{{1, 12, true}, {12, 12, true}, {12, 3, false}} {
		var list []handoff
		for i := range 12 {
			o, _ := readHandoff(fmt.Sprintf(format, i%tt.messages, i%tt.addresses), "postfix/smtp", false, time.Now())
			list = append(list, o)
		}
		if got := rejections(list); (got["big.example"].Size > 0) != tt.want {
			t.Errorf("%+v: got %+v", tt, got)
		}
	}
}

// TestRejectionsAtSmartHost: one provider's rejections count although the smart host delivers most other mail.
func TestRejectionsAtSmartHost(t *testing.T) {
	const program = "postfix/smart-host/smtp"
	const format = "Jan  3 10:00:00 mgr " + program + "[1]: A%d: to=<x@%s>, relay=smtp.relay.example[192.0.2.1]:587, dsn=%s"
	var list []handoff
	for i := range 18 {
		line := fmt.Sprintf(format, i, "other.example", "2.0.0, status=sent (250 2.0.0 Ok)")
		if i%3 == 0 {
			line = fmt.Sprintf(format, i, "big.example", "5.7.1, status=bounced (host said: 550 5.7.1 blocked (in reply to RCPT TO command))")
		}
		o, _ := readHandoff(line, program, true, time.Now())
		list = append(list, o)
	}
	if got := rejections(list); len(got) != 1 || got["big.example"].Size != 6 || refusals(list).Size != 0 {
		t.Errorf("got %+v, and %+v for the smart host", got, refusals(list))
	}
}

// TestRefusedSenders: a capital letter is a message of that sender that the smart host refuses, and a small one is accepted.
func TestRefusedSenders(t *testing.T) {
	for history, want := range map[string]string{
		"AA": "", "bAbAb": "", "AAAaaa": "", "aAaaAaaA": "",
		"bAbbAbbAb": "a", "bAAAAAAAA": "a", "cAAABBBc": "a b", "AAABBB": "all", "ABCD": "all",
	} {
		b := Backlog{Senders: map[string]string{}}
		var list []handoff
		for i, letter := range strings.Split(history, "") {
			d := Delivery{ID: fmt.Sprint(i), To: fmt.Sprint(i, "@big.example"), State: "bounced", Reason: afterRecipient}
			b.Senders[d.ID] = strings.ToLower(letter)
			if b.Senders[d.ID] == letter {
				d.State = "sent"
			}
			list = append(list, handoff{Delivery: d, provider: "big.example"})
		}
		b.judge(list, true)
		got := strings.Join(b.RefusedSenders, " ")
		if got == "" && b.Refused.Size > 0 {
			got = "all"
		}
		if got != want || len(b.Rejected) > 0 {
			t.Errorf("%s: got %q and %v, want %q", history, got, b.Rejected, want)
		}
	}
}

// TestCodesAtSmartHost: each word is a message of one sender, with its result and the recipient's domain. In the second
// round, another sender's mail is accepted in between.
func TestCodesAtSmartHost(t *testing.T) {
	const program = "postfix/smart-host/smtp"
	const format = "Jan  3 10:00:00 mgr " + program + "[1]: %s: to=<%[1]s@%c.example>, relay=relay.example[192.0.2.1]:587, dsn=%s"
	results := map[byte]string{
		'+': "2.0.0, status=sent (250 2.0.0 Ok)",
		'0': "5.0.0, status=bounced (host said: 550 relay not permitted (in reply to RCPT TO command))",
		's': "5.1.0, status=bounced (host said: 550 5.1.0 unknown sender (in reply to RCPT TO command))",
		'?': "5.1.1, status=bounced (host said: 550 5.1.1 no such user (in reply to RCPT TO command))",
		'L': "5.3.4, status=bounced (message size 30000000 exceeds size limit 26214400 of server relay.example[192.0.2.1])",
	}
	judge := func(history string, withOthers bool) Backlog {
		b := Backlog{Senders: map[string]string{}}
		var list []handoff
		add := func(sender, word string) {
			id := fmt.Sprint("A", len(b.Senders))
			b.Senders[id] = sender
			if o, found := readHandoff(fmt.Sprintf(format, id, word[1], results[word[0]]), program, true, time.Now()); found {
				list = append(list, o)
			}
		}
		for word := range strings.FieldsSeq(history) {
			add("one.example", word)
			if withOthers {
				add("other.example", "+z")
			}
		}
		b.judge(list, true)
		return b
	}
	for history, want := range map[string]bool{
		"0a 0b 0a": true, "sa sb sc": true, "+a 0a 0b 0c": true,
		"0a 0b": false, "0a 0a 0a 0a 0a 0a": false, "0a 0b +a 0c 0c": false, "?a ?b ?c ?d ?e ?f": false,
	} {
		for _, withOthers := range []bool{false, true} {
			b := judge(history, withOthers)
			if (b.Refused.Size > 0) != want || len(b.Rejected) > 0 {
				t.Errorf("%s, with others: %t: got %+v and %+v, want an alert: %t", history, withOthers, b.Refused, b.Rejected, want)
			}
		}
	}
	if b := judge("La La La", true); b.Refused.Size > 0 {
		t.Errorf("three attempts to send a large message: %+v", b.Refused)
	}
}

// TestMistypedDomain: late mail for one domain that never answers is no alert, unless there is much of it.
func TestMistypedDomain(t *testing.T) {
	const silent = "connect to gmial.example[192.0.2.1]:25: Connection timed out"
	for _, tt := range []struct {
		domains, reason string
		want            bool
	}{{"aaa", silent, false}, {"aab", silent, true}, {"aaaaaaaaaa", silent, true}, {"aaa", "host mx said: 421 4.7.0 try later", true}} {
		var queue []Waiting
		for i, domain := range tt.domains {
			queue = append(queue, Waiting{ID: fmt.Sprint(i), To: fmt.Sprintf("u%d@%c.example", i, domain), Reason: tt.reason, unanswered: tt.reason == silent})
		}
		if got := (Backlog{Late: late(queue, Pile{}, time.Now())}).LateMail(); got.Widespread != tt.want {
			t.Errorf("%+v: got %+v", tt, got)
		}
	}
}

func TestLate(t *testing.T) {
	now := time.Now()
	old := now.Add(-2 * time.Hour)
	queue := []Waiting{{ID: "1", To: "a", Since: old, Reason: "no"}, {ID: "2", To: "b", Since: old, Held: true}, {ID: "3", To: "c", Since: now, Reason: "greylisted"}}
	if got := late(queue, Pile{}, now); got.Size != 1 || got.Widespread() || got.Reason != "no" {
		t.Errorf("one recipient: %+v", got)
	}
	queue = append(queue, Waiting{ID: "4", To: "d", Since: old, Reason: "timeout"}, Waiting{ID: "5", To: "e", Since: old})
	if got := late(queue, Pile{}, now); !got.Widespread() || got.Reason != "timeout" {
		t.Errorf("three, of which one is being retried: %+v", got)
	}
}
