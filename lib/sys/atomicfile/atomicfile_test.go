package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"iwx/lib/sys/testenv"
)

func names(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var list []string
	for _, e := range entries {
		list = append(list, e.Name())
	}
	return list
}

func TestWriteReplacesContentAndMode(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "key")
	if err := os.WriteFile(path, []byte("old and longer"), 0o644); err != nil {
		t.Fatal(err)
	}
	old := syscall.Umask(0o077)
	err := Write(path, []byte("new"), 0o640)
	syscall.Umask(old)
	if err != nil {
		t.Fatal(err)
	}
	data, _ := os.ReadFile(path)
	info, _ := os.Stat(path)
	if string(data) != "new" || info.Mode().Perm() != 0o640 {
		t.Errorf("got %q with mode %o", data, info.Mode().Perm())
	}
	if list := names(t, dir); len(list) != 1 {
		t.Errorf("left behind: %v", list)
	}
}

// TestModeIsSetLast: until content and owner are final, nobody but the owner can use the
// file, and no special bit is set.
func TestModeIsSetLast(t *testing.T) {
	for _, mode := range []fs.FileMode{0o400, 0o644, 0o755 | fs.ModeSetuid, 0o775 | fs.ModeSetgid, 0o777 | fs.ModeSticky} {
		path := filepath.Join(t.TempDir(), "tool")
		f, err := Create(path, mode)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		private := func(when string) {
			t.Helper()
			if info, err := f.Stat(); err != nil || info.Mode() != mode&0o700 {
				t.Errorf("%v %s: %v, %v", mode, when, info.Mode(), err)
			}
		}
		private("before its content")
		if _, err := f.WriteString("#!/bin/sh"); err != nil {
			t.Fatal(err)
		}
		private("with its content")
		if err := f.Chown(os.Getuid(), os.Getgid()); err != nil {
			t.Fatal(err)
		}
		private("with its owner")
		if err := f.Commit(); err != nil {
			t.Fatal(err)
		}
		if info, err := os.Stat(path); err != nil || info.Mode() != mode {
			t.Errorf("the file has the mode %v, not %v", info.Mode(), mode)
		}
	}
}

func TestFailedWriteLeavesTheOldFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "conf")
	if err := Write(path, []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := Create(path, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteString("half"); errors.Join(err, f.Close()) != nil {
		t.Fatal("cannot write or close the temporary file")
	}
	if data, _ := os.ReadFile(path); string(data) != "old" {
		t.Errorf("content is %q", data)
	}
	if list := names(t, dir); len(list) != 1 {
		t.Errorf("left behind: %v", list)
	}
}

func TestRenameOntoDirectoryCleansUp(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "taken")
	if err := os.Mkdir(path, 0o700); err != nil {
		t.Fatal(err)
	}
	err := Write(path, []byte("x"), 0o600)
	if err == nil || !strings.HasPrefix(err.Error(), "write "+path+": ") || strings.Contains(err.Error(), ".tmp") {
		t.Errorf("error is %v", err)
	}
	if list := names(t, dir); len(list) != 1 {
		t.Errorf("left behind: %v", list)
	}
}

func TestCommitTwiceAndCloseAfterCommit(t *testing.T) {
	path := filepath.Join(t.TempDir(), "once")
	f, err := Create(path, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Commit(); err != nil {
		t.Fatal(err)
	}
	if err := f.Commit(); !errors.Is(err, fs.ErrClosed) {
		t.Errorf("second commit: %v", err)
	}
	if err := f.Close(); err != nil {
		t.Errorf("close after commit: %v", err)
	}
	if _, err := os.Stat(path); err != nil {
		t.Error(err)
	}
}

func TestCreateNeedsDirectoryAndName(t *testing.T) {
	dir := t.TempDir()
	for _, path := range []string{filepath.Join(dir, "none", "f"), dir + "/", ""} {
		if f, err := Create(path, 0o600); err == nil {
			f.Close()
			t.Errorf("%q was accepted", path)
		}
	}
}

// TestMkdirAll: a new directory gets exactly the mode, whatever the umask, and an existing directory keeps its own.
func TestMkdirAll(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "var", "lib", "iwx")
	old := syscall.Umask(0o077)
	defer syscall.Umask(old)
	for _, mode := range []fs.FileMode{0o750, 0o700, 0o755} {
		if err := MkdirAll(dir, mode); err != nil {
			t.Fatal(err)
		}
		if info, _ := os.Stat(dir); info.Mode().Perm() != 0o750 {
			t.Errorf("mode is %o after %o, want 750", info.Mode().Perm(), mode)
		}
	}
	if err := Permit(dir, 0o111); err != nil {
		t.Fatal(err)
	}
	if info, _ := os.Stat(dir); info.Mode().Perm() != 0o751 {
		t.Errorf("mode is %o, want 751", info.Mode().Perm())
	}
	file := filepath.Join(dir, "file")
	if err := Write(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := MkdirAll(file, 0o700); err == nil {
		t.Error("a file passed for a directory")
	}
}

func TestRenameNew(t *testing.T) {
	dir := t.TempDir()
	a, b := filepath.Join(dir, "a"), filepath.Join(dir, "b")
	for _, path := range []string{a, b} {
		if err := os.WriteFile(path, []byte(path), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := RenameNew(a, b); !errors.Is(err, fs.ErrExist) {
		t.Errorf("%v", err)
	}
	if text, err := os.ReadFile(b); err != nil || string(text) != b {
		t.Errorf("%s has %q, %v", b, text, err)
	}
	if err := RenameNew(a, filepath.Join(dir, "c")); err != nil {
		t.Error(err)
	}
	if err := RenameNew(a, filepath.Join(dir, "d")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("%v", err)
	}
}

// TestFollow: a link of the administrator is followed, also to a file that is yet to come.
func TestFollow(t *testing.T) {
	dir := t.TempDir()
	link := func(name, target string) string {
		path := filepath.Join(dir, name)
		if err := os.Symlink(target, path); err != nil {
			t.Fatal(err)
		}
		return path
	}
	new, deep := filepath.Join(dir, "new"), filepath.Join(dir, "a/new")
	if err := os.MkdirAll(filepath.Join(dir, "a/b"), 0o755); err != nil {
		t.Fatal(err)
	}
	link("short", "a/b")
	for path, want := range map[string]string{
		link("short/up", "../new"): deep, link("through", "short/../new"): deep,
		new: new, link("relative", "new"): new, link("twice", filepath.Join(dir, "relative")): new,
	} {
		if got, err := Follow(path); err != nil || got != want {
			t.Errorf("%s: %s, %v", path, got, err)
		}
	}
	if _, err := Follow(link("loop", "loop")); !errors.Is(err, syscall.ELOOP) {
		t.Errorf("a loop: %v", err)
	}
	if os.Geteuid() == 0 {
		theirs := link("theirs", "/etc/shadow")
		if err := os.Lchown(theirs, 1000, 1000); err != nil {
			t.Fatal(err)
		}
		if got, err := Follow(theirs); err != nil || got != theirs {
			t.Errorf("the link of a user: %s, %v", got, err)
		}
	}
}

// TestMountedFile: a file that is a mount point gets the new content, owner and mode.
func TestMountedFile(t *testing.T) {
	testenv.NeedRoot(t)
	done := make(chan struct{})
	go func() { // its thread, with its own mounts, ends with it
		defer close(done)
		runtime.LockOSThread()
		dir := t.TempDir()
		path, below := filepath.Join(dir, "hosts"), filepath.Join(dir, "below")
		err := errors.Join(os.WriteFile(path, nil, 0o600), os.WriteFile(below, []byte("old and longer"), 0o600),
			syscall.Unshare(syscall.CLONE_NEWNS), syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, ""),
			syscall.Mount(below, path, "", syscall.MS_BIND, ""))
		if err != nil {
			t.Error(err)
			return
		}
		defer syscall.Unmount(path, 0)
		if err := WriteAs(path, []byte("new"), 0o644, 1, 2); err != nil {
			t.Error(err)
		}
		text, _ := os.ReadFile(below)
		info, err := os.Stat(below)
		if err != nil || string(text) != "new" || info.Mode() != 0o644 || info.Sys().(*syscall.Stat_t).Uid != 1 {
			t.Errorf("%q, %v, %v", text, info, err)
		}
		if list := names(t, dir); len(list) != 2 {
			t.Errorf("left behind: %v", list)
		}
	}()
	<-done
}
