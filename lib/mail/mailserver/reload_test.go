package mailserver

import (
	"testing"
)

// TestReloadMissing: without mail servers, there is nothing to reload.
func TestReloadMissing(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	if err := reloadDovecot(t.Context(), t.TempDir()); err != nil {
		t.Error(err)
	}
}
