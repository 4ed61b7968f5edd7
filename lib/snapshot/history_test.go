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
	server := &local.Server{Paths: host.At(t.TempDir()), Config: conf.Default(), Identity: &cluster.Identity{ClusterName: "demo"}}
	server.Config.Backup.Repository = "/files"
	write(t, filepath.Join(server.PKI, "ca.key"), "-----BEGIN PRIVATE KEY-----\nabc\n-----END PRIVATE KEY-----\n")
	r, err := Open(t.Context(), server)
	if err != nil {
		t.Fatal(err)
	}
	return server, r
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// TestRestore: files come back with their access control lists, attributes and hard links, whatever their names are.
func TestRestore(t *testing.T) {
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

	root, paths := Source(server)
	saved, err := r.Save(t.Context(), root, paths, true)
	if err != nil || saved.Unread != "" || saved.Files < 1003 {
		t.Fatalf("saved %+v, %v", saved, err)
	}
	snapshots, err := r.Snapshots(t.Context(), time.Now())
	if err != nil || len(snapshots) != 1 {
		t.Fatalf("%d snapshots, %v", len(snapshots), err)
	}
	for path, files := range map[string]int{"/srv/iwx/home/shop": 1003, "/srv/iwx/home/shop/" + filepath.Base(odd): 1, "/srv/iwx/home/none": 0} {
		copies, err := r.Copies(t.Context(), path, snapshots...)
		if err != nil || len(copies) != min(files, 1) || files > 0 && copies[0].Files != files {
			t.Errorf("%q: %+v, %v; want %d files", path, copies, err, files)
		}
	}

	stage, err := NewStage(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer stage.Remove()
	if err := r.Restore(t.Context(), snapshots[0], "/srv/iwx/home/shop", stage.Dir); err != nil {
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

// TestErrors: an error says what to do.
func TestErrors(t *testing.T) {
	server, r := repository(t)
	write(t, filepath.Join(server.Root, "srv/iwx/file"), "x")
	root, paths := Source(server)
	fails := func(err error, want, hint string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(fault.HintOf(err), hint) {
			t.Errorf("%v, hint %q; want %q, %q", err, fault.HintOf(err), want, hint)
		}
	}
	_, err := r.Save(t.Context(), root, paths, false)
	fails(err, "there is no repository at "+r.Location, "see whether its disk is mounted")
	if _, err := r.Save(t.Context(), root, paths, true); err != nil {
		t.Fatal(err)
	}
	if err := r.Forget(t.Context()); err != nil {
		t.Error(err)
	}
	write(t, filepath.Join(server.PKI, "ca.key"), "another")
	_, err = r.Snapshots(t.Context(), time.Now())
	fails(err, "has another password than this cluster's", "it is of another cluster")
	t.Setenv("PATH", t.TempDir())
	_, err = r.Snapshots(t.Context(), time.Now())
	fails(err, "restic(1), which stores the files, is not installed here", "apt-get install restic")
}

// TestLogin: the file with the login can be a part of a script.
func TestLogin(t *testing.T) {
	server, _ := repository(t)
	server.Config.Backup.Environment = "/root/restic.env"
	write(t, filepath.Join(server.Root, "root/restic.env"), "# login\nexport A=\"a b\"\nB='b='\nC=\"c\nD=\n")
	r, err := Open(t.Context(), server)
	if err != nil {
		t.Fatal(err)
	}
	if want := []string{"A=a b", "B=b=", `C="c`, "D="}; !slices.Equal(r.login, want) {
		t.Errorf("%q, want %q", r.login, want)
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

// TestExitError reads the last error of restic 0.18, which is an object, and has several lines.
func TestExitError(t *testing.T) {
	m := &messages{}
	fmt.Fprintln(m, `{"message_type":"exit_error","code":10,"message":"Fatal: repository does not exist: unable to open config file: stat /x/config: no such file or directory\nIs there a repository at the following location?\n/x"}`)
	err := (&Repository{Location: "/x"}).explain(errors.New("exit status 10"), m)
	if err == nil || err.Error() != "there is no repository at /x" {
		t.Errorf("got %v", err)
	}
}
