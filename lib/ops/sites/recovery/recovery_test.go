package recovery

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestMerge: of the messages in a snapshot, only those come back that are missing, also if the owner has read or
// flagged the others since.
func TestMerge(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"old/a/cur/1:2,S": "", "old/a/new/2": "", "old/a/new/3": "", "old/a/subscriptions": "old", "old/b/cur/5:2,": "",
		"now/a/cur/1:2,FS": "", "now/a/cur/2:2,S": "", "now/a/new/4": "", "now/a/subscriptions": "now",
	} {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	moved, err := merge(filepath.Join(dir, "old"), filepath.Join(dir, "now"))
	if moved != 2 || err != nil { // a message and a mailbox
		t.Errorf("%d, %v", moved, err)
	}
	var got []string
	err = fs.WalkDir(os.DirFS(filepath.Join(dir, "now")), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			got = append(got, name)
		}
		return err
	})
	slices.Sort(got)
	if want := "a/cur/1:2,FS a/cur/2:2,S a/new/3 a/new/4 a/subscriptions b/cur/5:2,"; strings.Join(got, " ") != want || err != nil {
		t.Errorf("%s, %v; want %s", got, err, want)
	}
}
