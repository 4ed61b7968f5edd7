package teardown

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/sys/host"
)

// TestSweepRecordsOfWebServers: only those stay that are needed to correct virtual hosts.
func TestSweepRecordsOfWebServers(t *testing.T) {
	for _, tt := range []struct{ more, want string }{
		{"etc/apache2/sites-enabled/by-hand.conf", ""},
		{"etc/apache2/sites-enabled/iwx-a.example.conf", "vhosts.shared.apache2"},
		{"var/lib/iwx/vhosts.undo.apache2", "vhosts.undo.apache2"},
	} {
		paths := host.At(t.TempDir())
		for _, name := range []string{
			tt.more, "etc/apache2/apache2.conf", "var/lib/iwx/vhosts.tested.apache2", "var/lib/iwx/vhosts.loaded.apache2",
			"var/lib/iwx/vhosts.shared.apache2", "var/lib/iwx/vhosts.shared.nginx",
		} {
			path := filepath.Join(paths.Root, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, nil, 0o644)); err != nil {
				t.Fatal(err)
			}
		}
		kept, err := Sweep(paths)
		left, _ := filepath.Glob(paths.Lib + "/*")
		if got := strings.ReplaceAll(strings.Join(left, " "), paths.Lib+"/", ""); err != nil || got != tt.want || (kept == "") != (got == "") {
			t.Errorf("with %s, %q stay: %q, %v; want %q", tt.more, got, kept, err, tt.want)
		}
	}
}
