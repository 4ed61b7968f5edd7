package dns_test

import (
	"strings"
	"testing"

	"iwx/lib/dns"
	"iwx/lib/sys/lists"
)

func TestCAA(t *testing.T) {
	for _, tt := range []struct{ records, name, hint string }{
		{`@ CAA 0 issue "other.example"`, "example.org", "@ CAA 0 issue letsencrypt.org"},
		{`@ CAA 0 issue "other.example"`, "www.example.org", "@ CAA 0 issue letsencrypt.org"},
		{`@ CAA 0 issue ";"`, "*.example.org", "@ CAA 0 issue letsencrypt.org"},
		{`@ CAA 0 issue "other.example"`, "example.net", ""},
		{`@ CAA 0 iodef "mailto:a@example.org"`, "example.org", ""},
		{`@ CAA 0 issue "other.example"|@ CAA 0 issue "LetsEncrypt.org ; validationmethods=http-01"`, "example.org", ""},
		{`@ CAA 0 issue "letsencrypt.org"|@ CAA 0 issuewild ";"`, "example.org", ""},
		{`@ CAA 0 issue "letsencrypt.org"|@ CAA 0 issuewild ";"`, "*.example.org", "@ CAA 0 issuewild letsencrypt.org"},
		{`@ CAA 0 issue "other.example"|www CAA 0 issue "letsencrypt.org"`, "www.example.org", ""},
		{`www CAA 0 issue "other.example"`, "example.org", ""},
		{`www CAA 0 issue "other.example"`, "www.example.org", "www CAA 0 issue letsencrypt.org"},
	} {
		w := newWorld(t, false)
		w.cluster.Authority = dns.Authority{Host: "acme-v02.api.letsencrypt.org", Names: []string{tt.name}}
		for record := range strings.SplitSeq(tt.records, "|") {
			w.run("add " + record)
		}
		got := lists.Join(w.review(), "\n", func(f dns.Finding) string { return f.Hint })
		if strings.TrimPrefix(got, "iwx-dns add example.org ") != tt.hint {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}
