package account

import (
	"errors"
	"os"
	"path/filepath"
	"runtime/debug"
	"testing"

	"iwx/lib/site"
)

// TestReplaceRootCloses: no directory is left open if the link cannot be renamed.
func TestReplaceRootCloses(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a finalizer would close it
	s := &site.Site{Account: site.Account{UID: uint32(os.Getuid())}}
	s.SetDir(t.TempDir())
	err := errors.Join(os.MkdirAll(filepath.Join(s.Dir, "app/public"), 0o755), os.Symlink("app/public", s.Root))
	for n := range maxNames {
		err = errors.Join(err, os.Symlink("taken", numbered(s.Root, n+1)))
	}
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.Open(s.Dir)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	if err := (Homes{}).replaceRoot(dir, s); !errors.Is(err, errNames) {
		t.Fatal(err)
	}
	links, _ := filepath.Glob("/proc/self/fd/*")
	for _, link := range links {
		if to, _ := os.Readlink(link); to == filepath.Join(s.Dir, "app") {
			t.Errorf("%s is still open", to)
		}
	}
}
