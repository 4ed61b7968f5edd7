package snapshot

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// repository returns that of a server below a root directory of its own.
func repository(t *testing.T) (*local.Server, *Repository) {
	t.Helper()
	testenv.Need(t, "restic")
	server := &local.Server{Paths: host.At(t.TempDir()), Config: conf.Default(), Identity: &cluster.Identity{ClusterName: "demo", Recovery: "age1recovery"}}
	server.Config.Backup.Repository = "/files"
	write(t, filepath.Join(server.PKI, "ca.key"), "-----BEGIN PRIVATE KEY-----\nabc\n-----END PRIVATE KEY-----\n")
	return server, open(t, server)
}

func open(t *testing.T, server *local.Server) *Repository {
	t.Helper()
	r, err := Open(t.Context(), server)
	must(t, err)
	t.Cleanup(r.Close)
	return r
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// save takes a snapshot, and first creates the repository if it has to.
func save(t *testing.T, server *local.Server, r *Repository) (Snapshot, *Saved) {
	t.Helper()
	_, missing := os.Stat(r.hintFile())
	must(t, r.Prepare(t.Context(), missing != nil))
	saved, err := r.Save(t.Context(), Content{Paths: Source(server)})
	must(t, err)
	return Snapshot{ID: saved.ID}, saved
}

func fails(t *testing.T, err error, want, hint string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(fault.HintOf(err), hint) {
		t.Errorf("%v, hint %q; want %q, %q", err, fault.HintOf(err), want, hint)
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// TestRestore: files come back with their access control lists, attributes and hard links, whatever their names are.
func TestRestore(t *testing.T) {
	t.Parallel()
	testenv.NeedRoot(t)
	server, r := repository(t)
	dir := filepath.Join(server.Root, "srv/iwx/home/shop")
	odd := filepath.Join(dir, "odd [x]*?\\ name\nü")
	write(t, odd, "odd")
	for i := range 1000 {
		write(t, filepath.Join(dir, "many", fmt.Sprint(i)), fmt.Sprint(i))
	}
	write(t, filepath.Join(server.Root, "srv/iwx/home/shop2/file"), "of another site")
	// user::rw-, user:20005:r--, group::---, mask::r--, other::---: acl(5), linux/posix_acl_xattr.h
	acl := []byte("\x02\x00\x00\x00" + "\x01\x00\x06\x00\xff\xff\xff\xff" + "\x02\x00\x04\x00\x25\x4e\x00\x00" +
		"\x04\x00\x00\x00\xff\xff\xff\xff" + "\x10\x00\x04\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff")
	if err := errors.Join(os.Link(odd, filepath.Join(dir, "hard")), os.Symlink("/etc", filepath.Join(dir, "link"))); err != nil {
		t.Fatal(err)
	}
	const name = "system.posix_acl_access"
	hasACL := true
	if err := unix.Setxattr(odd, name, acl, 0); errors.Is(err, unix.EOPNOTSUPP) {
		hasACL = false
	} else if err != nil {
		t.Fatal(err)
	}

	if _, saved := save(t, server, r); saved.Unread != nil || saved.Files < 1003 {
		t.Fatalf("saved %+v", saved)
	}
	snapshots, err := r.Snapshots(t.Context(), time.Now())
	if err != nil || len(snapshots) != 1 {
		t.Fatalf("%d snapshots, %v", len(snapshots), err)
	}
	for path, files := range map[string]int{"/srv/iwx/home/shop": 1003, "/srv/iwx/home/shop/" + filepath.Base(odd): 1, "/srv/iwx/home/none": 0} {
		copies, err := r.Copies(t.Context(), []string{path}, snapshots...)
		if err != nil || len(copies) != min(files, 1) || files > 0 && copies[0].Files != files {
			t.Errorf("%q: %+v, %v; want %d files", path, copies, err, files)
		}
	}

	stage, err := NewStage(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer stage.Remove()
	if _, err := r.Restore(t.Context(), snapshots[0], []string{"/srv/iwx/home/shop"}, stage.Dir); err != nil {
		t.Fatal(err)
	}
	back := filepath.Join(stage.Dir, "srv/iwx/home")
	if out, err := exec.Command("diff", "-r", "--no-dereference", dir, back+"/shop").CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
	if _, err := os.Stat(back + "/shop2"); err == nil {
		t.Error("the files of another site came, too")
	}
	var st unix.Stat_t
	if err := unix.Stat(back+"/shop/hard", &st); err != nil || st.Nlink != 2 {
		t.Errorf("%d hard links, %v", st.Nlink, err)
	}
	is := make([]byte, 100)
	if n, err := unix.Getxattr(back+"/shop/hard", name, is); hasACL && (err != nil || !bytes.Equal(is[:n], acl)) {
		t.Errorf("the access control list is %x, %v", is[:max(n, 0)], err)
	}
}

// TestKeys: the recovery key opens a repository that an earlier version has created, and no other key does.
func TestKeys(t *testing.T) {
	t.Parallel()
	server, r := repository(t)
	write(t, filepath.Join(server.Root, "srv/iwx/file"), "x")
	fails(t, r.Prepare(t.Context(), false), "there is no repository at "+r.Location, "its disk is mounted")
	must(t, r.command(t.Context(), "init"))
	list := func(key string) ([]Snapshot, error) {
		other, err := OpenWithKey(t.Context(), r.location, "", key, t.TempDir())
		must(t, err)
		defer other.Close()
		return other.Snapshots(t.Context(), time.Now())
	}
	_, err := list(r.recovery)
	fails(t, err, "the recovery key does not open repository", "restore from a backup file")
	must(t, r.Prepare(t.Context(), false))
	save(t, server, r)
	if found, err := list(r.recovery); len(found) != 1 || err != nil {
		t.Errorf("%v, %v", found, err)
	}
	write(t, r.caKey, "another")
	_, err = r.Snapshots(t.Context(), time.Now())
	fails(t, err, "this cluster's key does not open repository", "it belongs to someone else")
}

func TestTwoFirstSnapshotsAtOnce(t *testing.T) {
	t.Parallel()
	server, first := repository(t)
	second := open(t, server)
	prepared := make(chan error)
	go func() { prepared <- second.Prepare(t.Context(), true) }()
	must(t, errors.Join(first.Prepare(t.Context(), true), <-prepared))
	keys, err := os.ReadDir(filepath.Join(first.location, "keys"))
	must(t, err)
	if len(keys) != 2 {
		t.Errorf("got %d keys, want the manager's and the recovery key", len(keys))
	}
}

func TestNotInstalled(t *testing.T) {
	_, r := repository(t)
	t.Setenv("PATH", t.TempDir())
	_, err := r.Snapshots(t.Context(), time.Now())
	fails(t, err, "restic(1), which stores the snapshots, is not installed", "apt-get install restic")
}

// TestLogin: the file with the login can be part of a script. It can add a password to the location, but cannot
// redirect the snapshots.
func TestLogin(t *testing.T) {
	server, _ := repository(t)
	server.Config.Backup.Repository, server.Config.Backup.Environment = "rest:https://store.example/iwx", "/root/restic.env"
	file := filepath.Join(server.Root, "root/restic.env")
	write(t, file, "\ufeff# login\r\nexport A=\"a b\"\r\nB='b='\nC=\"c\nD=\nRESTIC_REPOSITORY=rest:https://ann:s3cret@store.example/iwx/\n")
	r := open(t, server)
	if want := []string{"A=a b", "B=b=", `C="c`, "D="}; !slices.Equal(r.login, want) || !strings.Contains(r.location, "s3cret") {
		t.Errorf("%q at %s, want %q", r.login, r.location, want)
	}
	write(t, file, "RESTIC_REPOSITORY=rest:https://ann:s3cret@other.example/iwx\n")
	_, err := Open(t.Context(), server)
	fails(t, err, "sets RESTIC_REPOSITORY to rest:https://ann:***@other.example/iwx, but", "remove that line")
}

// TestRenamedDirectory: a directory is found in every snapshot that has it, also if it had another name before.
func TestRenamedDirectory(t *testing.T) {
	t.Parallel()
	server, r := repository(t)
	a, b := filepath.Join(server.Root, "srv/iwx/a"), filepath.Join(server.Root, "srv/iwx/b")
	write(t, a+"/file", "x")
	first, _ := save(t, server, r)
	must(t, os.Rename(a, b))
	second, _ := save(t, server, r)
	list, err := r.Snapshots(t.Context(), time.Now())
	must(t, err)
	copies, err := r.Copies(t.Context(), []string{"/srv/iwx/a", "/srv/iwx/b"}, list...)
	must(t, err)
	var got []string
	for _, c := range copies {
		got = append(got, fmt.Sprint(c.ID[:8], " ", c.Path, " ", c.Files))
	}
	if want := []string{second.ID[:8] + " /srv/iwx/b 1", first.ID[:8] + " /srv/iwx/a 1"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// TestExpired takes two snapshots an hour for 100 days. In the last three days, the mailboxes are missing.
func TestExpired(t *testing.T) {
	now := time.Date(2026, 12, 26, 12, 10, 0, 0, time.Local) // a Saturday
	var list []Snapshot
	for age := 10 * time.Minute; age < 100*24*time.Hour; age += 30 * time.Minute {
		s := Snapshot{Time: now.Add(-age)}
		if s.ID = s.Time.Format("01-02 15:04"); age < 72*time.Hour {
			s.Tags = []string{partialTag}
		}
		list = append(list, s)
	}
	list = append(list, Snapshot{ID: "future", Time: now.AddDate(1, 0, 0)})
	expired := Expired(list, conf.Backup{KeepHourly: 2, KeepDaily: 2, KeepWeekly: 3}, now)
	var kept []string
	for _, s := range list {
		if !slices.ContainsFunc(expired, func(e Snapshot) bool { return e.ID == s.ID }) {
			kept = append(kept, s.ID)
		}
	}
	want := []string{"12-26 12:00", "12-26 11:30", "12-26 11:00", "12-26 10:30", "12-23 12:00", "12-22 23:30", "12-20 23:30", "12-13 23:30", "future"}
	if !slices.Equal(kept, want) {
		t.Errorf("kept %q, want %q", kept, want)
	}
}

// TestStages: a new stage removes those of killed runs, and not those in use.
func TestStages(t *testing.T) {
	in := t.TempDir()
	write(t, filepath.Join(in, StagePrefix+"killed", "file"), "x")
	first, err := NewStage(in)
	if err != nil {
		t.Fatal(err)
	}
	second, err := NewStage(in)
	if err != nil {
		t.Fatal(err)
	}
	if list, err := os.ReadDir(in); err != nil || len(list) != 2 {
		t.Errorf("%v, %v", list, err)
	}
	if err := errors.Join(first.Remove(), second.Remove()); err != nil {
		t.Error(err)
	}
}

func TestStagesAtOnce(t *testing.T) {
	parent := t.TempDir()
	var runs sync.WaitGroup
	for range 8 {
		runs.Go(func() {
			for range 100 {
				stage, err := NewStage(parent)
				if err == nil {
					err = errors.Join(os.WriteFile(filepath.Join(stage.Dir, "file"), nil, 0o600), stage.Remove())
				}
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	runs.Wait()
}

// TestExpiredKeepsLastCompleteCopy: one site's trouble keeps one more snapshot, and does not stop retention.
func TestExpiredKeepsLastCompleteCopy(t *testing.T) {
	now := time.Date(2026, 12, 20, 12, 0, 0, 0, time.Local)
	var list []Snapshot
	for days := range 70 {
		s := Snapshot{Time: now.AddDate(0, 0, -days)}
		if days < 5 {
			s.Tags = Lacks{"a.example": "a dump, of course"}.tags()
		}
		list = append(list, s)
	}
	expired, kept := Expired(list, conf.Backup{KeepHourly: 1, KeepDaily: 2, KeepWeekly: 1, KeepMonthly: 2}, now), []int{}
	for days, s := range list {
		if !slices.ContainsFunc(expired, func(e Snapshot) bool { return e.Time.Equal(s.Time) }) {
			kept = append(kept, days)
		}
	}
	if !slices.Equal(kept, []int{0, 1, 5, 20}) || list[0].Lacks().Of("a.example") != "a dump, of course" {
		t.Errorf("kept those of %v days ago; the newest lacks %v", kept, list[0].Lacks())
	}
}
