package mailserver

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/mail"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/testenv"
)

// The administrator's dovecot.conf may hold passwords, so a rejected replacement must not change its mode.
func TestRejectedConfigurationLeavesOriginal(t *testing.T) {
	testenv.Need(t, "doveconf")
	s := &server{Places: PlacesAt(t.TempDir()), spec: manager()}
	const original = "doveadm_password = secret\n"
	err := errors.Join(atomicfile.WriteWithDir(s.config(), []byte(original), 0o600),
		os.WriteFile(filepath.Join(s.Dovecot, "local.conf"), []byte("}\n"), 0o644))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.configure(t.Context(), &mail.Directory{}); err == nil || !strings.Contains(err.Error(), "doveconf") {
		t.Fatalf("got %v, want an error from doveconf", err)
	}
	interrupted, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := s.configure(interrupted, &mail.Directory{}); !errors.Is(err, context.Canceled) {
		t.Errorf("after an interrupt: %v", err)
	}
	info, err := os.Stat(s.config())
	if err != nil {
		t.Fatal(err)
	}
	if text, _ := atomicfile.ReadText(s.config()); text != original || info.Mode() != 0o600 {
		t.Errorf("dovecot.conf has mode %v and contains %q", info.Mode(), text)
	}
	if files, _ := os.ReadDir(s.Dovecot); len(files) != 2 {
		t.Errorf("a file is left behind: %v", files)
	}
}
