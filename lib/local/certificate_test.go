package local

import (
	"crypto/x509"
	"testing"
	"time"
)

// TestRenewAt: a node whose clock is 80 days ahead renews its certificate once, and not in a loop.
func TestRenewAt(t *testing.T) {
	now := time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC)
	const day = 24 * time.Hour
	signed := func(ago time.Duration) *x509.Certificate {
		return &x509.Certificate{NotBefore: now.Add(-ago), NotAfter: now.Add(90*day - ago)}
	}
	for _, tt := range []struct {
		name    string
		leaf    *x509.Certificate
		renewed bool
		least   time.Duration // from now
		most    time.Duration
	}{
		{"new", signed(0), true, 45 * day, 72 * day},
		{"due after a start", signed(80 * day), false, -35 * day, -8 * day},
		{"renewed, and due by a clock that is ahead", signed(80 * day), true, day, day},
	} {
		if in := renewAt(tt.leaf, tt.renewed, now).Sub(now); in < tt.least || in > tt.most {
			t.Errorf("%s: in %v", tt.name, in)
		}
	}
}
