// Package cpanel translates an unpacked cPanel account archive into the layout of package archive. It was written
// from the documented layout, and has not met an archive that cPanel itself has created. See iwx-migrate(7).
package cpanel

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// home is where the user's files are until the translation ends.
const home = "homedir"

// Is reports whether dir holds an unpacked cPanel archive.
func Is(dir string) bool {
	_, notNeutral := os.Lstat(path.Join(dir, archive.AccountFile))
	info, err := os.Lstat(path.Join(dir, "cp"))
	return notNeutral != nil && err == nil && info.IsDir()
}

// Translate converts the result of archive.Unpack in place, and returns what archive.Read then finds. Everything that
// cannot be carried over is listed in Skipped. After an error, dir is of no further use; the account is still returned
// if it can be checked for further problems.
func Translate(ctx context.Context, dir string) (*archive.Account, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	t := &translator{tree: tree{root: root}, ctx: ctx, old: addresses{}, moved: map[string][][2]string{}, account: archive.Account{Version: archive.Version}}
	if t.space, _, err = archive.Room(dir); err != nil {
		return nil, err
	}
	for _, step := range []func(){t.readUser, t.clearTheWay, t.readSites, t.adaptFiles, t.writeMovedSettings, t.readSelector, t.readZones, t.readMail, t.translateZones, t.readCertificates, t.readDatabases, t.readCrontab, t.readKeys, t.finish} {
		if step(); t.err != nil || ctx.Err() != nil {
			return nil, cmp.Or(ctx.Err(), errors.Join(append(t.rejected, t.err)...))
		}
	}
	a, err := archive.Read(dir)
	return a, errors.Join(append(t.rejected, err)...)
}

type translator struct {
	tree
	ctx     context.Context
	account archive.Account

	settings map[string]string // of cp/USER
	oldHomes []string
	vhosts   []vhost         // one for each of account.Sites
	names    map[string]bool // of all sites
	old      addresses       // of the old server
	zones    []zone
	remote   map[string]bool // for each mail domain, whether its mailboxes are elsewhere

	moved    map[string][][2]string // by directory: the names and values of the PHP settings in its .htaccess
	rejected []error
}

// skip records something that cannot be carried over.
func (t *translator) skip(format string, args ...any) {
	const most = 10_000
	switch n := len(t.account.Skipped); {
	case n < most:
		t.account.Skip(format, args...)
	case n == most:
		t.refuse("more than %d items cannot be carried over; the first is: %s", most, t.account.Skipped[0])
	}
}

// reject is like refuse, but the translation continues, to find all problems.
func (t *translator) reject(format string, args ...any) {
	t.rejected = append(t.rejected, fault.Hint(fault.New(fault.Usage, format, args...), "see iwx-migrate(7)"))
}

func (t *translator) readUser() {
	var users []string
	for _, e := range t.list("cp") {
		if e.Type().IsRegular() && !strings.HasSuffix(e.Name(), ".cache") && e.Name()[0] != '.' {
			users = append(users, e.Name())
		}
	}
	if len(users) != 1 {
		t.refuse("expected the file of one account in cp, but found %d", len(users))
		return
	}
	a := &t.account
	a.User, t.settings = users[0], map[string]string{}
	for _, line := range t.lines("cp/" + a.User) {
		key, value, _ := strings.Cut(line, "=")
		t.settings[key] = value
	}
	if since := cmp.Or(t.settings["STARTDATE"], t.settings["UUID"]); since != "" {
		a.ID = fmt.Sprintf("cpanel-%.16x", sha256.Sum256([]byte(a.User+"\n"+since)))
	} else {
		t.skip("cp/%s has no STARTDATE, so a newer archive cannot refresh this account", a.User)
	}
	t.oldHomes = append(lists.Map(t.lines("homedir_paths"), path.Clean), "/home/"+a.User)
	// Root creates a link there, so it must not be the home of somebody else.
	if dir := t.oldHomes[0]; archive.IsOldHome(dir) && path.Base(dir) == a.User {
		a.OldHome = dir
	} else {
		t.skip("the old home %.200q will not exist here: update absolute paths in the account's files", dir)
	}

	a.Shell = t.settings["HASSHELL"] == "y" || t.settings["HASSHELL"] == "1"
	if shell := t.line("shell"); shell != "" {
		a.Shell = !slices.Contains([]string{"noshell", "nologin", "false"}, path.Base(shell))
	}
	if hash, _ := unlock(t.line("shadow")); site.CheckPassword(hash) == nil {
		a.Password = hash
	} else if hash != "" {
		t.skip("the account's own password has a hash that is not supported")
	}
	if text := t.line("quota"); text != "" && text != "unlimited" {
		megabytes, err := strconv.ParseUint(text, 10, 32)
		if a.Quota = int64(megabytes) << 20; err != nil {
			a.Quota = 0
			t.skip("the quota %.30q is not a number of megabytes, so the account has none", text)
		}
	}
	if n, _ := strconv.Atoi(t.settings["MAX_EMAIL_PER_HOUR"]); n > 0 {
		a.MailHourly = min(n, 1e6)
	}
	t.old.add(t.settings["IP"])
	t.old.add(t.settings["IPV6"])
}

func (t *translator) isSuspended() bool {
	return t.settings["SUSPENDED"] != "" && t.settings["SUSPENDED"] != "0"
}

// unlock removes the marks of a suspended login from a hash.
func unlock(hash string) (plain string, locked bool) {
	plain = strings.TrimLeft(strings.ReplaceAll(hash, "*LOCKED*", ""), "!")
	return plain, plain != hash
}

// clearTheWay makes room for the neutral layout.
func (t *translator) clearTheWay() {
	for _, name := range []string{archive.FilesDir, archive.DatabasesDir, archive.MailDir} {
		if t.exists(name) {
			t.skip("%q is not part of a cPanel archive", name)
			t.remove(name)
		}
		t.mkdir(name)
	}
	if !t.isDir(home) {
		t.refuse("the archive has no home directory; create it without --skiphomedir")
	}
}

func (t *translator) readKeys() {
	for _, name := range []string{"authorized_keys", "authorized_keys2"} {
		for _, line := range t.lines(home + "/.ssh/" + name) {
			key, err := site.ParseKey(line)
			switch keys := &t.account.Keys; {
			case err != nil:
				t.skip("an SSH key in .ssh/%s is left out: %v", name, err)
			case slices.Contains(*keys, key.Line):
			case len(*keys) == site.MaxKeys:
				t.skip("the SSH key %s is left out: the limit is %d keys", key.Fingerprint, site.MaxKeys)
			default:
				*keys = append(*keys, key.Line)
			}
		}
	}
}

// finish reports and removes the rest of the archive, and writes the description.
func (t *translator) finish() {
	for _, feature := range [][2]string{
		{"psql", "PostgreSQL databases"}, {"mm", "Mailman mailing lists"}, {"dnssec_keys", "DNSSEC keys (remove the DS records at the registrar before you change the name servers)"},
		{"httpfiles", "custom Apache includes"}, {home + "/.caldav", "calendars and contacts"}, {home + "/etc/webdav/passwd", "Web Disk accounts"},
	} {
		if t.hasData(feature[0]) {
			t.skip("%s are not supported: %s", feature[1], feature[0])
		}
	}
	for _, line := range t.lines("proftpdpasswd") {
		if name, _, _ := strings.Cut(line, ":"); !slices.Contains([]string{t.account.User, t.account.User + "_logs", "ftp", "anonymous"}, name) {
			t.skip("the FTP account %.100q is not supported; use SFTP as the site's user", name)
		}
	}
	t.rename(home, path.Join(archive.FilesDir, site.HomeName))

	const handled = `apache_tls cp cron dnssec_keys dnszones domainkeys homedir_paths httpfiles meta mm mysql mysql-timestamps mysql.sql
		mysql.sql-auth.json proftpdpasswd psql quota shadow shell userdata va vad version vf`
	var rest []string
	for _, e := range t.list(".") {
		name := e.Name()
		if name == archive.FilesDir || name == archive.DatabasesDir || name == archive.MailDir {
			continue
		}
		if !slices.Contains(strings.Fields(handled), name) && t.hasData(name) {
			rest = append(rest, name)
		}
		t.remove(name)
	}
	if len(rest) > 0 {
		t.skip("cPanel's own logs, statistics and settings are not used: %s", strings.Join(rest, ", "))
	}
	if err := t.account.Check(); err != nil {
		t.fail(err)
		return
	}
	data, err := json.MarshalIndent(&t.account, "", "  ")
	t.fail(err)
	t.write(archive.AccountFile, data, 0o600)
}

// A tree is the unpacked archive. After the first error, its methods change nothing. They treat a path that leads
// through a symbolic link as missing.
type tree struct {
	root  *os.Root
	space int64 // bytes that decompressed files may still use
	err   error
}

func (t *tree) fail(err error) {
	if t.err == nil {
		t.err = err
	}
}

func (t *tree) refuse(format string, args ...any) {
	t.fail(fault.Hint(fault.New(fault.Usage, format, args...), "see iwx-migrate(7)"))
}

// stat returns nil for a missing entry.
func (t *tree) stat(name string) fs.FileInfo {
	if dir := path.Dir(name); dir != "." && (dir == name || !t.isDir(dir)) {
		return nil
	}
	info, _ := t.root.Lstat(name)
	return info
}

func (t *tree) exists(name string) bool { return t.stat(name) != nil }

func (t *tree) isDir(name string) bool {
	info := t.stat(name)
	return info != nil && info.IsDir()
}

func (t *tree) list(dir string) []fs.DirEntry {
	if !t.isDir(dir) {
		return nil
	}
	entries, err := archive.List(t.root, dir)
	t.fail(err)
	return entries
}

// hasData reports whether name is a file that is not empty, or a directory with such a file.
func (t *tree) hasData(name string) bool {
	info := t.stat(name)
	if info == nil || !info.IsDir() {
		return info != nil && info.Mode().IsRegular() && info.Size() > 0
	}
	found := errors.New("found")
	return found == archive.Walk(t.root, name, func(in *os.Root, _ string, e fs.DirEntry) error {
		if info, err := in.Lstat(e.Name()); err == nil && info.Mode().IsRegular() && info.Size() > 0 {
			return found
		}
		return nil
	})
}

// maxFile limits the files that describe the account.
const maxFile = 8 << 20

// read returns a file's content, nil if it is missing.
func (t *tree) read(name string) []byte {
	if !t.exists(name) {
		return nil
	}
	data, err := archive.ReadFile(t.root, name, maxFile)
	t.fail(err)
	return data
}

// lines returns the trimmed lines of a file, without comments and empty ones.
func (t *tree) lines(name string) (list []string) {
	for line := range strings.Lines(strings.TrimPrefix(string(t.read(name)), "\ufeff")) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			list = append(list, line)
		}
	}
	return list
}

func (t *tree) line(name string) string { return append(t.lines(name), "")[0] }

func (t *tree) do(change func() error) {
	if t.err == nil {
		t.err = change()
	}
}

func (t *tree) remove(name string)     { t.do(func() error { return t.root.RemoveAll(name) }) }
func (t *tree) rename(from, to string) { t.do(func() error { return t.root.Rename(from, to) }) }

func (t *tree) mkdir(name string) {
	t.do(func() error { return cmp.Or(t.root.Mkdir(name, 0o755), disown(t.root, name)) })
}

// write replaces a file or a link by a new file.
func (t *tree) write(name string, data []byte, mode fs.FileMode) {
	t.remove(name)
	t.do(func() error {
		return cmp.Or(t.root.WriteFile(name, data, 0o600), t.root.Chmod(name, mode), disown(t.root, name))
	})
}

// disown gives a new file the owner that unpacked ones have.
func disown(root *os.Root, name string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	return root.Lchown(name, archive.Nobody, archive.Nobody)
}
