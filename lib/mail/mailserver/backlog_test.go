package mailserver

import (
	"errors"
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
		var list []Delivery
		for word := range strings.FieldsSeq(history) {
			d := outcomes[word[0]]
			d.To = word[1:]
			list = append(list, d)
		}
		if got := refusals(list); (got.Size > 0) != want {
			t.Errorf("%s: got %+v, want failing %t", history, got, want)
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
