package install

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/queue"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

var op = queue.OpID{Epoch: 1, Seq: 7}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newNode returns a node with the files /etc/a and /etc/b, and a push that replaces both and adds a directory.
func newNode(t *testing.T) (Node, *Job) {
	n := Node{Paths: host.At(t.TempDir())}
	must(t, errors.Join(os.MkdirAll(n.Lib, 0o700), os.Mkdir(n.Root+"/etc", 0o755),
		os.WriteFile(n.Root+"/etc/a", []byte("old"), 0o600), os.WriteFile(n.Root+"/etc/b", []byte("old"), 0o600)))
	p := &Job{Op: op, Rules: []queue.Rule{{Path: "/etc", Check: "check", Reload: "reload", IfChanged: true}}}
	for _, path := range []string{"/etc/a", "/etc/b", "/etc/d", "/etc/d/c"} {
		it := queue.Item{Kind: queue.ItemFile, Path: path, Mode: 0o700, UID: uint32(os.Getuid()), GID: uint32(os.Getgid()), Content: []byte("new")}
		if path == "/etc/d" {
			it.Kind = queue.ItemParent
		}
		p.Files = append(p.Files, File{Item: it})
	}
	p.Keeps = func(path string) bool {
		return slices.ContainsFunc(p.Files, func(file File) bool { return file.Path == path })
	}
	return n, p
}

// tree returns the names and contents below dir.
func tree(dir string) string {
	var list []string
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		content, _ := os.ReadFile(path)
		list = append(list, fmt.Sprintf("%s=%s", strings.TrimPrefix(path, dir+"/"), content))
		return nil
	})
	return strings.Join(list[1:], " ")
}

// crashIn runs an attempt that ends without any cleanup when it gets to the command line.
func crashIn(t *testing.T, n Node, p *Job, line string) {
	defer func() {
		if recover() == nil {
			t.Errorf("%s was not run", line)
		}
	}()
	_ = n.Install(t.Context(), p, func(at string) error {
		if at == line {
			panic("crash")
		}
		return nil
	}, io.Discard)
}

// TestRetryAfterCrash: wherever an attempt was cut short, the next one ends with all files or none, keeps the original
// ones, and reloads although it may find nothing to change.
func TestRetryAfterCrash(t *testing.T) {
	for name, crash := range map[string]func(*testing.T, Node, *Job){
		"between two renames": func(t *testing.T, n Node, p *Job) {
			crashIn(t, n, p, "check")
			must(t, errors.Join(os.Rename(n.Root+"/etc/b", n.Root+"/etc/.iwx-1-7-1.new"), os.Link(n.Replaced+"/.iwx-1-7/.iwx-1-7-1.old", n.Root+"/etc/b")))
		},
		"in the check": func(t *testing.T, n Node, p *Job) { crashIn(t, n, p, "check") },
		"while restoring": func(t *testing.T, n Node, p *Job) {
			crashIn(t, n, p, "check")
			must(t, errors.Join(os.RemoveAll(n.Root+"/etc/d"), os.Rename(n.Replaced+"/.iwx-1-7/.iwx-1-7-1.old", n.Root+"/etc/b")))
		},
		"in the reload": func(t *testing.T, n Node, p *Job) { crashIn(t, n, p, "reload") },
	} {
		t.Run(name, func(t *testing.T) {
			n, p := newNode(t)
			crash(t, n, p)
			const none, all = "a=old b=old", "a=new b=new d= d/c=new"
			want := none
			if name == "in the reload" {
				want = all
			}
			err := n.Install(t.Context(), p, func(string) error { return errors.New("bad") }, io.Discard)
			if got := tree(n.Root + "/etc"); err == nil || got != want {
				t.Errorf("after a failed check: %s (%v), want %s", got, err, want)
			}
			var ran []string
			for range 2 {
				must(t, n.Install(t.Context(), p, func(line string) error { ran = append(ran, line); return nil }, io.Discard))
			}
			if got, kept := tree(n.Root+"/etc"), tree(KeptIn(n.Paths, op)+"/etc"); got != all || kept != none || !slices.Equal(ran, []string{"check", "reload", "check"}) {
				t.Errorf("files: %s; kept: %s; ran %q", got, kept, ran)
			}
		})
	}
}

// TestNextEntryAfterCrash: the entry that was cut short is skipped. The next push cleans up, and undoes nothing.
func TestNextEntryAfterCrash(t *testing.T) {
	n, p := newNode(t)
	crashIn(t, n, p, "check")
	must(t, os.WriteFile(n.Root+"/etc/a", []byte("repaired"), 0o600))
	p.Op.Seq, p.Files = 9, p.Files[1:2]
	reloaded := false
	must(t, n.Install(t.Context(), p, func(line string) error { reloaded = line == "reload"; return nil }, io.Discard))
	if got, kept := tree(n.Root+"/etc"), tree(KeptIn(n.Paths, op)+"/etc"); got != "a=repaired b=new d= d/c=new" || kept != "a=old b=old" || !reloaded {
		t.Errorf("files: %s; kept: %s; reloaded: %v", got, kept, reloaded)
	}

	must(t, n.Prune(time.Hour, time.Now()))
	if left, _ := os.ReadDir(n.Replaced); len(left) != 2 { // the journal, and the directory of the entry that has changed files
		t.Errorf("recent copies were removed: %v", left)
	}
	must(t, n.Prune(time.Hour, time.Now().Add(2*time.Hour)))
	if left, _ := os.ReadDir(n.Replaced); len(left) != 1 || left[0].Name() != "journal" {
		t.Errorf("left after pruning: %v", left)
	}
}

// TestDeletionIsRolledBack checks that a deleting push restores everything after a crash and a failed check, even where
// a directory replaces a file, and that it can be undone.
func TestDeletionIsRolledBack(t *testing.T) {
	n, p := newNode(t)
	item := func(kind queue.ItemKind, path string) File {
		it := p.Files[0]
		it.Kind, it.Path, it.Replaces = kind, path, ReplaceAny
		return it
	}
	p.Files = []File{item(queue.ItemDir, "/etc"), item(queue.ItemDir, "/etc/a"), item(queue.ItemFile, "/etc/a/c")}
	p.Sweep = []string{"/etc", "/etc/a"}
	want := func(files string) {
		t.Helper()
		if got := tree(n.Root + "/etc"); got != files {
			t.Fatalf("got %s, want %s", got, files)
		}
	}
	crashIn(t, n, p, "check")
	must(t, errors.Join(os.RemoveAll(n.Root+"/etc/a"), os.Rename(n.Replaced+"/.iwx-1-7/.iwx-1-7-1.old", n.Root+"/etc/a"))) // half restored
	if n.Install(t.Context(), p, func(string) error { return errors.New("bad") }, io.Discard) == nil {
		t.Fatal("the failed check was ignored")
	}
	want("a=old b=old")
	succeed := func(string) error { return nil }
	must(t, n.Install(t.Context(), p, succeed, io.Discard))
	want("a= a/c=new")
	for range 2 {
		undo := &Job{Op: queue.OpID{Epoch: 1, Seq: 8}}
		saved, changed, err := n.Saved([]queue.OpID{op, undo.Op}, func(string) bool { return true })
		if err != nil || changed != nil {
			t.Fatalf("changed: %v, %v", changed, err)
		}
		undo.SetFiles(saved)
		must(t, n.Install(t.Context(), undo, succeed, io.Discard))
		want("a=old b=old")
	}
}

// TestCheckSeesOnlyTheResult: while the check runs, the directory has no replaced or deleted file under another name.
// That also holds if it is on another file system than iwx's own files, and if it is the top of that.
func TestCheckSeesOnlyTheResult(t *testing.T) {
	for _, mounted := range []string{"", "/etc", "/etc/app"} {
		t.Run("mounted="+mounted, func(t *testing.T) {
			n, p := newNode(t)
			dir := n.Root + "/etc/app"
			must(t, os.Mkdir(dir, 0o700))
			if mounted != "" {
				testenv.NeedRoot(t)
				if err := unix.Mount("tmpfs", n.Root+mounted, "tmpfs", 0, "mode=700"); err != nil {
					t.Skipf("cannot mount a tmpfs: %v", err)
				}
				t.Cleanup(func() { must(t, unix.Unmount(n.Root+mounted, 0)) })
			}
			must(t, errors.Join(os.MkdirAll(dir, 0o700),
				os.WriteFile(dir+"/a", []byte("old"), 0o600), os.WriteFile(dir+"/extra", []byte("old"), 0o600)))
			before := tree(n.Root + "/etc")
			top, file := p.Files[0], p.Files[0]
			top.Kind, top.Path, file.Path = queue.ItemDir, "/etc/app", "/etc/app/a"
			p.Files, p.Sweep, p.Rules[0].Path = []File{top, file}, []string{"/etc/app"}, "/etc/app"

			checkErr := errors.New("bad")
			check := func(string) error {
				if got := tree(dir); got != "a=new" {
					t.Errorf("the check sees %s", got)
				}
				return checkErr
			}
			if err := n.Install(t.Context(), p, check, io.Discard); !errors.Is(err, checkErr) {
				t.Errorf("the push ended with %v", err)
			}
			if got := tree(n.Root + "/etc"); got != before {
				t.Errorf("after a failed check: %s, want %s", got, before)
			}

			checkErr = nil
			must(t, n.Install(t.Context(), p, check, io.Discard))
			if kept := tree(KeptIn(n.Paths, op) + "/etc/app"); kept != "a=old extra=old" {
				t.Errorf("kept: %s", kept)
			}
			if got := tree(n.Root + "/etc"); strings.Contains(got, hiddenPrefix) {
				t.Errorf("left over: %s", got)
			}
		})
	}
}

// TestEachCommandRunsOnce: all checks come first, an inner rule reloads before the outer one, and a failed reload holds up
// no other.
func TestEachCommandRunsOnce(t *testing.T) {
	n, p := newNode(t)
	p.Rules = []queue.Rule{
		{Path: "/etc", Check: "check", Reload: "outer"},
		{Path: "/etc/a", Check: "check", Reload: "inner"},
		{Path: "/etc/b", Check: "other check", Reload: "outer"},
		{Path: "/etc/unchanged", Reload: "never", IfChanged: true},
	}
	var ran []string
	err := n.Install(t.Context(), p, func(line string) error {
		if ran = append(ran, line); line == "inner" {
			return errors.New("bad")
		}
		return nil
	}, io.Discard)
	if err == nil || !slices.Equal(ran, []string{"check", "other check", "inner", "outer"}) {
		t.Errorf("ran %q: %v", ran, err)
	}
}

// TestFileThatIsBeingWritten: a writer that has paused halfway is noticed too.
func TestFileThatIsBeingWritten(t *testing.T) {
	n, _ := newNode(t)
	writer, err := os.OpenFile(n.Root+"/etc/a", os.O_WRONLY, 0)
	must(t, err)
	_, err = writer.WriteString("n")
	must(t, err)
	if content, err := n.ReadFile("/etc/a"); !errors.Is(err, ErrChanging) {
		t.Errorf("got %q, %v", content, err)
	}
	must(t, writer.Close())
}
