package account

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/sys/testenv"
)

// former makes the directory of a site as earlier versions did: it is the home, and belongs to the
// user.
func former(t *testing.T, h Homes, s *site.Site) string {
	t.Helper()
	dir := filepath.Join(h.Root, s.Dir)
	uid := int(s.UID)
	for _, err := range []error{
		os.MkdirAll(dir+"/public_html", 0o711),
		os.Chown(dir, uid, h.GID), os.Chmod(dir, 0o710),
		os.Chown(dir+"/public_html", uid, h.GID), os.Chmod(dir+"/public_html", 0o755|os.ModeSetgid),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	put(t, dir+"/public_html/index.html", "hello", 0o644, uid, h.GID)
	return dir
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Error(err)
	}
	return string(text)
}

// TestConvert: an old home becomes a directory like those of new sites, with every file at its old
// path and in the new home.
func TestConvert(t *testing.T) {
	testenv.NeedRoot(t)
	h, one := Homes{Root: t.TempDir(), GID: 33}, spec("ann", 20000)
	s := &one.Site
	dir := former(t, h, s)
	put(t, dir+"/private/config", "secret", 0o644, 20000, 20000)
	put(t, dir+"/.ssh/authorized_keys", "key", 0o600, 20000, 20000)
	put(t, dir+"/logs/access.log", "of root", 0o644, 0, 0)
	put(t, dir+"/home/inner", "inner", 0o600, 20000, 20000)
	if err := os.Chown(dir+"/home", 20000, 20000); err != nil {
		t.Fatal(err)
	}
	if what, err := h.Differ(t.Context(), []*site.Site{s}); err != nil || what[s.Domain].NotFixedBySync || !strings.Contains(what[s.Domain].Description, "still owned by its user") {
		t.Errorf("%+v, %v", what, err)
	}
	for range 2 {
		if err := h.Make(t.Context(), s); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{"": "40750 0:20000", "public_html": "42750 20000:33", "home": "40710 20000:33", "private": "120777 20000:20000"} {
		if got := statOf(t, filepath.Join(dir, name)); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	for name, want := range map[string]string{"private/config": "secret", ".ssh/authorized_keys": "key", "logs/access.log": "of root", "home/inner": "inner", "public_html/index.html": "hello"} {
		if read(t, filepath.Join(dir, name)) != want || name != "home/inner" && name[0] != 'p' && read(t, filepath.Join(dir, "home", name)) != want {
			t.Errorf("%s is another", name)
		}
	}
	if what, err := h.Differ(t.Context(), []*site.Site{s}); len(what) > 0 || err != nil {
		t.Errorf("%+v, %v", what, err)
	}
}

// TestConvertPHP: if the user had a file with the name of PHP's directory, it moves to the home. It
// does not stop the conversion, and the user gets no file of root's.
func TestConvertPHP(t *testing.T) {
	testenv.NeedRoot(t)
	h, one := Homes{Root: t.TempDir(), GID: 33}, spec("ann", 20000)
	s := &one.Site
	s.PHP = "8.2"
	dir := former(t, h, s)
	put(t, dir+"/php-fpm/log/mine", "mine", 0o644, 20000, 20000)
	if err := os.Chown(dir+"/php-fpm", 20000, 20000); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := h.Make(t.Context(), s); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{"php-fpm": "40751 0:20000", "php-fpm/log": "40700 20000:20000"} {
		if got := statOf(t, filepath.Join(dir, name)); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	if read(t, dir+"/home/php-fpm/log/mine") != "mine" {
		t.Error("the user's file is another")
	}
	if what, err := h.Differ(t.Context(), []*site.Site{s}); len(what) > 0 || err != nil {
		t.Errorf("%+v, %v", what, err)
	}
}

// makeTraced makes the directory of ann's site in a process whose system calls strace(1)
// tampers with. The error is that it was killed.
func makeTraced(t *testing.T, h Homes, inject string) error {
	t.Helper()
	out, err := traced(h, "-e", inject).CombinedOutput()
	if strings.Contains(string(out), "FAIL") {
		t.Fatalf("%s", out)
	}
	return err
}

// traced returns the command of makeTraced, with these options of strace(1).
func traced(h Homes, options ...string) *exec.Cmd {
	cmd := exec.Command("strace", slices.Concat([]string{"-f", "-qq", "-o", os.DevNull}, options, []string{os.Args[0], "-test.run=^TestMakeTraced$"})...)
	cmd.Env = append(os.Environ(), "IWX_TRACED="+h.Root)
	return cmd
}

// TestMakeTraced is the process of makeTraced.
func TestMakeTraced(t *testing.T) {
	root := os.Getenv("IWX_TRACED")
	if root == "" {
		return // this is a helper for other tests
	}
	runtime.LockOSThread() // strace(1) counts by thread
	one := spec("ann", 20000)
	if err := (Homes{Root: root, GID: 33}).Make(t.Context(), &one.Site); err != nil {
		t.Fatal(err)
	}
}

// TestConvertKilled kills a conversion at each of its steps. The document root is served all the
// time, and the next run completes the conversion.
func TestConvertKilled(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "strace")
	for _, call := range []string{"mkdirat", "symlinkat", "linkat", "unlinkat", "renameat2", "fchown", "fchownat", "fchmod", "fremovexattr"} {
		killed := true
		for n := 1; killed; n++ {
			h, one := Homes{Root: t.TempDir(), GID: 33}, spec("ann", 20000)
			dir := former(t, h, &one.Site)
			for _, name := range []string{"private/config", ".profile", "notes"} {
				put(t, dir+"/"+name, name, 0o644, 20000, 20000)
			}
			killed = makeTraced(t, h, fmt.Sprintf("inject=%s:signal=KILL:when=%d", call, n)) != nil
			if read(t, dir+"/public_html/index.html") != "hello" {
				t.Errorf("not served after %s %d", call, n)
			}
			if err := h.Make(t.Context(), &one.Site); err != nil {
				t.Fatal(err)
			}
			for _, name := range []string{"private/config", ".profile", "notes"} {
				if read(t, dir+"/"+name) != name || read(t, dir+"/home/"+name) != name {
					t.Errorf("%s is another after %s %d", name, call, n)
				}
			}
			if what, err := h.Differ(t.Context(), []*site.Site{&one.Site}); len(what) > 0 || err != nil {
				t.Errorf("%+v, %v after %s %d", what, err, call, n)
			}
			if killed {
				continue
			}
			if n == 1 {
				t.Errorf("%s is no step", call)
			}
		}
	}
}

// TestConvertOnNFS: a conversion works on file systems that cannot exchange names.
func TestConvertOnNFS(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "strace")
	h, one := Homes{Root: t.TempDir(), GID: 33}, spec("ann", 20000)
	dir := former(t, h, &one.Site)
	put(t, dir+"/notes", "note", 0o644, 20000, 20000)
	if err := makeTraced(t, h, "inject=renameat2:error=EINVAL"); err != nil {
		t.Fatal(err)
	}
	if read(t, dir+"/notes") != "note" || read(t, dir+"/home/notes") != "note" {
		t.Error("notes is another")
	}
}

// TestConvertOnNFSFails: a file that cannot be moved stays where it is, and the conversion says why.
func TestConvertOnNFSFails(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "strace")
	h, one := Homes{Root: t.TempDir(), GID: 33}, spec("ann", 20000)
	dir := former(t, h, &one.Site)
	put(t, dir+"/notes", "note", 0o644, 20000, 20000)
	out, err := traced(h, "-e", "inject=renameat2:error=EINVAL", "-e", "inject=renameat:error=EIO").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "move "+dir+"/notes: input/output error") {
		t.Errorf("%v: %s", err, out)
	}
	if read(t, dir+"/notes") != "note" {
		t.Error("notes is another")
	}
}

// TestDocumentRootThatIsALink: if the user has replaced the document root by a link to his own
// directory, that directory is still served. Other links are not.
func TestDocumentRootThatIsALink(t *testing.T) {
	testenv.NeedRoot(t)
	h, victim := Homes{Root: t.TempDir(), GID: 33}, spec("victim", 20001)
	if err := h.Make(t.Context(), &victim.Site); err != nil {
		t.Fatal(err)
	}
	secret := filepath.Join(h.Root, victim.Root)
	put(t, secret+"/config.php", "secret", 0o640, 20001, 33)
	before := statOf(t, secret)
	for i, tt := range []struct{ link, want string }{
		{"releases/current/web", "of release"}, {"DIR/releases/42/web", "of release"},
		{"../victim/public_html", ""}, {"/", ""}, {".", ""}, {"none", ""}, {"releases/root", ""},
	} {
		one := spec(fmt.Sprint("user", i), uint32(20010+i))
		s, uid := &one.Site, int(one.UID)
		dir := former(t, h, s)
		put(t, dir+"/releases/42/web/index.html", "of release", 0o644, uid, uid)
		put(t, dir+"/releases/root/index.html", "of root", 0o600, 0, 0)
		for _, err := range []error{
			os.Chown(dir+"/releases/42/web", uid, uid), os.Symlink("42", dir+"/releases/current"),
			os.Rename(dir+"/public_html", dir+"/old"), os.Symlink(strings.Replace(tt.link, "DIR", dir, 1), dir+"/public_html"),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
		if err := h.Make(t.Context(), s); err != nil {
			t.Fatal(err)
		}
		if got := statOf(t, dir+"/public_html"); got != fmt.Sprintf("42750 %d:33", uid) && got != fmt.Sprintf("40750 %d:33", uid) {
			t.Errorf("%s: document root is %s", tt.link, got)
		}
		text, err := os.ReadFile(dir + "/public_html/index.html")
		if string(text) != tt.want || (err == nil) != (tt.want != "") {
			t.Errorf("%s: %q is served, %v", tt.link, text, err)
		}
		for _, path := range []string{dir + "/old/index.html", dir + "/releases/current/web/index.html"} {
			if read(t, path) == "" {
				t.Errorf("%s: %s is lost", tt.link, path)
			}
		}
	}
	if got := statOf(t, secret); got != before {
		t.Errorf("the neighbour's became %s", got)
	}
}

// TestRacingCustomer: while root works in a customer's directory, the customer replaces files by
// links to another site's files, and to a directory of root's. Some rounds are so slow that he can
// act between any two steps. IWX_RACE_ROUNDS is the number of rounds.
func TestRacingCustomer(t *testing.T) {
	if dir := os.Getenv("IWX_RACE"); dir != "" {
		race(dir)
	}
	testenv.NeedRoot(t)
	testenv.Need(t, "strace")
	rounds, _ := strconv.Atoi(cmp.Or(os.Getenv("IWX_RACE_ROUNDS"), "300"))
	h, victim, mallory := Homes{Root: t.TempDir(), GID: 33}, spec("victim", 20001), spec("ann", 20000)
	for _, dir := range []string{filepath.Dir(h.Root), h.Root} {
		if err := os.Chmod(dir, 0o711); err != nil {
			t.Fatal(err)
		}
	}
	if err := h.Make(t.Context(), &victim.Site); err != nil {
		t.Fatal(err)
	}
	source := t.TempDir()
	put(t, source+"/sub/index.html", "hello", 0o644, 0, 0)
	var watched []string
	for _, path := range []string{victim.Dir, victim.Home, victim.Root} {
		watched = append(watched, filepath.Join(h.Root, path))
	}
	put(t, watched[2]+"/config.php", "secret", 0o640, 20001, 33)
	watched = append(watched, watched[2]+"/config.php")
	states := func() (list []string) {
		for _, path := range watched {
			list = append(list, statOf(t, path))
		}
		return list
	}
	before := states()

	dir := filepath.Join(h.Root, mallory.Dir)
	const slow = 10 // rounds
	var racer *exec.Cmd
	for n := range rounds {
		loot := place(t, h, &mallory.Site, n)
		if racer == nil {
			racer = startRace(t, dir)
		}
		if n < slow {
			if err := makeTraced(t, h, "inject=chown,fchown,fchownat,fchmod,fchmodat,mkdirat,openat2,renameat2,symlinkat:delay_enter=3000"); err != nil {
				t.Fatal(err)
			}
		}
		for _, err := range []error{h.Make(t.Context(), &mallory.Site), h.Make(t.Context(), &mallory.Site)} {
			if err != nil {
				t.Fatalf("round %d: the customer has made root fail: %v", n, err)
			}
		}
		if n%10 == 0 {
			if _, err := h.Differ(t.Context(), []*site.Site{&mallory.Site}); err != nil {
				t.Fatalf("round %d: %v", n, err)
			}
		}
		if n%100 == 0 { // slow, as it waits for the disk; it fails if there is something already
			_ = h.Fill(t.Context(), source, WebUser{33, 33}, &mallory.Site)
		}
		var st unix.Stat_t
		if err := unix.Fstat(int(loot.Fd()), &st); err != nil || st.Uid != 0 || st.Mode&0o7777 != 0o700 {
			t.Fatalf("round %d: the customer has a directory of root's: %+v, %v", n, st, err)
		}
		loot.Close()
		_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || filepath.Dir(path) == dir { // only root puts links there
				return nil
			}
			info, err := os.Lstat(path)
			if err == nil && info.Mode()&fs.ModeSymlink != 0 && info.Sys().(*syscall.Stat_t).Uid == 0 {
				t.Fatalf("round %d: the customer has a link of root's: %s", n, path)
			}
			return nil
		})
		if err := h.Remove(t.Context(), &mallory.Site); err != nil {
			t.Fatalf("round %d: %v", n, err)
		}
		if now := states(); !slices.Equal(now, before) {
			t.Fatalf("round %d: the neighbour's is %q, and was %q", n, now, before)
		}
	}
}

// place puts an old home of the customer in its place in one step, since he is already active
// there. It returns a directory of root's in it, which is not empty.
func place(t *testing.T, h Homes, s *site.Site, n int) (loot *os.File) {
	t.Helper()
	apart := Homes{Root: filepath.Join(h.Root, "apart"), GID: 33}
	dir := former(t, apart, s)
	if err := os.Chmod(apart.Root, 0o700); err != nil {
		t.Fatal(err)
	}
	put(t, dir+"/loot/secret", "of root", 0o600, 0, 0)
	put(t, dir+"/notes", "", 0o644, int(s.UID), int(s.UID))
	switch n % 3 {
	case 1:
		if err := os.Rename(dir+"/public_html", dir+"/www"); err != nil {
			t.Fatal(err)
		}
	case 2:
		put(t, dir+"/sub/file", "of root", 0o600, 0, 0)
		for _, err := range []error{
			os.Chown(dir+"/sub", int(s.UID), int(s.UID)), os.Rename(dir+"/public_html", dir+"/sub/www"), os.Symlink("sub/www", dir+"/public_html"),
			os.Lchown(dir+"/public_html", int(s.UID), int(s.UID)),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	err := os.Chmod(dir+"/loot", 0o700)
	if err == nil {
		err = errors.Join(os.Symlink("../victim/public_html", dir+"/link"), os.Lchown(dir+"/link", int(s.UID), int(s.UID)))
	}
	if err == nil {
		loot, err = os.Open(dir + "/loot")
	}
	if err == nil {
		err = os.Rename(dir, filepath.Join(h.Root, s.Dir))
	}
	if err != nil {
		t.Fatal(err)
	}
	return loot
}

// startRace starts the customer, and returns when he has exchanged something.
func startRace(t *testing.T, dir string) *exec.Cmd {
	t.Helper()
	self := filepath.Join(filepath.Dir(os.Args[0]), filepath.Base(os.Args[0]))
	cmd := exec.Command("/proc/self/fd/3", "-test.run=^TestRacingCustomer$")
	file, err := os.Open(self)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	cmd.ExtraFiles = []*os.File{file} // its directory may be closed to the customer
	cmd.Dir = "/"
	cmd.Env = []string{"IWX_RACE=" + dir}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 20000, Gid: 20000}, Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	if line, err := bufio.NewReader(out).ReadString('\n'); line != racing {
		t.Fatalf("the customer does not race: %q, %v", line, err)
	}
	return cmd
}

// racing is the line that the customer prints at the start.
const racing = "racing\n"

// race is the customer. It never returns.
func race(dir string) {
	said := false
	exchange := func(a, b string) {
		err := unix.Renameat2(unix.AT_FDCWD, dir+a, unix.AT_FDCWD, dir+b, unix.RENAME_EXCHANGE)
		if err == nil && !said {
			said = true
			fmt.Print(racing)
		}
	}
	for n := 0; ; n++ {
		_ = unix.Symlink("../victim/public_html", dir+"/link")
		for range 20 {
			exchange("/home", "/link")
			exchange("/public_html", "/link")
		}
		other := []string{"/loot", "/notes", "/www"}[n%3]
		exchange("/home", other)
		exchange("/public_html", other)
		for _, name := range []string{"/notes", "/loot", "/www", "/sub", "/link"} {
			_ = unix.Rename(dir+"/home"+name, dir+"/public_html/stolen")
		}
		exchange("/sub/www", "/sub/file")
		_ = unix.Symlink("../../victim", dir+"/public_html/sub")
		_ = unix.Symlink("../../victim", dir+"/home/notes")
	}
}
