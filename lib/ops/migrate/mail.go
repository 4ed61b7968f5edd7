package migrate

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"

	"iwx/lib/archive"
	"iwx/lib/mail/maildir"
	"iwx/lib/mail/mailserver"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// Names in the home of a mail account. An archive has the filters inside the Maildir, and instead of the link
// activeLink a file activeName with the name of the active script.
const (
	maildirName  = "Maildir"
	filtersName  = "sieve"
	vacationName = "vacation.sieve"
	activeLink   = ".dovecot.sieve"
	activeName   = "sieve.active"
)

// isCache reports whether Dovecot makes a file again, or would let it share a mailbox with others. All mailboxes belong
// to one user, so Dovecot must not parse a customer's binary files either.
func isCache(name string) bool {
	kept := name == "dovecot-uidlist" || name == "dovecot-keywords"
	return strings.HasPrefix(name, "dovecot") && !kept || name == "maildirsize" || strings.HasSuffix(name, ".svbin")
}

// writeMail adds the mailboxes with their filters.
func (e *Export) writeMail(w *archive.Writer, scratch string) error {
	skip := func(name string) bool { return isCache(path.Base(name)) }
	for _, a := range e.Addresses {
		if a.IsAlias() {
			continue
		}
		wait.Report(e.ctx, "mailbox %s", a.Name)
		home, name := filepath.Join("/", e.server.Root, mailserver.Mailbox(a.Name)), path.Join(archive.MailDir, a.Name)
		has := func(file string) bool { _, err := os.Lstat(filepath.Join(home, file)); return err == nil }
		var err error
		if has(maildirName) {
			err = w.Tree(e.ctx, name, filepath.Join(home, maildirName), skip)
		}
		if err == nil && has(filtersName) {
			err = w.Tree(e.ctx, path.Join(name, filtersName), filepath.Join(home, filtersName), skip)
		}
		if err == nil && has(vacationName) {
			err = w.File(path.Join(name, vacationName), filepath.Join(home, vacationName))
		}
		if active, _ := os.Readlink(filepath.Join(home, activeLink)); err == nil && active != "" {
			if err = os.WriteFile(scratch, []byte(path.Base(active)+"\n"), 0o600); err == nil {
				err = w.File(path.Join(name, activeName), scratch)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// stageMail moves the account's mail to a stage on the disk of the mailboxes, and turns each Maildir into the home of
// an account there.
func (r *run) stageMail() (err error) {
	entries, _ := os.ReadDir(r.staged(archive.MailDir)) // Read has checked it
	if r.NoMail || r.DryRun || len(entries) == 0 {
		return nil
	}
	defer r.server.AnnounceIfSlow("move the mail to the mailbox disk")()
	owner, err := host.LookupUser(r.ctx, "mail")
	if err != nil {
		return err
	}
	mailboxes := filepath.Join("/", r.server.Root, mailserver.Mailboxes)
	if err := atomicfile.MkdirAll(mailboxes, 0o700); err != nil {
		return err
	}
	if r.mailStage, err = snapshot.NewStage(mailboxes); err != nil {
		return err
	}
	for _, e := range entries {
		from, home := r.staged(archive.MailDir, e.Name()), r.stagedHome(e.Name())
		if info, err := os.Lstat(filepath.Join(from, "storage")); err == nil && info.IsDir() { // mdbox: see mergeMail
			continue
		}
		if err := os.Mkdir(home, 0o700); err != nil {
			return err
		}
		to := filepath.Join(home, maildirName)
		if err = os.Rename(from, to); errors.Is(err, syscall.EXDEV) {
			_, err = command.Output(r.ctx, "cp", "--recursive", "--no-dereference", "--preserve=timestamps,links", "--", from, to)
		}
		if err == nil {
			err = cmp.Or(moveFilters(to, home), os.RemoveAll(from))
		}
		if err != nil {
			return fault.Errorf("mailbox %s: %w", e.Name(), err)
		}
	}
	var folders []string
	err = archive.WalkIn(r.mailStage.Dir, ".", func(in *os.Root, dir string, e fs.DirEntry) error {
		if !e.IsDir() && isCache(e.Name()) {
			return in.Remove(e.Name())
		}
		if e.Name() == "dovecot-uidlist" && e.Type().IsRegular() {
			folders = append(folders, filepath.Join(r.mailStage.Dir, dir))
		}
		err := in.Lchown(e.Name(), int(owner.UID), int(owner.GID))
		if err == nil && e.IsDir() {
			err = in.Chmod(e.Name(), 0o700)
		}
		return cmp.Or(err, r.ctx.Err())
	})
	// The old server keeps receiving mail, which clients cache under the next UIDs.
	for _, folder := range folders {
		err = cmp.Or(err, maildir.SkipUIDs(folder))
	}
	return cmp.Or(err, atomicfile.SyncFileSystem(r.mailStage.Dir))
}

func (r *run) stagedHome(address string) string { return filepath.Join(r.mailStage.Dir, address) }

// moveFilters moves the filters from an archive's Maildir to the account's home.
func moveFilters(from, home string) error {
	for _, name := range []string{filtersName, vacationName} {
		if err := os.Rename(filepath.Join(from, name), filepath.Join(home, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	f, err := os.Open(filepath.Join(from, activeName))
	if err != nil {
		return nil
	}
	defer f.Close()
	text, _ := io.ReadAll(io.LimitReader(f, 250)) // a name that is cut short leads to no script
	if script := strings.TrimSpace(string(text)); strings.HasSuffix(script, ".sieve") && !strings.ContainsAny(script, "/\x00") {
		err = os.Symlink(path.Join(filtersName, script), filepath.Join(home, activeLink))
	}
	return cmp.Or(err, os.Remove(f.Name()))
}

func (r *run) removeMailStage() {
	if r.mailStage != nil {
		_ = r.mailStage.Remove() // or the next stage does
	}
}

// placeMail gives the new accounts their mailboxes, before anything can be delivered to them.
func (r *run) placeMail(ctx context.Context) error {
	for _, a := range r.change.Addresses {
		if a.IsAlias() || r.mailStage == nil {
			continue
		}
		if _, err := os.Lstat(r.stagedHome(a.Name)); err != nil {
			continue
		}
		home, err := mailserver.MakeHome(ctx, r.server.Root, a.Name)
		if err != nil {
			return err
		}
		r.undo = append(r.undo, func(context.Context) error { return os.RemoveAll(home) })
		if err := cmp.Or(syscall.Rename(r.stagedHome(a.Name), home), atomicfile.SyncDir(filepath.Dir(home))); err != nil { // os.Rename replaces no directory
			return fault.Errorf("mailbox %s: %w", a.Name, err)
		}
	}
	return nil
}

// mergeMail adds the messages that existing mailboxes lack, and those that only Dovecot can read. It goes on after an
// error.
func (r *run) mergeMail() error {
	var failed fault.List
	for _, a := range r.Addresses {
		if r.mailStage == nil || a.IsAlias() {
			continue
		}
		here, err := r.server.Store.MailAddress(r.ctx, a.Name)
		if err == nil && here != nil && !here.IsAlias() {
			err = r.mergeMailbox(a.Name)
		}
		failed.Add(fault.Wrap(err, "mailbox %s", a.Name))
	}
	return failed.Join()
}

func (r *run) mergeMailbox(address string) error {
	defer r.server.AnnounceIfSlow("add the mail of " + address)()
	if _, err := os.Lstat(r.stagedHome(address)); err == nil {
		home, err := mailserver.MakeHome(r.ctx, r.server.Root, address)
		if err == nil {
			_, err = maildir.Merge(r.stagedHome(address), home, "", "")
		}
		return err
	}
	if _, err := os.Lstat(r.staged(archive.MailDir, address)); err != nil {
		return nil
	}
	if err := r.Finish(); err != nil {
		return err
	}
	cmd := command.Tool(r.ctx, r.server.Root, "iwx-mail", "import", address, r.staged(archive.MailDir, address))
	if output, err := command.Messages(cmd); err != nil {
		return fault.Errorf("iwx-mail import: %w\n%s", err, output)
	}
	return nil
}

// Finish has the manager's mail server load the imported addresses. The nodes follow by themselves.
func (m *Importer) Finish() error {
	if !m.unserved {
		return nil
	}
	m.unserved = false
	return mailops.Serve(m.ctx, m.server, m.server.Now)
}
