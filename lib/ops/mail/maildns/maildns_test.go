package maildns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
)

// fakeDNS has the MX records of every domain, each as "PREFERENCE HOST".
type fakeDNS []string

func (f fakeDNS) LookupMX(context.Context, string) (list []*net.MX, err error) {
	for _, record := range f {
		mx := &net.MX{}
		if _, err := fmt.Sscan(record, &mx.Pref, &mx.Host); err != nil {
			return nil, err
		}
		list = append(list, mx)
	}
	return list, nil
}

func (fakeDNS) LookupIPAddr(_ context.Context, name string) (list []net.IPAddr, err error) {
	if name == "down.example" {
		return nil, errors.New("no answer")
	}
	addresses := map[string]string{
		"own.example": "192.0.2.1", "six.example": "198.51.100.1 2001:db8::1", "other.example": "198.51.100.1",
		"former.example": "192.0.2.9", "mail.a.example": "203.0.113.1", "mail.hoster.example": "203.0.113.1",
	}
	for text := range strings.FieldsSeq(addresses[name]) {
		list = append(list, net.IPAddr{IP: net.ParseIP(text)})
	}
	return list, nil
}

func TestFind(t *testing.T) {
	for _, tt := range []struct {
		records   fakeDNS
		behindNAT bool
		want      string
	}{
		{fakeDNS{"10 OWN.example."}, false, "{[own.example] true}"},
		{fakeDNS{"10 six.example."}, false, "{[six.example] true}"},
		{fakeDNS{"10 other.example.", "20 own.example."}, false, "{[other.example] false}"},
		{fakeDNS{"10 own.example.", "10 down.example."}, false, "{[down.example own.example] true}"},
		{fakeDNS{"10 other.example.", "10 nothing.example."}, false, "{[nothing.example other.example] false}"},
		{fakeDNS{"10 own.example.", "10 other.example."}, false, "{[other.example own.example] true} shared with [other.example]"},
		{fakeDNS{"10 own.example.", "20 other.example."}, false, "{[own.example] true}"},
		{fakeDNS{"10 own.example.", "10 nothing.example."}, false, "{[nothing.example own.example] true}"},
		{fakeDNS{"10 own.example.", "10 mail.a.example."}, true, "{[mail.a.example own.example] true}"},
		{fakeDNS{"0 ."}, false, "{[] false}"},
		{nil, false, "missing"},
		{fakeDNS{"10 nothing.example.", "20 other.example."}, false, "missing"},
		{fakeDNS{"10 other.example.", "10 down.example."}, false, "unknown"},
		{fakeDNS{"10 former.example."}, false, "unknown"},
		{fakeDNS{"10 mail.a.example."}, false, "{[mail.a.example] false}"},
		{fakeDNS{"10 mail.a.example."}, true, "unknown"},
		{fakeDNS{"10 mail.hoster.example."}, true, "unknown"},
		{fakeDNS{"10 other.example."}, true, "{[other.example] false}"},
	} {
		f := &Finder{
			Limit: usualPause, resolver: tt.records, behindNAT: tt.behindNAT, domains: []string{"hoster.example"},
			own:    []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")},
			absent: []netip.Addr{netip.MustParseAddr("192.0.2.9")},
		}
		answer, got := f.Find(t.Context(), "a.example"), "unknown"
		if answer.MX != nil {
			got = fmt.Sprintf("{%v %t}", answer.MX.Hosts, answer.MX.Here)
			if answer.MX.Others != nil {
				got += fmt.Sprint(" shared with ", answer.MX.Others.Hosts)
			}
		} else if answer.Missing != "" {
			got = "missing"
		}
		if got != tt.want {
			t.Errorf("%q, behind NAT: %t: got %s (%v), want %s", tt.records, tt.behindNAT, got, answer.Err, tt.want)
		}
	}
}
