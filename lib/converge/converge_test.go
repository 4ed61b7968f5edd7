package converge_test

import (
	"encoding/json"
	"strings"
	"testing"

	"iwx/lib/converge"
)

func TestVersion(t *testing.T) {
	a := document("mount /srv/iwx=1")
	spaced := converge.Document{Items: []converge.Item{{Kind: "mount", Name: "/srv/iwx", Spec: json.RawMessage(" \"1\"\n")}}}
	if v := a.Version(); len(v) != 12 || v != spaced.Version() {
		t.Errorf("versions %q and %q", v, spaced.Version())
	}
	for _, other := range []converge.Document{{}, document("mount /srv/iwx=2"), document("mount /srv=1"), document("export /srv/iwx=1"), document("mount /a=1", "mount /srv/iwx=1")} {
		if other.Version() == a.Version() {
			t.Errorf("%v has the version of %v", other, a)
		}
	}
	if none, empty := (converge.Document{}).Version(), (converge.Document{Items: []converge.Item{}}).Version(); none != empty {
		t.Errorf("no items are version %s, none at all %s", empty, none)
	}
}

// TestVersionTravels: a document has the same version on the node, whatever characters it has.
func TestVersionTravels(t *testing.T) {
	doc := document("mount /srv/<&>\u2028é=<&>\u2028é")
	data, err := json.Marshal(doc.Revision())
	if err != nil {
		t.Fatal(err)
	}
	var got converge.Revision
	if err := json.Unmarshal(data, &got); err != nil {
		t.Fatal(err)
	}
	if got.Version != doc.Version() || got.Document.Version() != doc.Version() {
		t.Errorf("sent %s, received %s of %s", doc.Version(), got.Version, got.Document.Version())
	}
}

func TestCheck(t *testing.T) {
	many := converge.Document{Items: make([]converge.Item, converge.MaxItems+1)}
	for i := range many.Items {
		many.Items[i] = converge.Item{Kind: "mount", Name: strings.Repeat("x", i+1)}
	}
	tests := []struct {
		doc  converge.Document
		want string
	}{
		{converge.Document{}, ""},
		{document("mount /a=1", "export /a=1"), ""},
		{document("mount /a=1", "mount /a=2"), "profile: mount /a is listed twice"},
		{document("mount =1"), `profile: item "mount " has no kind or no name`},
		{converge.Document{Items: []converge.Item{{Kind: "mount", Name: "/a", Spec: json.RawMessage("{")}}}, "profile: the specification of mount /a is not valid JSON"},
		{document("mount /a=" + strings.Repeat("x", converge.MaxSize)), "profile: it is 2097202 bytes long; the limit is 2097152"},
		{many, "profile: it has 257 items; the limit is 256"},
		{document("mount /" + strings.Repeat("x", 5000)), "profile: the name of mount /" + strings.Repeat("x", 33) + "… is longer than 4096 bytes"},
	}
	for _, tt := range tests {
		got := ""
		if err := tt.doc.Check(); err != nil {
			got = err.Error()
		}
		if got != tt.want {
			t.Errorf("%q, want %q", got, tt.want)
		}
	}
}

func TestDecode(t *testing.T) {
	var spec struct{ Source string }
	item, err := converge.Make("mount", "/a", map[string]string{"source": "b"})
	if err == nil {
		err = item.Decode(&spec)
	}
	if err != nil || spec.Source != "b" {
		t.Errorf("%v, %v", spec, err)
	}
	item.Spec = json.RawMessage(`{"source": "b", "mode": 1}`)
	if err := item.Decode(&spec); err == nil || !strings.Contains(err.Error(), `mount /a: cannot parse its specification`) {
		t.Error(err)
	}
	if _, err := converge.Make("mount", "/a", func() {}); err == nil {
		t.Error("a function was taken for a spec")
	}
}

// TestDigest: an item has the same digest on the node, whatever characters it has, and each change
// of the item changes the digest.
func TestDigest(t *testing.T) {
	item := document("mount /srv/<&>\u2028é=<&>\u2028é").Items[0]
	data, err := json.Marshal(item)
	if err != nil {
		t.Fatal(err)
	}
	var got converge.Item
	// A newer version may add fields.
	data = append(data[:len(data)-1], `,"order":3}`...)
	if err := json.Unmarshal(data, &got); err != nil {
		t.Fatal(err)
	}
	spaced := got
	spaced.Spec = append(json.RawMessage(" \n"), got.Spec...)
	if d := item.Digest(); len(d) != 12 || got.Digest() != d || spaced.Digest() != d {
		t.Errorf("sent %s, received %s, with a space %s", item.Digest(), got.Digest(), spaced.Digest())
	}
	seen := map[string]string{}
	for _, text := range []string{"mount /a=1", "mount /a=2", "mount /b=1", "export /a=1", "mount /a/=1", "mounta /=1"} {
		digest := document(text).Items[0].Digest()
		if other, is := seen[digest]; is {
			t.Errorf("%s has the digest of %s", text, other)
		}
		seen[digest] = text
	}
	bare := converge.Item{Kind: "mount", Name: "/a"}
	if bare.Digest() == "" || bare.Digest() == document("mount /a=").Items[0].Digest() {
		t.Errorf("no spec: %q", bare.Digest())
	}
}
