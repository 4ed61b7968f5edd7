package filewatch

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/testenv"
	"iwx/lib/sys/wait"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestChanges(t *testing.T) {
	write := func(path string) error { return os.WriteFile(path, []byte("text"), 0o600) }
	replace := func(path string) error { return atomicfile.Write(path, nil, 0o600) }
	for name, c := range map[string]struct {
		watched, changed string
		change           func(path string) error
	}{
		"written":              {"file", "file", write},
		"replaced":             {"file", "file", replace},
		"removed":              {"file", "file", os.Remove},
		"created":              {"new", "new", write},
		"directory created":    {"a/b/new", "a", func(path string) error { return os.Mkdir(path, 0o700) }},
		"entry of a directory": {".", "new", write},
		"target of a link":     {"link", "file", replace},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			must(t, errors.Join(write(dir+"/file"), os.Symlink("file", dir+"/link")))
			w := New()
			defer w.Close()
			w.Add(filepath.Join(dir, c.watched))
			if w.Changed() {
				t.Fatal("it reports a change before there is one")
			}
			must(t, c.change(filepath.Join(dir, c.changed)))
			testenv.Until(t, "the change is reported", w.Changed)
		})
	}
}

func TestOtherEntriesAreIgnored(t *testing.T) {
	w := New()
	defer w.Close()
	w.Add(t.TempDir() + "/file")
	const first = 1 // watch descriptor
	w.handle(unix.InotifyEvent{Wd: first, Mask: unix.IN_CREATE}, "other")
	if w.Changed() {
		t.Error("it reports another file")
	}
	w.handle(unix.InotifyEvent{Wd: -1, Mask: unix.IN_Q_OVERFLOW}, "")
	if !w.Changed() {
		t.Error("it does not report that events were lost")
	}
}

func TestWaitEndsWithoutAnEvent(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Wait())
	defer cancel()
	w := New()
	defer w.Close()
	must(t, w.Wait(ctx, time.Hour, time.Millisecond))

	refused := &Watcher{fd: -1, changed: wait.NewSignal()}
	refused.Add(t.TempDir())
	must(t, refused.Wait(ctx, time.Millisecond, time.Hour))
	if !refused.Changed() {
		t.Error("a file that is not watched counts as unchanged")
	}
}
