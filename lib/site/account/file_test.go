package account

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/sys/testenv"
)

// TestPutFile: only the user reads the file, and neither a link nor a file of his own is overwritten.
func TestPutFile(t *testing.T) {
	testenv.NeedRoot(t)
	h, s := Homes{Root: t.TempDir()}, spec("ann", 20000)
	if stays, err := h.PutFile(&s.Site, "login", "", "made by"); stays || err != nil {
		t.Errorf("removed from a home that is gone: %v, %v", stays, err)
	}
	if err := h.Make(t.Context(), &s.Site); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(h.Root, s.Home, "login")
	for _, text := range []string{"made by a", "made by b"} {
		if stays, err := h.PutFile(&s.Site, "login", text, "made by"); stays || err != nil {
			t.Fatal(stays, err)
		}
		found, err := statExisting(t.Context(), []string{file})
		if got, _ := os.ReadFile(file); string(got) != text || err != nil || found[file] != (modeAndOwner{0o100600, "20000"}) {
			t.Errorf("%q, %+v, %v", got, found, err)
		}
	}
	if stays, err := h.PutFile(&s.Site, "login", "", "made by"); stays || err != nil {
		t.Error(stays, err)
	}
	if _, err := os.Lstat(file); err == nil {
		t.Error("it is still there")
	}

	other := filepath.Join(h.Root, "other")
	if err := os.WriteFile(other, []byte("made by root"), 0o600); err != nil {
		t.Fatal(err)
	}
	for what, put := range map[string]func() error{
		"a link": func() error { return os.Symlink(other, file) },
		"a file": func() error { return os.WriteFile(file, []byte("mine"), 0o600) },
	} {
		if err := put(); err != nil {
			t.Fatal(err)
		}
		for _, text := range []string{"made by c", ""} {
			if stays, err := h.PutFile(&s.Site, "login", text, "made by"); !stays || err != nil {
				t.Errorf("%s: %v, %v", what, stays, err)
			}
		}
		if got, err := os.ReadFile(other); err != nil || !strings.HasSuffix(string(got), "root") {
			t.Errorf("%s: %q, %v", what, got, err)
		}
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
	}
}
