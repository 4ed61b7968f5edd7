package phpfpm

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/testenv"
)

var version = testenv.PHP()

// run runs a PHP-FPM below a new directory, which it returns. It has a pool of its own, as on
// Debian.
func run(t testing.TB) (root string) {
	t.Helper()
	testenv.NeedRoot(t)
	testenv.Need(t, "php-fpm"+version)
	root, err := os.MkdirTemp("", "fpm") // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(root) })
	install(t, &Server{version, root})
	return root
}

// install starts the PHP-FPM of this machine under the name of any version.
func install(t testing.TB, s *Server) {
	t.Helper()
	root := s.Root
	for _, dir := range []string{s.pools(), filepath.Dir(s.pidFile()), filepath.Dir(s.program())} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink((&Server{Version: version}).program(), s.program()); err != nil {
		t.Fatal(err)
	}
	write := func(name, text string) {
		if err := os.WriteFile(name, []byte(strings.ReplaceAll(text, "ROOT", root)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write(s.config(), "[global]\npid = "+s.pidFile()+"\nerror_log = ROOT/log\ninclude="+s.pools()+"/*.conf\n")
	write(filepath.Join(s.pools(), "www.conf"), "[www]\nuser = www-data\nlisten = ROOT/www-"+s.Version+".sock\npm = ondemand\npm.max_children = 1\n")
	start(t, s)
}

// start starts a server, which ends with the test, and waits until it runs.
func start(t testing.TB, s *Server) {
	t.Helper()
	command := exec.Command(s.program(), "--nodaemonize", "--fpm-config", s.config())
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = command.Process.Signal(syscall.SIGTERM)
		_ = command.Wait()
	})
	testenv.Until(t, "PHP-FPM runs", func() bool { return s.pid() != 0 })
}

// direct is a Loader that does not wait for other servers.
func direct(ctx context.Context, s *Server, change func() error) error {
	if err := change(); err != nil {
		return err
	}
	return s.Load(ctx)
}

// specs returns sites with pools.
func specs(t testing.TB, root string, n int) (list []site.Spec) {
	for i := range n {
		one := site.Site{Domain: fmt.Sprintf("s%d.example", i), User: fmt.Sprintf("s%d", i), UID: 20000 + uint32(i), PHP: version}
		one.SetDir("/srv/iwx/home/" + one.User)
		text, err := Pool{Site: &one, WebServer: "www-data", PHP: conf.PHP{MaxChildren: 10}}.Render(root)
		if err != nil {
			t.Fatal(err)
		}
		list = append(list, site.Spec{Site: one, Pool: text})
	}
	return list
}

func TestPut(t *testing.T) {
	root := run(t)
	s := &Server{version, root}
	list := specs(t, root, 3)
	listens := func(spec *site.Spec) bool { _, err := os.Stat(s.belowRoot(spec.PHPSocket())); return err == nil }

	// A run was killed between writing and loading, and the clock was two hours ahead when the server started.
	ahead := time.Now().Add(2 * time.Hour)
	if err := os.Chtimes(s.pidFile(), ahead, ahead); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(s.File(list[0].Domain), []byte(strings.ReplaceAll(list[0].Pool, "@IWX_ROOT@", root)), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := Put(t.Context(), root, list[:1], direct); err != nil || !listens(&list[0]) {
		t.Fatalf("the pool is not loaded: %v", err)
	}

	// Each pool needs an open file, and a service may have no more than 1024.
	limits, err := os.ReadFile(fmt.Sprintf("/proc/%d/limits", s.pid()))
	if err != nil || !regexp.MustCompile(`Max open files +16384 `).Match(limits) {
		t.Errorf("%s, %v", limits, err)
	}

	// systemd starts the service again if it is killed.
	unit, err := os.ReadFile(s.dropIn())
	if err != nil || !strings.Contains(string(unit), "\nRestart=on-failure\n") {
		t.Errorf("%s, %v", unit, err)
	}

	// The trial does not notice that this directory is missing, so the server ends.
	bad := list[1]
	bad.Pool = strings.Replace(bad.Pool, "/run/php/", "/nowhere/", 1)
	if err := Put(t.Context(), root, []site.Spec{bad}, direct); err == nil || Difference(root, &list[0]) == "" {
		t.Errorf("%v", err)
	}
	if _, err := os.Stat(s.File(bad.Domain)); err == nil {
		t.Error("the pool that does not start is there")
	}
}

// TestNewerVersion: a site whose version is not installed runs with the next newer one, until its own is
// installed again.
func TestNewerVersion(t *testing.T) {
	root := run(t)
	newer, own := &Server{version, root}, &Server{"8.0", root}
	list := specs(t, root, 1)
	list[0].Pool = strings.ReplaceAll(list[0].Pool, version+".sock", "8.0.sock")
	list[0].PHP = own.Version
	runs := func(s, other *Server) {
		t.Helper()
		if err := Put(t.Context(), root, list, direct); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(other.File(list[0].Domain)); err == nil || !s.isLoaded() || Difference(root, &list[0]) != "" || Abandoned(root) != nil || Leftovers(root, list, nil) != nil {
			t.Errorf("PHP %s: %v, loaded %t, %s, %q, %q", s.Version, err, s.isLoaded(), Difference(root, &list[0]), Abandoned(root), Leftovers(root, list, nil))
		}
		if conn, err := net.Dial("unix", s.belowRoot(list[0].PHPSocket())); err != nil {
			t.Error(err)
		} else {
			conn.Close()
		}
	}
	runs(newer, own)
	install(t, own)
	runs(own, newer)
	if err := os.Remove(own.program()); err != nil {
		t.Fatal(err)
	}
	if domains := Abandoned(root); len(domains) != 1 {
		t.Errorf("its version is gone: %q", domains)
	}
}

func TestHas(t *testing.T) {
	installed := []string{"9.1", "8.4", "8.4-redis", "8.3", "7.4"}
	for part, want := range map[string]bool{
		"8.4": true, "8.4-redis": true, "8.3": true, "8.3-redis": false, "8.4-memcached": false,
		"8.2": true, "8.2-redis": false, "8.5": false, "7.3": true, "9.0": true, "9.2": false, "": false,
	} {
		if got := Has(installed, part); got != want {
			t.Errorf("%q: %t", part, got)
		}
	}
	if by := versionFor(installed, "8.2"); by != "8.3" {
		t.Errorf("PHP %s runs the sites of 8.2", by)
	}
}

// TestCheck: a missing extension is reported with the command that installs it.
func TestCheck(t *testing.T) {
	root := run(t)
	spec := specs(t, root, 1)[0]
	spec.Pool = "php_value[session.save_handler] = redis\n"
	err := Put(t.Context(), root, []site.Spec{spec}, direct)
	if err == nil || fault.Message(err) != "site s0.example: PHP-FPM "+version+" is missing the redis extension, which stores the sessions" || fault.HintOf(err) != "apt-get -y install php"+version+"-redis" {
		t.Errorf("%v, hint %q", err, fault.HintOf(err))
	}
}

// TestPutRefuses: if new pools do not work, the server keeps its old ones.
func TestPutRefuses(t *testing.T) {
	root := run(t)
	s := &Server{version, root}
	list := specs(t, root, 2)
	if err := Put(t.Context(), root, list[:1], direct); err != nil {
		t.Fatal(err)
	}
	pid := s.pid()
	list[1].Pool = strings.Replace(list[1].Pool, "20001", "no-such-user", 1)
	err := Put(t.Context(), root, list, direct)
	if err == nil || !strings.Contains(fault.Message(err), "[pool iwx-s1.example] cannot get uid for user 'no-such-user'") {
		t.Errorf("%v", err)
	}
	if what := Difference(root, &list[0]); what != "" || s.pid() != pid {
		t.Error(what, s.pid(), pid)
	}
	if unknown := UnknownSites(root, func(string) bool { return false }); len(unknown) != 1 {
		t.Error(unknown)
	}
	list[0].Deleted = true
	if err := Remove(t.Context(), root, Leftovers(root, list, nil), direct); err != nil {
		t.Fatal(err)
	}
	if unknown := UnknownSites(root, func(string) bool { return false }); unknown != nil || s.pid() == 0 {
		t.Error(unknown, s.pid())
	}
}

// TestPutBesideOthers: an administrator's pool with the name of the domain, or the pool of a former
// site of the same user, does not affect the running pools.
func TestPutBesideOthers(t *testing.T) {
	root := run(t)
	s := &Server{version, root}
	list := specs(t, root, 2)
	own := filepath.Join(s.pools(), "a.conf")
	const rest = "user = www-data\npm = ondemand\npm.max_children = 1\n"
	text := "[s0.example]\nlisten = \"" + root + "/own.sock\" ; a comment\n" + rest + "php_admin_value[open_basedir] = /\n"
	for _, name := range []string{"x", "y"} {
		text += "[" + name + "]\nlisten = " + root + "/$pool.sock\n" + rest
	}
	if err := os.WriteFile(own, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := Put(t.Context(), root, list[:1], direct); err != nil {
		t.Fatal(err)
	}
	for _, socket := range []string{root + "/own.sock", root + "/x.sock", root + "/y.sock", s.belowRoot(list[0].PHPSocket())} {
		if _, err := os.Stat(socket); err != nil {
			t.Error(err)
		}
	}

	pid := s.pid()
	list[1].Pool = strings.ReplaceAll(list[0].Pool, "s0.example", "s1.example")
	list[1].User = list[0].User
	if err := Put(t.Context(), root, list[1:], direct); err != nil || Difference(root, &list[1]) != "" || s.pid() != pid {
		t.Errorf("%v, %s, process %d, was %d", err, Difference(root, &list[1]), s.pid(), pid)
	}
	if _, err := os.Stat(s.File("s0.example")); err == nil {
		t.Error("the pool of the former site is there")
	}

	list[0].Pool = strings.Replace(list[0].Pool, vhost.Mark(root)+list[0].PHPSocket(), root+"/own.sock", 1)
	if err := Put(t.Context(), root, list[:1], direct); err == nil || s.pid() != pid {
		t.Errorf("a socket of the administrator's: %v, process %d, was %d", err, s.pid(), pid)
	}
}

// TestRemoveSockets: a server can start although a customer has kept a socket open that it left
// when it was killed.
func TestRemoveSockets(t *testing.T) {
	root := run(t)
	s := &Server{version, root}
	list := specs(t, root, 1)
	if err := Put(t.Context(), root, list, direct); err != nil {
		t.Fatal(err)
	}
	if why := WhyStopped(root); why != "" {
		t.Errorf("it runs: %s", why)
	}
	if err := s.stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	testenv.Until(t, "PHP-FPM has ended", func() bool { return s.pid() == 0 })
	if why := WhyStopped(root); why != "" {
		t.Errorf("it may be starting with its first pool: %s", why)
	}
	old := time.Now().Add(-2 * loadLimit)
	if err := os.Chtimes(s.dropIn(), old, old); err != nil {
		t.Fatal(err)
	}
	if why := WhyStopped(root); why != "php"+version+"-fpm is not running" {
		t.Errorf("it does not run: %q", why)
	}
	customer, err := net.Listen("unix", s.belowRoot(list[0].PHPSocket()))
	if err != nil {
		t.Fatal(err)
	}
	defer customer.Close()
	if err := s.removeSockets(); err != nil {
		t.Fatal(err)
	}
	start(t, s)
}

// BenchmarkReload adds a pool to a number of others.
func BenchmarkReload(b *testing.B) {
	const pools = 1000
	root := run(b)
	list := specs(b, root, pools)
	if err := Put(b.Context(), root, list, direct); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		list[0].Pool += ";\n"
		if err := Put(b.Context(), root, list, direct); err != nil {
			b.Fatal(err)
		}
	}
	b.StopTimer()
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", (&Server{version, root}).pid()))
	b.Log(string(status))
}
