package phpfpm

import (
	"os"
	"path/filepath"
	"testing"

	"iwx/lib/site"
)

func TestRotate(t *testing.T) {
	root := t.TempDir()
	s := &site.Site{Domain: "a.example", Account: site.Account{Dir: "/srv/a"}}
	log := filepath.Join(root, s.PHPDir("log"), "php.log")
	if err := Rotate(root, s); err == nil {
		t.Error("a site without a directory is no error")
	}
	if err := os.MkdirAll(filepath.Dir(log), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := Rotate(root, s); err != nil {
		t.Error("no log yet:", err)
	}
	for _, size := range []int64{MaxLog - 1, MaxLog, MaxLog + 1} {
		if err := os.WriteFile(log, nil, 0o644); err != nil {
			t.Fatal(err)
		}
		if err := os.Truncate(log, size); err != nil {
			t.Fatal(err)
		}
		if err := Rotate(root, s); err != nil {
			t.Error(err)
		}
		_, err := os.Stat(log)
		if stays := size < MaxLog; stays != (err == nil) {
			t.Errorf("with %d bytes: %v", size, err)
		}
	}
	if info, err := os.Stat(log + ".1"); err != nil || info.Size() != MaxLog+1 {
		t.Errorf("the former log: %v, %v", info, err)
	}
}
