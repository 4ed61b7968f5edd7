package standby_test

import (
	"cmp"
	"context"
	"encoding/gob"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/standby/changes"
	"iwx/lib/cluster/standby/stranded"
	"iwx/lib/sys/testenv"
)

// watched is a share with a journal, after the first copy.
type watched struct {
	*share
	journal *changes.Journal
	copy    string
}

// newWatched puts the share on a file system of its own, so that other tests cannot overflow the kernel's queue.
func newWatched(t testing.TB, fill func(dir string)) *watched {
	testenv.NeedRoot(t)
	mkfs := strings.Fields(cmp.Or(os.Getenv("IWX_MKFS"), "mkfs.ext4 -q -i 8192 -E lazy_journal_init"))
	testenv.Need(t, mkfs[0])
	w := &watched{share: newShare(t)}
	image, top := filepath.Join(t.TempDir(), "image"), w.path
	for _, args := range [][]string{{"truncate", "-s", "12G", image}, append(mkfs, image), {"mount", "-o", "loop", image, top}} {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", args, err, out)
		}
	}
	t.Cleanup(func() { must(t, unix.Unmount(top, unix.MNT_DETACH)) })
	w.path, w.copy, w.Follows, w.Priority = top+"/share", standby.Files(w.spec.Directory, "/srv/iwx"), true, standby.Background
	must(t, os.Mkdir(w.path, 0o755))
	if fill != nil {
		fill(w.path)
	}
	w.restart(t)
	serve := w.Open
	w.Open = func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
		q, isQuery := standby.ParseQuery(share)
		if !isQuery {
			return serve(ctx, share, full)
		}
		var batch *changes.Batch
		if q.Preview {
			batch = w.journal.Preview()
		} else {
			batch = w.journal.Take(q.Cursor, q.All, w.Now())
		}
		if batch == nil {
			return nil, nil
		}
		own, other := net.Pipe()
		go gob.NewEncoder(own).Encode(batch)
		return other, nil
	}
	w.run(t)
	return w
}

func (w *watched) restart(t testing.TB) {
	j, err := changes.Watch(w.path, true)
	must(t, err)
	t.Cleanup(j.Close)
	w.journal = j
}

func (w *watched) run(t testing.TB) standby.State {
	t.Helper()
	w.now = w.now.Add(time.Second)
	state, err := w.Run(t.Context(), w.spec)
	must(t, err)
	return state
}

func (w *watched) follow(t testing.TB) (scan bool) {
	t.Helper()
	w.now = w.now.Add(time.Second)
	scan, err := w.Follow(t.Context(), w.spec)
	must(t, err)
	return scan
}

// differences asks plain rsync.
func (w *watched) differences(t testing.TB) string {
	out, err := exec.Command("rsync", "-aHAXi", "--checksum", "--dry-run", "--delete", w.path+"/", w.copy).CombinedOutput()
	must(t, err)
	return string(out)
}

func (w *watched) shell(t testing.TB, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", `cd "$0"; `+script, w.path).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// change makes one random change. Those that are impossible fail, and do no harm.
func change(r *rand.Rand, root string) {
	names := []string{"a", "b", "c", "#d", ";", "-e f ", "g\nh", "\xff", "*", "[i]\\", "j (deleted)"}
	all, dirs := []string{root + "/a"}, []string{}
	filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if e.IsDir() {
			dirs = append(dirs, path)
		}
		if path != root && e.Name()[0] != '.' {
			all = append(all, path)
		}
		return nil
	})
	old, fresh := all[r.IntN(len(all))], filepath.Join(dirs[r.IntN(len(dirs))], names[r.IntN(len(names))])
	switch r.IntN(16) {
	case 0, 1, 2:
		os.Mkdir(fresh, 0o755)
	case 3, 4, 5:
		os.WriteFile(fresh, fmt.Append(make([]byte, r.IntN(2)<<15), r.Int()), 0o644)
	case 6, 7:
		os.WriteFile(old, fmt.Append(nil, r.IntN(10)), 0o644)
		os.Chtimes(old, time.Time{}, time.Unix(1e9, 0))
	case 8, 9:
		unix.Rename(old, fresh)
	case 10:
		unix.Renameat2(unix.AT_FDCWD, old, unix.AT_FDCWD, all[r.IntN(len(all))], unix.RENAME_EXCHANGE)
	case 11:
		if info, err := os.Lstat(old); err == nil && info.Mode().IsRegular() {
			os.Link(old, fresh)
		}
	case 12:
		os.Symlink(names[r.IntN(3)], fresh)
	case 13:
		os.RemoveAll(old)
	case 14:
		os.Lchown(old, r.IntN(5), 0)
		os.Chmod(old, fs.FileMode(r.IntN(0o777)))
	case 15:
		unix.Lsetxattr(old, "user.note", fmt.Append(nil, r.Int()), 0)
	}
}

// TestRandomChanges: the mirror follows without a scan, also if files change between the list and the copy, or if the
// copy is cut off. IWX_MIRROR_SEEDS sets the number of sequences.
func TestRandomChanges(t *testing.T) {
	seeds, _ := strconv.Atoi(os.Getenv("IWX_MIRROR_SEEDS"))
	for seed := range max(seeds, 2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w, r := newWatched(t, nil), rand.New(rand.NewPCG(uint64(seed), 0))
			open := w.Open
			some := func() {
				for range 40 {
					if change(r, w.path); r.IntN(10) == 0 {
						w.journal.Drain()
					}
				}
			}
			for round := range 9 {
				some()
				w.Open = func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
					conn, err := open(ctx, share, full)
					switch {
					case share != "/srv/iwx" || err != nil:
					case round%3 == 1:
						some()
					case round%3 == 2:
						conn = &cutOff{conn, 100 + r.IntN(3000)}
					}
					return conn, err
				}
				if _, err := w.Follow(t.Context(), w.spec); err != nil && round%3 != 2 {
					t.Errorf("round %d: %v", round, err)
				}
				w.Open = open
				if scan, diff := w.follow(t), w.differences(t); scan || diff != "" {
					t.Fatalf("round %d: scan %t, differences:\n%s", round, scan, diff)
				}
			}
		})
	}
}

type cutOff struct {
	io.ReadWriteCloser
	left int
}

func (c *cutOff) Read(p []byte) (int, error) {
	if c.left == 0 {
		return 0, cmp.Or(c.Close(), io.ErrUnexpectedEOF)
	}
	n, err := c.ReadWriteCloser.Read(p[:min(len(p), c.left)])
	c.left -= n
	return n, err
}

// TestGaps: the mirror claims no progress until a scan has caught up.
func TestGaps(t *testing.T) {
	t.Parallel()
	w := newWatched(t, nil)
	for name, gap := range map[string]func(){
		"restart":     func() { w.shell(t, "touch restart"); w.restart(t) },
		"overflow":    func() { w.shell(t, "(cd ..; seq 17000 | xargs touch); touch overflow") },
		"lost mirror": func() { must(t, os.RemoveAll(w.copy)) },
	} {
		before := w.run(t)
		gap()
		scan := w.follow(t)
		if state, _ := standby.ReadState(w.spec.Directory); !scan || !state.AsOf().Equal(before.AsOf()) {
			t.Errorf("%s: scan %t, %+v", name, scan, state)
		}
		if state, diff := w.run(t), w.differences(t); diff != "" || !state.LastFullCopy.Equal(w.now) {
			t.Errorf("%s: %+v\n%s", name, state, diff)
		}
	}
}

// mapped creates a file with the line "old", and keeps it open and in memory.
func (w *watched) mapped(t *testing.T, name string) []byte {
	w.shell(t, "echo old >"+name+"; touch -d yesterday "+name)
	file, err := os.OpenFile(filepath.Join(w.path, name), os.O_RDWR, 0)
	must(t, err)
	page, err := unix.Mmap(int(file.Fd()), 0, 3, unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	t.Cleanup(func() { unix.Munmap(page); file.Close() })
	return page
}

// TestBackstop: a write through mmap is found and reported by the regular scan, which the last copy of a switchover skips.
func TestBackstop(t *testing.T) {
	t.Parallel()
	w := newWatched(t, nil)
	page := w.mapped(t, "mäpped")
	before := w.run(t)
	copy(page, "new")
	w.now, w.Priority = w.now.Add(2*time.Hour), standby.Urgent
	if state := w.run(t); !state.LastFullCopy.Equal(before.LastFullCopy) || !state.AsOf().Equal(w.now) {
		t.Errorf("in a switchover: %+v", state)
	}
	w.Priority = standby.Background
	want := `the last scan copied 1 file that had changed unnoticed, such as "/srv/iwx/mäpped"`
	if got, diff := w.run(t).Shares["/srv/iwx"].Missed, w.differences(t); got != want || diff != "" {
		t.Errorf("%s\n%s", got, diff)
	}
}

// TestRejoinAfterMmap: a write that the kernel has not reported is merged, although the mirror was current long after it.
func TestRejoinAfterMmap(t *testing.T) {
	t.Parallel()
	w := newWatched(t, nil)
	page := w.mapped(t, "mapped")
	w.now = time.Now()
	w.run(t)
	copy(page, "new")
	w.now, w.Priority = w.now.Add(2*time.Hour), standby.Urgent
	state, shares := w.run(t), w.spec.Shares
	if text, _ := os.ReadFile(w.copy + "/mapped"); string(text) != "old\n" || !state.AsOf().Equal(w.now) {
		t.Fatalf("before the takeover, the mirror has %q: %+v", text, state)
	}

	inventory, root := stranded.InventoryOf(w.spec.Directory), standby.Files(w.spec.Directory, "/")
	must(t, inventory.Begin(&stranded.Former{Name: "old", Since: state.LastFullCopy.Add(-stranded.Margin), Replaced: w.now, Planned: true}, nil))
	must(t, inventory.AddFiles(t.Context(), root, shares))
	w.shell(t, "mkdir ../srv; mv ../share ../srv/iwx")
	merger := &stranded.Merger{Inventory: inventory, Root: root, Kept: t.TempDir(), Shares: shares, Mailboxes: "/mail", Exists: func(string, uint32) bool { return true }}
	own, other := net.Pipe()
	defer own.Close()
	go func() { merger.Serve(other); other.Close() }()
	result, err := stranded.Send(t.Context(), own, filepath.Dir(w.path), time.Time{})
	must(t, err)
	if text, _ := os.ReadFile(w.copy + "/mapped"); string(text) != "new\n" || result.Files != 1 || result.Conflicts != nil {
		t.Errorf("the new manager has %q: %+v", text, result)
	}
}

// TestLargeLog: it does not hold up other files, and counts as lag until it is copied.
func TestLargeLog(t *testing.T) {
	t.Parallel()
	w := newWatched(t, nil)
	w.shell(t, "truncate -s 10M log")
	w.follow(t)
	copied := w.now
	w.shell(t, "echo line | tee -a log >small")
	w.follow(t)
	state, _ := standby.ReadState(w.spec.Directory)
	if diff := w.differences(t); len(strings.Fields(diff)) != 2 || !strings.HasSuffix(diff, " log\n") || !state.AsOf().Equal(copied) {
		t.Errorf("%+v\n%s", state, diff)
	}
	if w.run(t); w.differences(t) != "" {
		t.Error("a run has left it out")
	}
}

// TestEmptiedShare: its deletions are not copied.
func TestEmptiedShare(t *testing.T) {
	t.Parallel()
	w := newWatched(t, nil)
	w.shell(t, "touch file")
	w.follow(t)
	w.shell(t, "find . -mindepth 1 -delete")
	_, followed := w.Follow(t.Context(), w.spec)
	_, ran := w.Run(t.Context(), w.spec)
	if _, err := os.Stat(w.copy + "/file"); err != nil || followed == nil || ran == nil {
		t.Errorf("%v, %v, %v", err, followed, ran)
	}
}

// TestSwappedDirectory: a listed path leads to no other site's file if its directory has become a link.
func TestSwappedDirectory(t *testing.T) {
	t.Parallel()
	w := newWatched(t, nil)
	w.shell(t, "mkdir own other; touch own/gone; echo secret | tee other/gone >other/file")
	w.follow(t)
	w.shell(t, "touch own/file; rm own/gone")
	open := w.Open
	w.Open = func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
		if share == "/srv/iwx" {
			w.shell(t, "rm -r own; ln -s other own")
		}
		return open(ctx, share, full)
	}
	w.follow(t)
	if out, _ := exec.Command("grep", "-rl", "secret", w.copy).Output(); strings.Contains(string(out), "/own/") || len(strings.Fields(string(out))) != 2 {
		t.Errorf("the other site's files are at:\n%s", out)
	}
}

// TestRenamedTwice: the mirror has the directory under one of its names at all times.
func TestRenamedTwice(t *testing.T) {
	t.Parallel()
	w := newWatched(t, nil)
	w.shell(t, "mkdir a; touch a/file")
	w.follow(t)
	w.shell(t, "mv a b")
	open := w.Open
	w.Open = func(ctx context.Context, share string, full bool) (io.ReadWriteCloser, error) {
		if share == "/srv/iwx" {
			w.shell(t, "test -e c || mv b c")
		}
		return open(ctx, share, full)
	}
	for _, want := range []string{"/a/file", "/c/file"} {
		w.follow(t)
		if got, _ := filepath.Glob(w.copy + "/*/file"); !slices.Equal(got, []string{w.copy + want}) {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}

// TestChmod: the file is not written again.
func TestChmod(t *testing.T) {
	t.Parallel()
	w := newWatched(t, nil)
	w.shell(t, "truncate -s 1M photo")
	w.follow(t)
	before, _ := os.Stat(w.copy + "/photo")
	w.shell(t, "chmod 604 photo")
	w.follow(t)
	if after, _ := os.Stat(w.copy + "/photo"); !os.SameFile(before, after) || after.Mode() != 0o604 {
		t.Errorf("%+v has become %+v", before, after)
	}
}
