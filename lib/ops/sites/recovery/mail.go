package recovery

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/mail/maildir"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/setup"
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

const mailboxes = mailserver.Mailboxes

// Mail restores missing messages and folders: of one folder of the mailbox of address, of all its folders if folder is
// "", and of all mailboxes if address is "" too. Mail that has arrived since stays, and no message is doubled.
func (r *Recovery) Mail(address, folder string) error {
	found, err := r.newestMail(address, folder)
	if err != nil {
		return err
	}
	directory, err := r.Store.Mail(r.ctx)
	if err != nil {
		return err
	}
	// An account that was created after the snapshot may be somebody else's now.
	isNewer := map[string]bool{}
	for _, a := range directory.Addresses {
		isNewer[mailserver.Mailbox(a.Name)] = a.Created.After(found.Time)
	}
	if address != "" && isNewer[found.Path] {
		r.Warnf("account %s is newer than the snapshot: the mail in it belongs to an earlier account with the same name", address)
	}
	if r.DryRun {
		what := "the missing messages"
		if folder != "" {
			what += " in folder " + folder
		}
		return r.Printf("would restore %s from %s (%s)\n", what, found.Path, describe(found))
	}
	if err := atomicfile.MkdirAll(r.onDisk(mailboxes), 0o700); err != nil {
		return err
	}
	return r.restore(r.onDisk(mailboxes), func(stage staged) error {
		var total maildir.Merged
		err := eachMailbox(stage.path(mailboxes), func(name string) error {
			home := path.Join(mailboxes, name)
			if address == "" && isNewer[home] {
				r.Warnf("skipped %s: the account is newer than the snapshot; to restore it anyway, specify it with --mailbox", home)
				return nil
			}
			if err := copyDir(stage.path(path.Dir(home)), r.onDisk(path.Dir(home))); err != nil {
				return err
			}
			merged, err := maildir.Merge(stage.path(home), r.onDisk(home), folder)
			total.Restored, total.Elsewhere = total.Restored+merged.Restored, total.Elsewhere+merged.Elsewhere
			return err
		})
		if err == nil && address == "" {
			err = errors.Join(markMailboxes(r.Server), r.Store.MailRecovered(r.ctx))
		}
		if err != nil {
			return err
		}
		r.reportMail(found, total)
		if address != "" && !slices.ContainsFunc(directory.Addresses, func(a mail.Address) bool { return a.Name == address && !a.IsAlias() }) {
			r.Hint("there is no account " + address + "; create it with this mail: iwx-mail add --keep-mail " + address)
		}
		return nil
	}, found)
}

func (r *Recovery) reportMail(found snapshot.Copy, total maildir.Merged) {
	r.Notef("restored %s to %s, from %s", human.Count(total.Restored, "message", "messages"), r.onDisk(found.Path), timeText(found.Time))
	if total.Elsewhere > 0 {
		r.Notef("skipped %s that the owner has moved to another folder, such as Trash", human.Count(total.Elsewhere, "message", "messages"))
	}
	if total.Restored == 0 && r.At.IsZero() {
		r.Hint("to restore mail that was deleted earlier, choose an older snapshot: --at TIME")
	}
}

// newestMail returns the copy of a mailbox, or of all, in the newest snapshot that has files in the folder.
func (r *Recovery) newestMail(address, folder string) (found snapshot.Copy, err error) {
	if r.At.IsZero() { // after a loss, later snapshots have only the mail that has arrived since
		if r.At, err = r.Store.MailLost(r.ctx); err != nil {
			return found, err
		}
	}
	if err := r.open(); err != nil {
		return found, err
	}
	what, home := "mailboxes", mailboxes
	if address != "" {
		what, home = "the mailbox of "+address, mailserver.Mailbox(address)
	}
	wanted := home
	if folder != "" {
		what, wanted = "folder "+folder+" in "+what, path.Join(home, maildir.FolderDir(folder))
	}
	copies, err := r.repository.Newest(r.ctx, []string{wanted}, r.snapshots, func(c snapshot.Copy) bool { return c.Files > 0 })
	switch {
	case err != nil:
		return found, err
	case len(copies) == 0 && address == "":
		return found, fault.Hint(r.notFound(what), "to accept the mailboxes as they are now: touch %s", r.onDisk(snapshot.MailMarker))
	case len(copies) == 0:
		return found, fault.Hint(r.notFound(what), "check the spelling (folder names are case-sensitive); list the accounts: iwx-mail list")
	case wanted == home:
		return copies[home], nil
	}
	// The other folders show which messages have only been moved.
	whole, err := r.repository.Copies(r.ctx, []string{home}, copies[wanted].Snapshot)
	if len(whole) == 0 {
		return found, errors.Join(err, r.notFound(what))
	}
	return whole[0], err
}

// eachMailbox calls do with DOMAIN/NAME for each mailbox below dir.
func eachMailbox(dir string, do func(name string) error) error {
	return fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || !e.IsDir() || !strings.Contains(name, "/") {
			return err
		}
		if err := do(name); err != nil {
			return err
		}
		return fs.SkipDir
	})
}

// copyDir creates the empty directory to, with the owner and mode of from, unless it exists.
func copyDir(from, to string) error {
	info, err := os.Stat(from)
	if err != nil {
		return err
	}
	empty, err := os.MkdirTemp(filepath.Dir(from), "")
	if err != nil {
		return err
	}
	uid, gid := maildir.Owner(info)
	if err := errors.Join(os.Chown(empty, uid, gid), os.Chmod(empty, info.Mode())); err != nil {
		return err
	}
	if err := atomicfile.RenameNew(empty, to); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return os.Remove(empty)
}

func hasAccounts(d *mail.Directory) bool {
	return slices.ContainsFunc(d.Addresses, func(a mail.Address) bool { return !a.IsAlias() })
}

func markMailboxes(server *local.Server) error {
	return atomicfile.Write(filepath.Join("/", server.Root, snapshot.MailMarker), nil, 0o600)
}

// checkMailboxes reports whether the mailboxes are missing, and records that in the state. marked says whether their
// directory has had its marker; checkMailboxes creates that with the first mailbox.
func checkMailboxes(ctx context.Context, server *local.Server, marked *bool, now time.Time) (lost bool, err error) {
	hasMail, err := snapshot.HasMail(filepath.Join("/", server.Root, mailboxes))
	if err != nil {
		return false, err
	}
	hasMarker := !setup.IsMissing(filepath.Join("/", server.Root, snapshot.MailMarker))
	since, err := server.Store.MailLost(ctx)
	switch {
	case err != nil:
		return false, err
	case hasMarker && !since.IsZero(): // the disk is back, or the administrator accepts the loss
		*marked = hasMail
		return false, server.Store.MailRecovered(ctx)
	case hasMarker && hasMail:
		*marked = true
		return false, nil
	case !since.IsZero():
		return true, nil
	}
	directory, err := server.Store.Mail(ctx)
	if err != nil {
		return false, err
	}
	if *marked && hasAccounts(directory) {
		return true, errors.Join(atomicfile.Remove(filepath.Join("/", server.Root, snapshot.MailMarker)), server.Store.SetMailLost(ctx, now))
	}
	if *marked = hasMail; hasMail {
		err = markMailboxes(server)
	}
	return false, err
}
