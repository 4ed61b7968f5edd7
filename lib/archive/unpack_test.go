package archive

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/testenv"
)

var then = time.Date(2020, 2, 3, 4, 5, 6, 0, time.UTC)

type entry struct {
	tar.Header
	text string
}

func file(name, text string) entry {
	return entry{tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o644, Size: int64(len(text)), ModTime: then}, text}
}

func special(kind byte, name string, mode int64) entry {
	return entry{Header: tar.Header{Typeflag: kind, Name: name, Mode: mode, ModTime: then}}
}

func symlink(name, target string) entry {
	return entry{Header: tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: target}}
}

func hardLink(name, target string) entry {
	return entry{Header: tar.Header{Typeflag: tar.TypeLink, Name: name, Linkname: target}}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// pack returns an archive, which ends after the header of an entry whose text is too short.
func pack(t testing.TB, entries ...entry) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, e := range entries {
		must(t, w.WriteHeader(&e.Header))
		w.Write([]byte(e.text))
	}
	w.Close()
	return b.Bytes()
}

func gzipped(data []byte) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write(data)
	w.Close()
	return b.Bytes()
}

// unpack fails the test if anything but the result appears, or if a link in the result leads outside.
func unpack(t testing.TB, data []byte, o Options) (dir string, stats Stats, err error) {
	t.Helper()
	parent := t.TempDir()
	dir = filepath.Join(parent, "out")
	must(t, cmp.Or(os.Mkdir(dir, 0o700), os.WriteFile(parent+"/archive", data, 0o600)))
	stats, err = Unpack(t.Context(), parent+"/archive", dir, o)
	if list, _ := os.ReadDir(parent); len(list) != 2 {
		t.Fatalf("beside the directory: %v", list)
	}
	filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		if err != nil {
			return nil
		}
		if to, _ := filepath.EvalSymlinks(name); to != "" && !strings.HasPrefix(to+"/", dir+"/") && !strings.HasPrefix(to, "/usr/") {
			t.Fatalf("%s leads to %s", name, to)
		}
		if info, err := e.Info(); err == nil && (info.Sys().(*syscall.Stat_t).Uid == 0 || info.Mode()&(fs.ModeSetuid|fs.ModeDevice) != 0) {
			t.Fatalf("%s is root's, setuid or a device", name)
		}
		return nil
	})
	return dir, stats, err
}

func text(t testing.TB, name string) string {
	t.Helper()
	data, err := os.ReadFile(name)
	must(t, err)
	return string(data)
}

func stat(t testing.TB, name string) fs.FileInfo {
	t.Helper()
	info, err := os.Lstat(name)
	must(t, err)
	return info
}

func ordinary(t testing.TB, top string) []entry {
	secret := file("./wp-config.php", "secret")
	secret.Mode = 0o400
	home := pack(t,
		special(tar.TypeDir, "./", 0o711), special(tar.TypeDir, "./public_html/", 0o2750), secret,
		file("./public_html/index.php", "old"), file("./public_html/index.php", "new"), hardLink("./copy", "./public_html/index.php"),
		hardLink("./mail/cur/1", "./copy"), symlink("./www", "public_html"), symlink("./public_html/up", "/home/ann/wp-config.php"),
		symlink("./moved", "/home3/ann/public_html"), symlink("./around", "../ann/copy"), symlink("./access-logs", "/etc/apache2/logs/domlogs/ann"),
		symlink("./venv/python", "/usr/bin/python3"), symlink("./.cagefs/tmp/mysql.sock", "/var/lib/mysql/mysql.sock"), special(tar.TypeFifo, "./pipe", 0o600))
	return []entry{file(top+"homedir.tar", string(home)), file(top+"cp/ann", "DNS=example.org\n"), file(top+"homedir_paths", "/home/ann\n")}
}

func TestUnpack(t *testing.T) {
	for _, top := range []string{"", "./", "cpmove-ann/"} {
		var done, total int64
		dir, stats, err := unpack(t, gzipped(pack(t, ordinary(t, top)...)), Options{Progress: func(d, t int64) { done, total = d, t }})
		must(t, err)
		if done == 0 || done != total {
			t.Errorf("progress ends at %d of %d", done, total)
		}
		home := dir + "/homedir/"
		for name, want := range map[string]string{"www": "public_html", "public_html/up": "../wp-config.php", "moved": "public_html", "around": "copy", "venv/python": "/usr/bin/python3", "access-logs": ""} {
			if got, _ := os.Readlink(home + name); got != want {
				t.Errorf("%s leads to %q, want %q", name, got, want)
			}
		}
		for name, want := range map[string]fs.FileMode{"": fs.ModeDir | 0o711, "public_html": fs.ModeDir | fs.ModeSetgid | 0o750, "wp-config.php": 0o400, "copy": 0o644} {
			if info := stat(t, home+name); info.Mode() != want || !info.ModTime().Equal(then) {
				t.Errorf("%s has mode %v and time %v", name, info.Mode(), info.ModTime())
			}
		}
		if copied := stat(t, home+"copy"); !os.SameFile(copied, stat(t, home+"public_html/index.php")) || os.SameFile(copied, stat(t, home+"mail/cur/1")) {
			t.Error("hard links must be kept among the user's files, and only there")
		}
		if got := text(t, home+"mail/cur/1"); got != "new" {
			t.Errorf("the copy has %q", got)
		}
		want := []string{
			`"homedir/pipe" is a named pipe`,
			`"homedir/access-logs" is a symbolic link to "/etc/apache2/logs/domlogs/ann", outside the account`,
			`"homedir/.cagefs/tmp/mysql.sock" is a symbolic link to "/var/lib/mysql/mysql.sock", outside the account`,
		}
		if !slices.Equal(stats.Skipped, want) {
			t.Errorf("skipped %q", stats.Skipped)
		}
	}
}

func TestSkim(t *testing.T) {
	dir, _, err := unpack(t, pack(t, file("t/homedir/a", "data"), file("t/homedir/etc/example.org/shadow", "hash"), file("t/mysql/a.sql", "dump"), file("t/mysql.sql", "GRANT")), Options{Skim: true})
	must(t, err)
	for name, want := range map[string]string{"homedir/a": "\x00\x00\x00\x00", "mysql/a.sql": "dump", "homedir/etc/example.org/shadow": "hash", "mysql.sql": "GRANT"} {
		if got := text(t, dir+"/"+name); got != want {
			t.Errorf("%s has %q", name, got)
		}
	}
}

type badArchive struct {
	want string
	data []byte
}

func badArchives(t testing.TB) []badArchive {
	sized := func(size int64) entry {
		e := file("files/big", "")
		e.Size = size
		return e
	}
	good := pack(t, file("files/a", "a"), file("files/b", strings.Repeat("b", 2000)))
	zipped := gzipped(good)
	wrongSum := slices.Clone(zipped)
	wrongSum[len(wrongSum)-6]++
	return []badArchive{
		{`"../x" leads outside`, pack(t, file("../x", ""))},
		{`"files/../../x" leads outside`, pack(t, file("files/../../x", ""))},
		{`"/x" leads outside`, pack(t, file("/x", ""))},
		{`"homedir/../x" leads outside`, pack(t, file("homedir.tar", string(pack(t, file("../x", "")))))},
		{`"files/a" is a hard link to "../archive", outside`, pack(t, hardLink("files/a", "../archive"))},
		{`"files/a" is a hard link to "files/b", which is not a file`, pack(t, hardLink("files/a", "files/b"))},
		{`"files" is a symbolic link to "/", so the archive lacks`, pack(t, symlink("files", "/"))},
		{`so the archive lacks`, pack(t, symlink("databases/a.sql", "../files/a.sql"))},
		{`so the archive lacks`, pack(t, symlink("homedir/mail/a.example", "/mnt/mail"))},
		{`"../y" leads outside`, pack(t, file("../x", ""), file("../y", ""))},
		{`"files/a/x" would be written through "files/a"`, pack(t, symlink("files/a", "."), file("files/a/x", ""))},
		{`"files/a/x" would be written through "files/a"`, pack(t, symlink("files/a", "/usr/share"), file("files/a/x", ""))},
		{`"files/a" would replace a directory`, pack(t, file("files/a/x", ""), symlink("files/a", "."))},
		{`"files/big" exceeds the limit of 4194304 MiB`, pack(t, sized(1<<62))},
		{`"files/big" does not fit`, pack(t, sized(MaxBytes))},
		{`has a name of more than 255`, pack(t, file(strings.Repeat("a", 256), ""))},
		{`directories deep`, pack(t, file(strings.Repeat("a/", 300)+"a", ""))},
		{`exceeds the limit of 100 entries`, pack(t, file(strings.Repeat("a/", 200)+"a", ""))},
		{`truncated at "files/a"`, good[:1024]},
		{`truncated at "files/b"`, good[:2000]},
		{`truncated at "files/b"`, zipped[:len(zipped)-4]},
		{`damaged at "files/b": gzip: invalid checksum`, wrongSum},
		{`continues after its end`, slices.Concat(good, good)},
		{`not a tar archive`, nil},
		{`not a tar archive`, bytes.Repeat([]byte("<html>"), 200)},
		{`zip archives are not supported`, []byte("PK\x03\x04")},
	}
}

func TestUnpackRefuses(t *testing.T) {
	for _, tt := range badArchives(t) {
		for _, skim := range []bool{false, true} {
			_, _, err := unpack(t, tt.data, Options{Skim: skim, MaxEntries: 100})
			if fault.CodeOf(err) != fault.Usage || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %s", err, tt.want)
			}
		}
	}
}

func TestUnpackSkipsStrays(t *testing.T) {
	account := file(AccountFile, `{"old_home": "/home/ann"}`)
	for _, tt := range []badArchive{
		{`"files/a" is a symbolic link to "/etc/passwd", outside`, pack(t, symlink("files/a", "/etc/passwd"))},
		{`"files/a" is a symbolic link to "/home/ann2/x", outside`, pack(t, account, symlink("files/a", "/home/ann2/x"))},
		{`"files/a" is a symbolic link to "/home/ann/../bob", outside`, pack(t, account, symlink("files/a", "/home/ann/../bob"))},
		{`"homedir/a" is a symbolic link to "/home/bob/x", outside`, pack(t, symlink("homedir/a", "/home/bob/x"), file("cp/ann", ""))},
		{`"files/a" is a symbolic link to "../mail", outside`, pack(t, symlink("files/a", "../mail"))},
		{`"files/b" is a symbolic link to "a/../..", outside`, pack(t, symlink("files/a", "."), symlink("files/b", "a/../.."))},
		{`"files/up" is a symbolic link to "../..", outside`, pack(t, symlink("files/a/b/up", "../.."), hardLink("files/up", "files/a/b/up"))},
		{`"files/a" is a symbolic link to "../../../etc", outside`, pack(t, file(AccountFile, `{"old_home": ".."}`), symlink("files/a", "../../../etc"), account)},
		{`"files/null" is a device`, pack(t, special(tar.TypeChar, "files/null", 0o666))},
	} {
		dir, stats, err := unpack(t, tt.data, Options{})
		must(t, err)
		if _, err := os.Lstat(dir + "/" + strings.Split(tt.want, `"`)[1]); err == nil || len(stats.Skipped) != 1 || !strings.Contains(stats.Skipped[0], tt.want) {
			t.Errorf("got %q and %v, want %s", stats.Skipped, err, tt.want)
		}
	}
}

func FuzzUnpack(f *testing.F) {
	f.Add(pack(f, ordinary(f, "top/")...))
	for _, tt := range badArchives(f) {
		f.Add(tt.data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if _, _, err := unpack(t, data, Options{MaxBytes: 1 << 20, MaxEntries: 100}); err != nil && fault.CodeOf(err) != fault.Usage {
			t.Error(err)
		}
	})
}

// FuzzEntries builds the archive from lines such as "l NAME TARGET", which a fuzzer cannot do through tar's checksums.
func FuzzEntries(f *testing.F) {
	f.Add("l files/a .\nl files/b a/..\nh files/c files/b\nf files/d/e x\nd files/d")
	f.Add("l t/homedir/a /home/ann/b\nf t/cp/ann\nf t/homedir_paths /home/ann\nl t/homedir/b/c ../../ann/a\nh t/homedir/mail/x t/cp/ann")
	f.Fuzz(func(t *testing.T, script string) {
		var entries []entry
		for line := range strings.SplitSeq(strings.ReplaceAll(script, "\x00", ""), "\n") {
			w := append(strings.SplitN(line, " ", 3), "", "")
			name := strings.TrimRight(w[1], "/")
			if e, found := map[string]entry{"f": file(name, w[2]), "d": special(tar.TypeDir, name, 0), "l": symlink(name, w[2]), "h": hardLink(name, w[2])}[w[0]]; found {
				entries = append(entries, e)
			}
		}
		if _, _, err := unpack(t, pack(t, entries...), Options{}); err != nil && fault.CodeOf(err) != fault.Usage {
			t.Error(err)
		}
	})
}

func TestWriter(t *testing.T) {
	testenv.Need(t, "tar")
	user := t.TempDir()
	in := func(name string) string { return filepath.Join(user, name) }
	sparse := in("home/" + strings.Repeat("GNU_", 30))
	must(t, cmp.Or(os.Mkdir(in("home"), 0o750), os.Mkdir(in("public_html"), 0o755), os.Mkdir(in("php-fpm"), 0o755),
		os.WriteFile(in("public_html/\xff.php"), []byte("page"), 0o644), os.Link(in("public_html/\xff.php"), in("home/linked")),
		os.WriteFile(in("home/sh"), nil, 0o755), os.Chmod(in("home/sh"), 0o755|fs.ModeSetuid), syscall.Mkfifo(in("home/pipe"), 0o600),
		os.Symlink(in("public_html"), in("home/www")), os.Symlink("/etc", in("home/etc")), os.Symlink("/home/ann/sh", in("home/old")),
		os.WriteFile(in("home/vanishes"), nil, 0o644), os.WriteFile(sparse, []byte("start"), 0o644)))
	f, err := os.OpenFile(sparse, os.O_WRONLY, 0)
	must(t, err)
	_, err = f.WriteAt([]byte("middle"), 4<<20)
	must(t, cmp.Or(err, f.Truncate(9<<20+1), f.Close()))

	for i, compression := range []string{"", "gzip", "zstd"} {
		var b bytes.Buffer
		w, err := NewWriter(&b, compression)
		must(t, err)
		must(t, w.Account(&Account{Version: Version, User: "ann", OldHome: "/home/ann", Sites: []Site{{Domain: "example.org"}}}))
		must(t, w.Tree(t.Context(), FilesDir, user, func(name string) bool {
			return name == "php-fpm" || name == "home/vanishes" && os.Remove(in(name)) != nil
		}))
		must(t, w.Close())
		if want := []int{4, 3, 3}[i]; len(w.Skipped) != want || b.Len() > 50_000 {
			t.Errorf("%d bytes, skipped %q", b.Len(), w.Skipped)
		}
		dir, stats, err := unpack(t, b.Bytes(), Options{})
		must(t, err)
		if _, err := Read(dir); err != nil || len(stats.Skipped) > 0 {
			t.Fatal(err, stats)
		}
		dirs := []string{dir}
		if compression == "" {
			dirs = append(dirs, t.TempDir())
			cmd := exec.Command("tar", "-xC", dirs[1])
			cmd.Stdin = &b
			must(t, cmd.Run())
		}
		for _, dir := range dirs {
			copied := dir + "/files/home/" + filepath.Base(sparse)
			if text(t, copied) != text(t, sparse) || stat(t, copied).Sys().(*syscall.Stat_t).Blocks > 1000 {
				t.Error("the sparse file differs, or has lost its holes")
			}
			if text(t, dir+"/files/home/www/\xff.php") != "page" || !os.SameFile(stat(t, dir+"/files/home/linked"), stat(t, dir+"/files/public_html/\xff.php")) {
				t.Error("a link is lost")
			}
			if info, err := os.Stat(dir + "/files/home/old"); err != nil || info.Mode() != 0o755 {
				t.Error(info, err)
			}
		}
	}
}
