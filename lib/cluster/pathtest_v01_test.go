package cluster

import (
	"net/netip"
	"reflect"
	"testing"
	"time"
)

func TestPathTestAsText(t *testing.T) {
	one := &PathTest{Until: time.UnixMilli(1764343000123), Nonce: "abc", Paths: []TestedPath{
		{netip.MustParseAddr("192.0.2.80"), netip.MustParseAddr("192.0.2.1")},
		{netip.MustParseAddr("2001:db8::80"), netip.MustParseAddr("2001:db8::1")},
	}}
	const text = "1764343000123 abc 192.0.2.80=192.0.2.1 2001:db8::80=2001:db8::1"
	if one.String() != text {
		t.Error(one.String())
	}
	if again, err := ParsePathTest(text); err != nil || !reflect.DeepEqual(again, one) {
		t.Errorf("%+v, %v", again, err)
	}
	for _, bad := range []string{"", "1", "soon abc", "1 abc 192.0.2.80", "1 abc 192.0.2.80=", "1 abc =192.0.2.1"} {
		if got, err := ParsePathTest(bad); err == nil {
			t.Errorf("%q: %+v", bad, got)
		}
	}
}

func FuzzParsePathTest(f *testing.F) {
	f.Add("1764343000123 abc 192.0.2.80=192.0.2.1 2001:db8::80=2001:db8::1")
	f.Fuzz(func(t *testing.T, text string) {
		one, err := ParsePathTest(text)
		if err != nil {
			return
		}
		again, err := ParsePathTest(one.String())
		if err != nil || !reflect.DeepEqual(again, one) {
			t.Errorf("%q: %+v, then %+v, %v", text, one, again, err)
		}
	})
}
