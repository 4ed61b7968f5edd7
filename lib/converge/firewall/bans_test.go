package firewall_test

import (
	"net/netip"
	"slices"
	"testing"

	"iwx/lib/converge/firewall"
)

func FuzzNetworks(f *testing.F) {
	var want firewall.Networks
	for _, text := range []string{"10.0.0.0/8", "198.51.100.128/25", "203.0.113.7/32", "2001:db8::/32", "2001:db8::1/128"} {
		want = append(want, netip.MustParsePrefix(text))
	}
	text, _ := want.MarshalText()
	var got firewall.Networks
	if err := got.UnmarshalText(text); err != nil || !slices.Equal(got, want) {
		f.Fatalf("got %v, %v; want %v", got, err, want)
	}
	for _, seed := range []string{string(text), "IA==", "KAECAwQF", "/w=="} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var list firewall.Networks
		if list.UnmarshalText(text) == nil && slices.ContainsFunc(list, func(p netip.Prefix) bool { return !p.IsValid() }) {
			t.Errorf("%q has an invalid network: %v", text, list)
		}
	})
}
