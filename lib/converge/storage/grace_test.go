package storage

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestEndLockGrace(t *testing.T) {
	root := t.TempDir()
	control, client := filepath.Join(root, "proc/fs/lockd/nlm_end_grace"), filepath.Join(root, "var/lib/nfs/sm/192.0.2.7")
	if err := EndLockGrace(root); err != nil {
		t.Errorf("without lockd: %v", err)
	}
	for _, path := range []string{control, client} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte("N\n"), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []string{"N\n", "Y\n"} { // with a client of version 3, and then without
		err := EndLockGrace(root)
		if got, _ := os.ReadFile(control); err != nil || string(got) != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
		os.Remove(client)
	}
}
