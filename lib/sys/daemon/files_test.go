package daemon

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestFileWatch(t *testing.T) {
	available, enabled, included := t.TempDir(), t.TempDir(), t.TempDir()
	target, link := filepath.Join(available, "site.conf"), filepath.Join(enabled, "site.conf")
	if err := errors.Join(os.WriteFile(target, nil, 0o644), os.Symlink(target, link)); err != nil {
		t.Fatal(err)
	}
	var watch FileWatch
	defer watch.Close()
	if !watch.Changed() {
		t.Error("without a watch, nothing counts as changed")
	}
	watch.Watch([]string{link, included, filepath.Join(available, "missing", "file")})
	for _, step := range []struct {
		name   string
		change func() error
		want   bool
	}{
		{"reading", func() error { _, err := os.ReadFile(link); return err }, false},
		{"an edit of the link's target", func() error { return os.WriteFile(target, []byte("x"), 0o644) }, true},
		{"nothing", func() error { return nil }, false},
		{"a new file in a directory", func() error { return os.WriteFile(filepath.Join(included, "new"), nil, 0o644) }, true},
		{"removing the link", func() error { return os.Remove(link) }, true},
	} {
		if err := step.change(); err != nil {
			t.Fatal(err)
		}
		if got := watch.Changed(); got != step.want {
			t.Errorf("after %s, Changed is %t", step.name, got)
		}
	}
}
