package storage

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"iwx/lib/sys/atomicfile"
)

// TestLastReference: removing the mount point can leave the caller to close the session with a dead server. Remove
// has another process do that, and does not wait for it.
func TestLastReference(t *testing.T) {
	rmdir, err := exec.LookPath("rmdir")
	if err != nil {
		t.Fatal(err)
	}
	bin := t.TempDir()
	hanging := "#!/bin/sh\n: >\"$0.ran\"\n" + rmdir + " \"$@\"\nexec sleep 3600\n"
	if err := os.WriteFile(filepath.Join(bin, "rmdir"), []byte(hanging), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	m, p := mounter(t)
	at := filepath.Join(t.TempDir(), "iwx")
	i := item(t, "192.0.2.10", at)
	if err := m.Apply(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	p.dead = true
	if err := m.Remove(t.Context(), i); err != nil {
		t.Fatal(err)
	}
	if !atomicfile.IsMissing(at) || atomicfile.IsMissing(filepath.Join(bin, "rmdir.ran")) {
		t.Error("the mount point was not removed by another process")
	}
}
