package storage

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// testClient returns a client with files of its own. present is the identifier of a module that is loaded.
func testClient(t *testing.T, machine, present string) Client {
	t.Helper()
	dir := t.TempDir()
	c := Client{MachineID: filepath.Join(dir, "machine-id"), Options: filepath.Join(dir, "iwx-nfs.conf"), Present: filepath.Join(dir, "identifier")}
	for name, text := range map[string]string{c.MachineID: machine, c.Present: present} {
		if text == "" {
			continue
		}
		if err := os.WriteFile(name, []byte(text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

// TestClientIdentifier: each server has its own identifier before its first mount. Where something is
// mounted, it gets that at the next boot.
func TestClientIdentifier(t *testing.T) {
	seen := map[string]bool{}
	for _, tt := range []struct {
		name, present string
		mounted       bool
		set           bool // at once
	}{
		{"no module yet", "", false, false},
		{"loaded", "(null)", false, true},
		{"mounted", "(null)", true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m, p := mounter(t)
			m.Client = testClient(t, "machine of "+tt.name, tt.present)
			at := filepath.Join(t.TempDir(), "iwx")
			i := item(t, "192.0.2.10", at)
			if tt.mounted {
				if err := os.WriteFile(m.Mountinfo, []byte("9 1 0:1 / "+at+" rw - nfs4 192.0.2.10:/srv/iwx rw\n"), 0o600); err != nil {
					t.Fatal(err)
				}
				check(t, m, i, "give the NFS client a unique identifier, effective at the next boot")
			}
			atMount := ""
			p.onMount = func() { atMount = read(t, filepath.Dir(m.Client.Options), "iwx-nfs.conf") }
			if err := m.Apply(t.Context(), i); err != nil {
				t.Fatal(err)
			}
			check(t, m, i, "")
			_, id, found := strings.Cut(read(t, filepath.Dir(m.Client.Options), "iwx-nfs.conf"), "\noptions nfs nfs4_unique_id=")
			if !found || len(id) != 32 || seen[id] {
				t.Errorf("the identifier is %q", id)
			}
			seen[id] = true
			if !tt.mounted && !strings.Contains(atMount, id) {
				t.Errorf("at the mount there was %q", atMount)
			}
			if now := read(t, filepath.Dir(m.Client.Present), "identifier"); (now == id) != tt.set {
				t.Errorf("the module has %q", now)
			}
		})
	}
}
