package mailserver

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/mail"
)

// originOf returns whose a message with this header is on a former manager, whose mynetworks no longer has the nodes.
func originOf(queue, header string) Origin {
	file := &queueFile{queue: queue, uid: 20007, sender: "kim+x@example.org"}
	for line := range strings.SplitSeq(header, "\n") {
		file.addLine(line)
	}
	reader := trailReader{
		networks: []string{"127.0.0.0/8"}, nodes: []string{"192.0.2.11/32"}, wasManager: true, postfix: "107", dovecot: "8",
	}
	trail, _ := reader.read(file)
	return whose(trail)
}

// TestOwner: only what the cluster has written names the owner of a message.
func TestOwner(t *testing.T) {
	lines := map[string]string{
		"node":     "Received: from node (unknown [192.0.2.11])\n\tby mgr (Postfix)",
		"gone":     "Received: from node (unknown [192.0.2.99])\n\tby mgr (Postfix)",
		"stranger": "Received: from x (unknown [203.0.113.5])\n\tby web1 (Postfix)",
		"ann":      "Received: from x (unknown [203.0.113.5])\n\t(Authenticated sender: Ann@example.org)\n\tby web1 (Postfix)",
		"again":    "Received: from forward.iwx.invalid (unknown [127.0.0.1])\n\tby mgr (Postfix)",
		"second":   "Received: from forward.iwx.invalid (unknown [127.0.0.1])\n\tby mgr (" + secondPassName + ") with ESMTP",
		"alias":    "Received: by mgr (Postfix)\n\tid 4B2; Sat, 02 Jan 2027 12:00:00 +0000\nDelivered-To: info=example.org@localhost",
		"requeued": "Received: by mgr (Postfix, from userid 107)\n\tid 4B3",
		"site":     "Received: by web1 (Postfix, from userid 20000)\n\tid 4B1",
		"dovecot":  "Received: by localhost (SMTP, from userid 8); Sat, 02 Jan 2027 12:00:00 +0000",
		"sieve":    "X-Sieve: Pigeonhole",
		"redirect": "X-Sieve-Redirected-From: bob@example.org",
		"subject":  "Subject: away",
		"held":     "X-Iwx-Hold: shop.example is suspended",
		"spam":     "X-Iwx-Hold: spam is not forwarded",
		"by-site":  "X-Iwx-By: sent:20000",
		"by-joe":   "X-Iwx-By: joe@example.org",
		"by-none":  "X-Iwx-By: sent:",
	}
	for story, want := range map[string]string{
		"deferred ann":                                  "ann@example.org",
		"deferred node ann site":                        "ann@example.org",
		"deferred node site ann":                        "20000",
		"deferred again node ann":                       "ann@example.org",
		"deferred alias again again site":               "20000",
		"deferred alias again node site":                "20000",
		"deferred again requeued alias again node site": "20000",
		"deferred node alias second by-site again site": "20000",
		"deferred node second by-joe dovecot":           "joe@example.org",
		"deferred node alias second stranger by-joe":    "",
		"deferred node stranger second by-joe ann":      "",
		"deferred by-none node second by-joe ann":       "",
		"deferred stranger site":                        "",
		"deferred node stranger ann":                    "",
		"deferred node node ann":                        "",
		"deferred node again ann":                       "",
		"deferred alias again stranger ann":             "",
		"deferred gone site":                            "",
		"maildrop by-joe ann":                           "20007",
		"deferred alias again by-site gone site":        "20000",
		"deferred node by-joe dovecot":                  "joe@example.org",
		"deferred by-none node by-joe ann":              "",
		"deferred site by-joe ann":                      "20000",
		"deferred stranger by-joe again site":           "",
		"deferred node stranger by-site site":           "",
		"deferred dovecot sieve redirect":               "bob@example.org",
		"deferred dovecot sieve subject sieve redirect": "kim@example.org",
		"deferred site sieve redirect":                  "20000",
		"hold gone held site":                           "20000",
		"hold gone site":                                "",
		"hold gone held gone site":                      "",
		"hold gone spam site":                           "",
		"deferred gone held site":                       "",
	} {
		words := strings.Fields(story)
		header := ""
		for _, word := range words[1:] {
			header += lines[word] + "\n"
		}
		if got := originOf(words[0], header).Owner; got != want {
			t.Errorf("%s: got %q, want %q", story, got, want)
		}
	}
}

func TestOwnerAfterRename(t *testing.T) {
	d := &mail.Directory{Addresses: []mail.Address{
		{Name: "left@example.org", To: []string{"new@example.org"}},
		{Name: "new@example.org"},
		{Name: "old@example.org", To: []string{"new@example.org"}, Created: time.Unix(1e9, 0)},
		{Name: "out@example.org", To: []string{"new@elsewhere.example"}},
		{Name: "team@example.org", To: []string{"new@example.org", "old@example.org"}},
	}}
	for owner, want := range map[string]string{"new": "new", "old": "new", "left": "left", "out": "out", "team": "team", "gone": "gone"} {
		if got := (Origin{Owner: owner + "@example.org"}).Name(d); got != want+"@example.org" {
			t.Errorf("%s: got %s, want %s", owner, got, want)
		}
	}
}

func record(kind byte, data string) []byte {
	return append(binary.AppendUvarint([]byte{kind}, uint64(len(data))), data...)
}

// sampleQueueFile has a full name with line breaks, a content filter, and a header line that a milter has inserted.
func sampleQueueFile() []byte {
	pointer := func(offset int) []byte { return record(recordPointer, fmt.Sprintf("%15d", offset)) }
	envelope := slices.Concat(record(recordAttribute, "create_time=1700000000"), record('F', "x\nReceived: forged"),
		record(recordSender, "a@example.org"), record('L', "iwx:[127.0.0.1]:587"), pointer(0), record(recordText, ""))
	rest := slices.Concat(record(recordLine, "Received: by"), record(recordLine, "\tid 1"), record(recordPart, strings.Repeat("x", 200)),
		record(recordLine, "Received: its end"), record(recordLine, ""), record(recordLine, "body"), record(recordEnd, ""))
	back := len(envelope) + len(pointer(0))
	return slices.Concat(envelope, pointer(back+len(rest)), rest, record(recordLine, "X-Iwx-By: sent:"), pointer(back))
}

func TestQueueFile(t *testing.T) {
	path, now := filepath.Join(t.TempDir(), "4B1"), time.Unix(1800000000, 0)
	if err := os.WriteFile(path, sampleQueueFile(), 0o600); err != nil {
		t.Fatal(err)
	}
	file, err := readQueueFile(path)
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"X-Iwx-By: sent:", "Received: by\tid 1", strings.Repeat("x", 200)}
	if !slices.Equal(file.header, want) || file.sender != "a@example.org" {
		t.Errorf("got %+v", file)
	}
	if err := file.setCreated(now); err != nil {
		t.Fatal(err)
	}
	after, _ := os.ReadFile(path)
	if string(after) != strings.Replace(string(sampleQueueFile()), "1700000000", "1800000000", 1) {
		t.Errorf("got %q", after)
	}
}

func FuzzQueueFile(f *testing.F) {
	f.Add(sampleQueueFile())
	f.Add(sampleQueueFile()[:70])
	f.Fuzz(func(t *testing.T, content []byte) {
		path := filepath.Join(t.TempDir(), "4B1")
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		file, err := readQueueFile(path)
		if err != nil || file.createdAt > int64(len(content)) {
			t.Errorf("got %+v, %v", file, err)
		}
	})
}
