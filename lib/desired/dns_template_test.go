package desired

import (
	"os"
	"path/filepath"
	"testing"

	"iwx/lib/local"
)

// TestZoneTemplateOfWindows: default.zone can come from an editor of Windows.
func TestZoneTemplateOfWindows(t *testing.T) {
	s := &local.Server{}
	s.Templates = t.TempDir()
	if err := os.WriteFile(filepath.Join(s.Templates, "default.zone"), []byte("\xef\xbb\xbf@ A 192.0.2.1\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if text, err := ZoneTemplate(s); err != nil || text != "@ A 192.0.2.1\n" {
		t.Errorf("%q, %v", text, err)
	}
}
