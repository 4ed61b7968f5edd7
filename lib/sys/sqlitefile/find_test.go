package sqlitefile

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestFind(t *testing.T) {
	page := func(version string) string {
		return ("SQLite format 3\x00\x02\x00" + version + strings.Repeat("\x00", 512))[:512]
	}
	top := t.TempDir()
	for name, content := range map[string]string{
		"a/b/no extension":  page("\x01"),
		"a/photo.jpg":       page("\x02"),
		"truncated.sqlite":  page("\x01")[:17],
		"Thumbs.db":         strings.Repeat("x", 512),
		"empty.db":          "",
		"notes":             "SQLite format 3\x00 is how they begin",
		"skipped/inside.db": page("\x01"),
		"a/skipped":         page("\x01"),
	} {
		file := filepath.Join(top, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	err := errors.Join(os.Symlink("a/photo.jpg", top+"/link.db"), os.Symlink("a", top+"/directory"), unix.Mkfifo(top+"/pipe.db", 0o600))
	if err != nil {
		t.Fatal(err)
	}

	found, err := Find(t.Context(), top, func(path string) bool { return filepath.Base(path) == "skipped" })
	got := map[string]Kind{}
	for _, database := range found.Databases {
		got[strings.TrimPrefix(database.Path, top)] = database.Kind
	}
	want := map[string]Kind{"/a/b/no extension": Rollback, "/a/photo.jpg": WAL, "/truncated.sqlite": Rollback}
	if err != nil || !maps.Equal(got, want) || !slices.Equal(found.Links, []string{top + "/link.db"}) {
		t.Errorf("found %v and the links %q, %v; want %v", got, found.Links, err, want)
	}
}

func TestDatabaseOf(t *testing.T) {
	for journal, want := range map[string]string{"a/b.db-wal": "a/b.db", "b-shm": "b", "b-journal": "b", "b.db": "", "a/-wal": ""} {
		if got := DatabaseOf(journal); got != want {
			t.Errorf("DatabaseOf(%q) = %q, want %q", journal, got, want)
		}
	}
}
