package backup

import (
	"cmp"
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
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

const mailboxes = mailserver.Mailboxes

// Mail restores missing messages and folders: of one folder of the mailbox of address, of all its folders if folder is
// "", and of all mailboxes if address is "" too. Mail that has arrived since stays, and no message is doubled. Unless
// into is "", the messages go to that folder instead of their own.
func (r *Recovery) Mail(address, folder, into string) error {
	home, depth := mailboxes, 2
	if address != "" {
		home, depth = mailserver.Mailbox(address), 0
	}
	if err := r.mailAt(home, depth, address, folder, into); err != nil || address != "" {
		return err
	}
	for link, target := range linkedMail(r.Server) {
		if isFollowed(r.Server, target) {
			if err := r.mailAt(link, 2-strings.Count(strings.TrimPrefix(link, mailboxes), "/"), "", "", ""); err != nil && !errors.Is(err, errNotFound) {
				return err
			}
		}
	}
	return nil
}

// mailAt is Mail for the mailboxes that are depth levels below the directory top, which may be a link.
func (r *Recovery) mailAt(top string, depth int, address, folder, into string) error {
	if real := realPath(r.Server, top); isFollowed(r.Server, real) {
		top = real
	}
	found, err := r.newestMail(top, address, folder)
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
		if !a.IsAlias() && a.Created.After(found.Time) {
			isNewer[mailserver.Mailbox(a.Name)], isNewer[realPath(r.Server, mailserver.Mailbox(a.Name))] = true, true
		}
	}
	// Only a mailbox that has existed ever since was handed over along with its domain.
	if address != "" && (isNewer[found.Path] || directory.Find(address) == nil) {
		if err := r.checkMailOwner(address, found.Snapshot); err != nil {
			return err
		}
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
	near := mailboxes
	for _, dir := range r.Config.Backup.Follow {
		if host.Within(top, dir) {
			near = dir
		}
	}
	if err := atomicfile.MkdirAll(r.onDisk(near), 0o700); err != nil {
		return err
	}
	return r.restore(r.onDisk(near), func(stage staged) error {
		var total maildir.Merged
		var deleted []string
		hosted := lists.Set(slices.Concat(directory.Domains, directory.SendOnly))
		err := eachMailbox(stage.path(top), depth, func(name string) error {
			home := path.Join(top, name)
			if address == "" && isNewer[home] {
				r.Warnf("skipped %s: the account is newer than the snapshot; to restore it anyway, specify it with --mailbox", home)
				return nil
			}
			if info, err := os.Lstat(stage.path(home)); err != nil || !info.IsDir() { // The snapshot has only a link.
				if depth == 0 {
					return fault.Hint(fault.New(fault.Failed, "the snapshot has only a symbolic link for %s", home), "%s", followHint(r.Server, realPath(r.Server, home)))
				}
				return ignoreExisting(errors.Join(copyDir(stage.path(path.Dir(home)), r.onDisk(path.Dir(home))), atomicfile.RenameNew(stage.path(home), r.onDisk(home))))
			}
			if err := copyDir(stage.path(path.Dir(home)), r.onDisk(path.Dir(home))); err != nil {
				return err
			}
			if dir, domain := path.Split(path.Dir(home)); dir == mailboxes+"/" && domain[0] != '.' && !hosted[domain] {
				deleted = append(deleted, domain)
			}
			merged, err := maildir.Merge(stage.path(home), r.onDisk(home), folder, into)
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
		for _, domain := range slices.Compact(deleted) {
			r.Hint("mail domain " + domain + " was deleted; to restore its logins and aliases: iwx-backup restore --mail-domain " + domain)
		}
		if deleted == nil && address != "" && !slices.ContainsFunc(directory.Addresses, func(a mail.Address) bool { return a.Name == address && !a.IsAlias() }) {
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
func (r *Recovery) newestMail(home, address, folder string) (found snapshot.Copy, err error) {
	if r.At.IsZero() { // after a loss, later snapshots have only the mail that has arrived since
		if r.At, err = r.Store.MailLost(r.ctx); err != nil {
			return found, err
		}
	}
	if err := r.open(); err != nil {
		return found, err
	}
	what := "mailboxes"
	if address != "" {
		what = "the mailbox of " + address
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

// eachMailbox calls do with the relative path of each mailbox depth levels below dir, and of each link on the way.
func eachMailbox(dir string, depth int, do func(name string) error) error {
	if depth == 0 {
		return do(".")
	}
	return fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		switch {
		case err == nil && e.Type() == fs.ModeSymlink:
			return do(name)
		case err != nil || !e.IsDir() || name == "." || strings.Count(name, "/")+1 < depth:
			return err
		}
		return cmp.Or(do(name), fs.SkipDir)
	})
}

func ignoreExisting(err error) error {
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

// copyDir creates the empty directory to, with the owner and mode of from, unless it exists.
func copyDir(from, to string) error {
	if atomicfile.Exists(to) {
		return nil
	}
	info, err := os.Stat(from)
	if err != nil {
		return err
	}
	empty, err := os.MkdirTemp(filepath.Dir(from), "")
	if err != nil {
		return err
	}
	uid, gid := atomicfile.Owner(info)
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
	hasMarker := !atomicfile.IsMissing(filepath.Join("/", server.Root, snapshot.MailMarker))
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
