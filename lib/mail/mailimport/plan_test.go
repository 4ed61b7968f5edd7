package mailimport

import (
	"fmt"
	"strings"
	"testing"

	"github.com/emersion/go-imap/v2"
)

// TestPlan: which messages are copied. A side is written "FOLDER:MESSAGES ...", with a letter for each message.
func TestPlan(t *testing.T) {
	side := func(text string) (list []*folder) {
		for word := range strings.FieldsSeq(text) {
			name, letters, _ := strings.Cut(word, ":")
			f := &folder{name: name, target: name, virtual: name == "All"}
			for _, letter := range []byte(letters) {
				f.messages = append(f.messages, message{key: key{letter}})
			}
			list = append(list, f)
		}
		return list
	}
	for _, tt := range []struct{ name, there, here, imported, want string }{
		{"first run", "In:abb Sent:a", "In:x", "", "In:abb Sent:a"},
		{"new mail on both sides", "In:abc", "In:axb", "ab", "In:c"},
		{"killed before the ledger was written", "In:abb", "In:ab", "a", "In:b"},
		{"deleted there", "In:b", "In:ab", "ab", ""},
		{"deleted here", "In:ab", "In:b", "ab", ""},
		{"moved here", "In:ab", "In:b Old:a", "", ""},
		{"moved there", "In:b Old:a", "In:ab", "ab", ""},
		{"copied there", "Old:a In:a", "In:a", "a", "Old:a"},
		{"a view of other folders", "In:a All:ab", "", "", "In:a All:b"},
	} {
		imported := map[key]int{}
		for _, letter := range []byte(tt.imported) {
			imported[key{letter}]++
		}
		there := side(tt.there)
		p := makePlan(there, side(tt.here), imported)
		var got []string
		for _, f := range there {
			letters := ""
			for _, m := range p.missing[f] {
				letters += string(m.key[:1])
			}
			if letters != "" {
				got = append(got, f.name+":"+letters)
			}
		}
		if got := strings.Join(got, " "); got != tt.want {
			t.Errorf("%s: copies %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestTargetName(t *testing.T) {
	for _, tt := range []struct {
		name   string
		delim  rune
		prefix string
		want   string
	}{
		{"INBOX", '.', "INBOX.", "INBOX"},
		{"INBOX.Sent", '.', "INBOX.", "Sent"},
		{"INBOX.a/b.c", '.', "INBOX.", "a_b.c"},
		{"Inbox/example.org/Größe", '/', "", "INBOX.example_org.Größe"},
		{"~/../x", '/', "", "_.__.x"},
		{"a.b", 0, "", "a_b"},
	} {
		if got := targetName(&imap.ListData{Mailbox: tt.name, Delim: tt.delim}, tt.prefix); got != tt.want {
			t.Errorf("%q: %q, want %q", tt.name, got, tt.want)
		}
	}
}

// TestKey: the spelling of a header does not count, but another delivery or another draft does.
func TestKey(t *testing.T) {
	const header = "Received: by a\r\n\tid 1\r\nMessage-ID: <1@x>\r\n\r\n"
	if makeKey([]byte(header), 1) != makeKey([]byte("message-id:<1@x>\nReceived: by a id 1\n"), 2) {
		t.Error("one message has two keys")
	}
	if makeKey([]byte(header), 1) == makeKey([]byte(strings.Replace(header, "id 1", "id 2", 1)), 1) || makeKey([]byte("Subject: x\n"), 1) == makeKey([]byte("Subject: x\n"), 2) {
		t.Error("two messages have one key")
	}
}

func TestParseServer(t *testing.T) {
	for text, want := range map[string]string{"h": "h 993 0", "h:143": "h 143 1", "imaps://h:143": "h 143 0", "imap://[::1]": "::1 143 2", "http://h": "", "u@h": "", "a/b": ""} {
		got := ""
		if s, err := ParseServer(text, false, ""); err == nil {
			got = fmt.Sprintf("%s %s %d", s.host, s.port, s.security)
		}
		if got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}
