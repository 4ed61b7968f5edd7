package mailimport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"syscall"

	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Directory is a mailbox on this server, in the format Maildir, mdbox or sdbox.
//
// Dovecot reads a copy of it. It would write to the original, may have no right to read it, and would follow a
// symbolic link there to other customers' mail.
type Directory struct {
	path, driver string
}

// FindDirectory returns the mailbox at a path, or in the home directory there.
func FindDirectory(at string) (*Directory, error) {
	if _, err := os.Stat(at); err != nil {
		return nil, err
	}
	for _, dir := range []string{"", "Maildir", "maildir", "mdbox", "sdbox", "mail"} {
		for _, format := range []struct{ sign, driver string }{{"storage", "mdbox"}, {"mailboxes", "sdbox"}, {"cur", "maildir"}, {"new", "maildir"}, {"INBOX/cur", "maildir"}} {
			own, _ := os.Lstat(filepath.Join(at, dir))
			if info, err := os.Lstat(filepath.Join(at, dir, format.sign)); err == nil && info.IsDir() && (dir == "" || own.IsDir()) {
				return &Directory{filepath.Join(at, dir), format.driver}, nil
			}
		}
	}
	return nil, fault.Hint(fault.New(fault.Usage, "%s is not a Maildir or an mdbox", at), "specify a single account's directory, which contains cur, or mailboxes and storage")
}

// String returns the path.
func (d *Directory) String() string { return d.path }

func (d *Directory) open(ctx context.Context, scratch string) (*session, error) {
	owner, err := host.LookupUser(ctx, "mail")
	if err != nil {
		return nil, err
	}
	config := filepath.Join(scratch, "dovecot.conf")
	if _, err := os.Stat(config); err != nil { // else this is a reconnect
		if err := d.prepare(ctx, scratch, config, int(owner.UID), int(owner.GID)); err != nil {
			return nil, err
		}
	}
	libexec, err := command.Output(ctx, "doveconf", "-d", "-h", "libexec_dir")
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(filepath.Join(libexec, "imap"), "-c", config)
	cmd.Dir, cmd.Env = scratch, []string{"USER=import", "HOME=" + scratch}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: owner.UID, Gid: owner.GID}}
	s, err := startIMAP(ctx, cmd)
	if err != nil {
		return nil, fault.Errorf("cannot read %s: %w", d.path, err)
	}
	return s, nil
}

// prepare makes the copy, and a configuration with which Dovecot reads it.
func (d *Directory) prepare(ctx context.Context, scratch, config string, uid, gid int) error {
	if err := os.Mkdir(scratch, 0o700); err != nil {
		return err
	}
	nested, err := d.copy(ctx, filepath.Join(scratch, "mail"), uid, gid)
	if errors.Is(err, syscall.ENOSPC) {
		return fault.Hint(fault.Errorf("not enough space for a working copy of %s", d.path), "the mailbox disk needs twice as much free space as the directory uses")
	}
	if err != nil {
		return err
	}
	version, err := command.Output(ctx, "dovecot", "--version")
	if err != nil {
		return err
	}
	inbox := "~/mail"
	if _, err := os.Stat(filepath.Join(scratch, "mail/INBOX/cur")); err == nil {
		inbox += "/INBOX"
	}
	text := "mail_plugins = zlib\nmail_location = " + d.driver + ":~/mail"
	if nested {
		text += ":LAYOUT=fs:INBOX=" + inbox
	}
	if version >= "2.4" {
		text = "dovecot_config_version = 2.4.0\ndovecot_storage_version = 2.4.0\nmail_plugins = mail_compress\nmail_path = ~/mail\nmail_driver = " + d.driver
		text += fmt.Sprintf("\nmail_home = %q\nimport_environment {\n  USER = import\n}", scratch) // it clears the environment
		if nested {
			text += "\nmailbox_list_layout = fs\nmail_inbox_path = " + inbox
		}
	}
	text += `
base_dir = .
log_path = /dev/stderr
stats_writer_socket_path =
ssl = no
mail_fsync = never
maildir_broken_filename_sizes = yes
imap_fetch_failure = no-after
`
	if err := os.WriteFile(config, []byte(text), 0o644); err != nil {
		return err
	}
	return os.Lchown(scratch, uid, gid) // last: until then, only root can change what is in it
}

// copy copies the directories and regular files. It reports whether folders of a Maildir are nested directories,
// instead of directories whose names begin with a dot.
func (d *Directory) copy(ctx context.Context, to string, uid, gid int) (nested bool, err error) {
	from, err := os.OpenRoot(d.path)
	if err != nil {
		return false, err
	}
	defer from.Close()
	own, err := os.Stat(filepath.Dir(to))
	if err != nil {
		return false, err
	}
	mkdir := func(dir string) error { return errors.Join(os.MkdirAll(dir, 0o700), os.Lchown(dir, uid, gid)) }
	dotted := false
	err = fs.WalkDir(from.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		target := filepath.Join(to, name)
		switch alive(ctx); {
		case err != nil:
		case ctx.Err() != nil:
			err = ctx.Err()
		case entry.IsDir():
			if info, _ := entry.Info(); info != nil && os.SameFile(info, own) {
				return fs.SkipDir
			}
			err = mkdir(target)
			if base := path.Base(name); d.driver == "maildir" && (base == "cur" || base == "new") {
				dotted, nested = dotted || name[0] == '.', nested || name[0] != '.' && name != base
				for _, sibling := range []string{"cur", "new", "tmp"} { // archives often lack the empty ones
					err = errors.Join(err, mkdir(filepath.Join(target, "..", sibling)))
				}
			}
		case entry.Type().IsRegular():
			err = copyFile(from, name, target, uid, gid)
		}
		if errors.Is(err, fs.ErrNotExist) { // a running server has renamed it; the next import finds it
			return nil
		}
		return err
	})
	if err == nil && dotted && nested {
		err = fault.Hint(fault.New(fault.Usage, "%s contains more than one Maildir", d.path), "specify a single account's directory")
	}
	return nested, err
}

func copyFile(from *os.Root, name, target string, uid, gid int) error {
	in, err := from.Open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	info, err := in.Stat()
	if err != nil {
		return err
	}
	const encrypted = "CRYPTED\x03\x07" // Dovecot's mail_crypt
	head := make([]byte, len(encrypted))
	if n, _ := in.ReadAt(head, 0); strings.HasPrefix(string(head[:n]), encrypted) {
		return fault.Hint(fmt.Errorf("%s is encrypted", filepath.Join(from.Name(), name)), "import from the running server instead")
	}
	out, err := os.OpenFile(target, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Chown(uid, gid), out.Close(), os.Chtimes(target, info.ModTime(), info.ModTime())) // the date of arrival
}
