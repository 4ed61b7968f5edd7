package takeover

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/standby/mailcopy"
	"iwx/lib/cluster/standby/stranded"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/mail/guard"
	"iwx/lib/mail/maildir"
	"iwx/lib/mail/mailitem"
	"iwx/lib/mail/mailserver"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// updateMail prepares the mirror's mailboxes for a failover. It adds the mail that has arrived since the last copy,
// makes each folder skip the UIDs that the lost manager may have used, and notes the recent messages for the
// inventory. If the promotion goes no further, the next run of the mirror undoes it.
func (p *promotion) updateMail() error {
	root := standby.Files(p.known.Spec.Directory, mailserver.Mailboxes)
	_, err := os.Stat(root)
	if err != nil || !slices.Contains(p.known.Spec.Shares, mailserver.Mailboxes) {
		return nil // there is no mail
	}
	defer p.AnnounceIfSlow("update the mailboxes")()
	delete(p.known.Mirror.Shares, mailserver.Mailboxes) // Only a scan would undo what follows.
	if err := p.known.Mirror.Write(p.known.Spec.Directory); err != nil {
		return err
	}
	if err := dropEmptyMessages(root, p.known.Mirror.AsOf().Add(-stranded.Margin)); err != nil {
		p.Warnf("some recent messages may be empty: %s", fault.Message(err))
	}
	p.lateMail, err = mailcopy.SpoolOf(p.known.Spec.Directory).Restore(root, func(m maildir.Path) { p.messages.AddMessage(m, nil) })
	if err != nil {
		p.Warnf("some recent mail is missing until the old manager rejoins: %s", fault.Message(err))
	}
	err = maildir.Folders(root, func(folder string) error {
		if err := maildir.SkipUIDs(folder); err != nil {
			return err
		}
		return maildir.Since(root, folder, p.known.Mirror.LastFullCopy.Add(-stranded.Margin), func(m maildir.Path) error {
			header, err := maildir.Header(filepath.Join(root, string(m)))
			p.messages.AddMessage(m, header)
			return err
		})
	})
	if err == nil {
		err = atomicfile.SyncFileSystem(root)
	}
	return fault.Hint(fault.Wrap(err, "mailboxes"), "check the free space: df %s\nthen: iwx-standby promote", root)
}

// dropEmptyMessages removes the recent messages that a power cut has emptied during a run of the mirror. They would
// keep out the intact copies in the spool and on the old manager.
func dropEmptyMessages(root string, since time.Time) error {
	return maildir.Folders(root, func(folder string) error {
		return maildir.Since(root, folder, since, func(m maildir.Path) error {
			file := filepath.Join(root, string(m))
			if info, err := os.Lstat(file); err != nil || info.Size() > 0 {
				return err
			}
			return os.Remove(file)
		})
	})
}

// reportLosses says what a failover may have left on the old manager.
func (p *promotion) reportLosses() {
	spool := mailcopy.SpoolOf(p.known.Spec.Directory)
	switch until := spool.Complete(); {
	case !slices.Contains(p.known.Spec.Shares, mailserver.Mailboxes):
	case until.After(p.known.Mirror.AsOf().Add(-10 * time.Second)): // Each is confirmed every few seconds.
		p.Notef("mail as of %s, with %s from after the last copy; later flags, moves and deletions are lost", stamp(until), human.Count(p.lateMail, "message", "messages"))
	default:
		p.Notef("mail that arrived after the last copy is missing")
	}
	if p.known.Mirror.Databases && !p.known.Mirror.Replica.IsZero() && !p.replica {
		p.Notef("database writes that the old manager confirmed without this server are missing, such as any after %s; their IDs, such as order numbers, will be used again", stamp(p.known.lastHeard()))
	}
	if len(p.known.Spec.Shares) > 0 {
		p.Notef("what only the old manager has, such as recent uploads, is unavailable until it rejoins")
	}
}

// guardLogins runs this node's mail guard in place of the stopped daemon, until stop is called. The node keeps getting
// mail clients during a switchover, and without a guard Dovecot delays each login by two seconds.
func (p *promotion) guardLogins() (stop func()) {
	service := &guard.Service{Now: p.Now, Log: slog.New(slog.DiscardHandler), Manager: func(context.Context, *guard.Question) (*guard.Answer, error) {
		return nil, errors.New("the manager is being replaced")
	}}
	ctx, cancel := context.WithCancel(context.Background())
	root := p.Root
	done := p.inBackground(func(context.Context) error { return mailserver.RunGuard(ctx, root, service) })
	return func() { cancel(); <-done }
}

// mailStart is the background work that gives Postfix and Dovecot the settings of a manager. The daemon would do
// that only after the rest of the profile.
type mailStart struct {
	begin   func()          // once the addresses are here, which the two may have to bind
	pending context.Context // ends when they have been started, or that has failed
	done    <-chan error
}

// pagesFirst reports whether mail starts only after the sites. In a switchover, mail clients are waiting like visitors,
// and must not be refused. In an automatic failover, they have failed already, and will try again.
func (p *promotion) pagesFirst() bool { return p.known.Automatic }

// startMail halts a node's mail servers, and starts the manager's in the background, unless that has been done.
func (p *promotion) startMail() error {
	if p.mail != nil || !p.HasSystemd() || p.QueueDaemon().Runs() {
		return nil
	}
	profile, err := desired.Desired(p.Ctx, p.Server)
	if err != nil {
		return err
	}
	if err := mailserver.StopRelay(p.Ctx); err != nil {
		return fault.Hint(err, "systemctl stop postfix dovecot; then: iwx-standby promote")
	}
	addresses, begin := context.WithCancel(p.Ctx)
	if !p.pagesFirst() && !slices.ContainsFunc(profile.Items, func(item converge.Item) bool {
		var spec mailserver.Spec
		return item.Kind == mailitem.Kind && item.Decode(&spec) == nil && spec.Listen != nil
	}) {
		begin()
	}
	pending, started := context.WithCancel(p.Ctx)
	p.mail = &mailStart{begin, pending, p.inBackground(func(ctx context.Context) error {
		<-addresses.Done()
		defer mailserver.Retry(ctx, p.Root) // what came before Dovecot had started
		defer started()
		return mailops.Serve(ctx, p.Server, p.Now)
	})}
	return nil
}

// awaitMail waits for startMail. An error is only a warning, since the daemon tries again.
func (p *promotion) awaitMail() {
	p.mail.begin()
	if err := <-p.mail.done; err != nil {
		p.Warnf("mail is not being served yet: %s", fault.Message(err))
	}
}
