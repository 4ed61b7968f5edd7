//go:build lab

package systemd

import "testing"

// TestBooted: on a server with systemd, a unit that every system has is active.
func TestBooted(t *testing.T) {
	for unit, want := range map[string]bool{"-.mount": true, "iwx-no-such.service": false} {
		if active, err := IsActive(t.Context(), unit); active != want || err != nil {
			t.Errorf("%s is active: %t, %v", unit, active, err)
		}
	}
	if err := DisableNow(t.Context(), "iwx-no-such.service"); err != nil {
		t.Error(err)
	}
}
