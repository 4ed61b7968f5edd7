package replay

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/testenv"
)

func lookup(env []string, key string) string {
	for _, kv := range env {
		if v, found := strings.CutPrefix(kv, key+"="); found {
			return v
		}
	}
	return ""
}

// TestSpec checks the environment, user and directory of a command on a node.
func TestSpec(t *testing.T) {
	r := &Resolver{Root: "/srv/root", Node: "web1", Program: "/opt/iwx/sbin/iwx-queued"}
	c := &queue.Command{
		Argv: []string{"printf", "\xff"}, Env: []string{"LANG=C", "PATH=/only", "EXTRA=a=b"},
		Dir: "/tmp", Umask: 0o27, Stdin: []byte("in"), Timeout: time.Minute,
	}
	spec, err := r.Spec(queue.OpID{Epoch: 2, Seq: 7}, 3, c)
	if err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]string{
		"PATH": "/only", "LANG": "C", "EXTRA": "a=b", "IWX_OP_ID": "2:7", "IWX_NODE": "web1", "IWX_ATTEMPT": "3",
		"IWX_ROOT": "/srv/root", "SHELL": "/bin/sh", "DEBIAN_FRONTEND": "noninteractive", "DPKG_FORCE": "confdef,confold",
	} {
		if got := lookup(spec.Env, key); got != want {
			t.Errorf("%s is %q, want %q", key, got, want)
		}
	}
	keys := map[string]bool{}
	for _, kv := range spec.Env {
		key, _, _ := strings.Cut(kv, "=")
		if keys[key] {
			t.Errorf("%s stands twice", key)
		}
		keys[key] = true
	}
	want := attempt.Spec{
		Argv: c.Argv, Env: spec.Env, Dir: "/tmp", Umask: 0o27, Stdin: []byte("in"), Timeout: time.Minute, KillAfter: attempt.KillAfter,
	}
	if !slices.Equal(spec.Argv, want.Argv) || spec.Dir != want.Dir || spec.Umask != want.Umask || string(spec.Stdin) != "in" ||
		spec.Timeout != want.Timeout || spec.KillAfter != want.KillAfter || spec.SetUser {
		t.Errorf("got %+v, want %+v", spec, want)
	}
}

// TestSpecPath: the tools are found beside the daemon, wherever it is.
func TestSpecPath(t *testing.T) {
	for program, want := range map[string]string{
		"/opt/iwx/sbin/iwx-queued": "/opt/iwx/sbin:" + queue.SearchPath,
		"/usr/sbin/iwx-queued":     queue.SearchPath,
		"":                         queue.SearchPath,
	} {
		r := &Resolver{Program: program}
		spec, err := r.Spec(queue.OpID{Epoch: 1, Seq: 1}, 1, &queue.Command{Argv: []string{"true"}})
		if err != nil {
			t.Fatal(err)
		}
		if got := lookup(spec.Env, "PATH"); got != want {
			t.Errorf("beside %q PATH is %q, want %q", program, got, want)
		}
		if lookup(spec.Env, "IWX_ROOT") != "" {
			t.Error("IWX_ROOT is set on a server without a root of its own")
		}
	}
}

// TestSpecUser: a user becomes numbers, by name or number.
func TestSpecUser(t *testing.T) {
	r := &Resolver{}
	spec := func(user string) (attempt.Spec, error) {
		return r.Spec(queue.OpID{Epoch: 1, Seq: 1}, 1, &queue.Command{Argv: []string{"true"}, User: user})
	}
	if _, err := spec("nobody-of-that-name"); err == nil || !strings.Contains(err.Error(), `no user "nobody-of-that-name"`) {
		t.Errorf("an unknown user: %v", err)
	}
	got, err := spec("daemon")
	if os.Getuid() != 0 {
		if err == nil || !strings.Contains(err.Error(), "is not running as root") {
			t.Errorf("another user, not as root: %v", err)
		}
		return
	}
	if err != nil {
		t.Fatal(err)
	}
	if !got.SetUser || got.UID != 1 || got.GID != 1 || lookup(got.Env, "HOME") != "/usr/sbin" || lookup(got.Env, "USER") != "daemon" {
		t.Errorf("daemon is %+v", got)
	}
	if byNumber, err := spec("1"); err != nil || byNumber.UID != 1 || lookup(byNumber.Env, "USER") != "daemon" {
		t.Errorf("by number: %+v, %v", byNumber, err)
	}
	if own, err := spec("root"); err != nil || own.SetUser {
		t.Errorf("root as root: %+v, %v", own, err)
	}
}

// TestSpecDirectoryUser: a user that is in no file is found through getent(1).
func TestSpecDirectoryUser(t *testing.T) {
	testenv.NeedRoot(t)
	dir := t.TempDir()
	script := "#!/bin/sh\ncase \"$1 $2\" in\n'passwd ldapuser') echo 'ldapuser:*:70001:70002::/home/ldap:/bin/sh';;\n" +
		"'initgroups ldapuser') echo 'ldapuser 70002 70003';;\n'passwd slow') exit 3;;\n*) exit 2;;\nesac\n"
	if err := os.WriteFile(filepath.Join(dir, "getent"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	r := &Resolver{}
	got, err := r.Spec(queue.OpID{Epoch: 1, Seq: 1}, 1, &queue.Command{Argv: []string{"true"}, User: "ldapuser"})
	if err != nil || !got.SetUser || got.UID != 70001 || got.GID != 70002 || !slices.Equal(got.Groups, []uint32{70002, 70003}) ||
		lookup(got.Env, "HOME") != "/home/ldap" || lookup(got.Env, "USER") != "ldapuser" {
		t.Errorf("%+v, %v", got, err)
	}
	t.Setenv("PATH", t.TempDir())
	_, err = r.Spec(queue.OpID{Epoch: 1, Seq: 1}, 1, &queue.Command{Argv: []string{"true"}, User: "ldapuser"})
	if err == nil || !strings.Contains(err.Error(), `no user "ldapuser" on this node in its local files; cannot query the name service: getent(1) is not installed`) {
		t.Errorf("nobody to ask: %v", err)
	}
	t.Setenv("PATH", dir)
	_, err = r.Spec(queue.OpID{Epoch: 1, Seq: 1}, 1, &queue.Command{Argv: []string{"true"}, User: "slow"})
	if err == nil || strings.Contains(err.Error(), "no user") || fault.CodeOf(err) != fault.Busy {
		t.Errorf("a directory that does not answer: %v", err)
	}
}

// TestConffile: an upgrade does not stop at a configuration file that was changed
// here, and keeps it; an option selects the package's file.
func TestConffile(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "dpkg-deb")
	var debs [3]string
	for version := range debs {
		tree := t.TempDir()
		write(t, filepath.Join(tree, "DEBIAN/control"), fmt.Sprintf("Package: iwx-test\nVersion: %d\nArchitecture: all\nMaintainer: a <a@example.org>\nDescription: a test\n", version))
		write(t, filepath.Join(tree, "DEBIAN/conffiles"), "/etc/test.conf\n")
		write(t, filepath.Join(tree, "etc/test.conf"), fmt.Sprintf("version %d\n", version))
		debs[version] = filepath.Join(t.TempDir(), "test.deb")
		if out, err := exec.Command("dpkg-deb", "-b", tree, debs[version]).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	root := t.TempDir()
	conffile := filepath.Join(root, "etc/test.conf")
	write(t, filepath.Join(root, "var/lib/dpkg/status"), "")
	for _, dir := range []string{"info", "updates"} {
		if err := os.MkdirAll(filepath.Join(root, "var/lib/dpkg", dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for version, tt := range []struct {
		env  []string
		want string
	}{{nil, "version 0\n"}, {nil, "changed here\n"}, {[]string{"DPKG_FORCE=confnew"}, "version 2\n"}} {
		r := &Resolver{Node: "web1"}
		spec, err := r.Spec(queue.OpID{Epoch: 1, Seq: 1}, 1, &queue.Command{Argv: []string{"dpkg", "--root=" + root, "-i", debs[version]}, Env: tt.env})
		if err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command(spec.Argv[0], spec.Argv[1:]...)
		cmd.Env = spec.Env
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("version %d: %v: %s", version, err, out)
		}
		if b, err := os.ReadFile(conffile); string(b) != tt.want || err != nil {
			t.Errorf("version %d: %q, %v; want %q", version, b, err, tt.want)
		}
		write(t, conffile, "changed here\n")
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
