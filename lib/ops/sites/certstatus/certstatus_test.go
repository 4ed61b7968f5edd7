package certstatus

import (
	"testing"
	"time"

	"iwx/lib/site"
	"iwx/lib/state"
)

func TestSiteCertificate(t *testing.T) {
	now := time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC)
	const day = 24 * time.Hour
	failed := state.ACMECertificate{Error: "too many orders", Next: now.Add(time.Hour)}
	for _, tt := range []struct {
		what    string
		auto    bool
		try     state.ACMECertificate
		expires time.Duration // from now; 0: there is none
		want    string        // state and detail
	}{
		{"of a file, in time", false, state.ACMECertificate{}, 15 * day, ""},
		{"of a file", false, state.ACMECertificate{}, 13 * day, "expiring: the certificate expires on 2027-01-02"},
		{"of a file, too late", false, state.ACMECertificate{}, -day, "expired: the certificate expired on 2026-12-19"},
		{"issued for six days", true, state.ACMECertificate{Next: now.Add(time.Hour)}, 6 * day, ""},
		{"a renewal failed", true, state.ACMECertificate{Failures: 2, Error: "no", Next: now.Add(time.Hour)}, 29 * day, ""},
		{"renewals fail", true, state.ACMECertificate{Failures: 3, Error: "no", Next: now.Add(time.Hour)}, 29 * day, "not renewed: the certificate expires on 2027-01-18: no; next attempt 2026-12-20 13:00 UTC"},
		{"the authority's limits", true, state.ACMECertificate{Failures: 1, Error: "no", Next: now.Add(2 * day)}, 29 * day, "not renewed: the certificate expires on 2027-01-18: no; next attempt 2026-12-22 12:00 UTC"},
		{"no renewal is tried", true, state.ACMECertificate{Next: now.Add(-2 * day)}, 6 * day, "expiring: the certificate expires on 2026-12-26, and iwx-queued has not renewed it"},
		{"renewal fails, and there is time", true, failed, 20 * day, ""},
		{"renewal fails", true, failed, 13 * day, "expiring: the certificate expires on 2027-01-02: too many orders; next attempt 2026-12-20 13:00 UTC"},
		{"not issued yet", true, state.ACMECertificate{}, 0, "missing: no certificate yet"},
		{"refused", true, failed, 0, "missing: no certificate yet: too many orders; next attempt 2026-12-20 13:00 UTC"},
	} {
		s := &site.Site{Domain: "a.example"}
		if tt.auto {
			s.Challenges = "/srv/iwx/.acme-challenges"
		}
		if tt.expires != 0 {
			s.Certificate = "digest"
		}
		got := ""
		if one := siteCertificate(s, tt.try, installed{expires: now.Add(tt.expires)}, now); one != nil {
			got = one.State + ": " + one.Detail
		}
		if got != tt.want {
			t.Errorf("%s:\ngot  %q\nwant %q", tt.what, got, tt.want)
		}
	}
}
