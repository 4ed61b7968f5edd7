package mail

import (
	"strings"
	"testing"
)

func TestFilterRanges(t *testing.T) {
	for text, want := range map[string]string{
		"192.0.2.7": "192.0.2.7/32", "192.0.2.7/24 192.0.2.0/24": "192.0.2.0/24", "2001:DB8::1/32": "2001:db8::/32",
		"0.0.0.0/0": "", "2000::/3": "", "filter.example": "", "192.0.2.0/33": "", "::ffff:192.0.2.1": "",
	} {
		route := Route{Filtered: true, FilterFrom: strings.Fields(text)}
		err := route.Check()
		if want == "" && err == nil || want != "" && (err != nil || strings.Join(route.FilterFrom, " ") != want) {
			t.Errorf("%s: got %+v, %v", text, route, err)
		}
	}
	if (&Route{SendOnly: true, Filtered: true}).Check() == nil {
		t.Error("a send-only domain has a filter")
	}
}
