// Package mailimport copies mail from another server or a directory into an account. It only ever adds.
//
// It speaks IMAP to both sides, and recognizes messages by their headers. So it keeps no cursor that a second source,
// a rebuilt index or an interruption could invalidate. dsync(1) is of no use here: it takes both sides for copies
// of one mailbox, so it propagates deletions, and duplicates messages when both have new mail.
package mailimport

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/emersion/go-imap/v2"

	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// A Source is a Server or a Directory.
type Source interface {
	fmt.Stringer
	// open starts a session. scratch is a directory that it may create, and that the caller removes.
	open(ctx context.Context, scratch string) (*session, error)
}

// Result counts the source's messages.
type Result struct {
	Copied   int
	Present  int      // are in the account already
	Deleted  int      // were imported earlier, and have been deleted from the account since
	Ledger   string   // the file that remembers those
	Shared   []string // folders of other users, which are left out
	Problems fault.List
}

// Run copies the messages that an account lacks, with their folders, dates and flags. It can be interrupted and
// repeated at any time. It continues after a folder or message that it cannot copy, and adds that to Problems.
// progress is called after each message.
func Run(ctx context.Context, root, account string, source Source, progress func(copied, total int)) (result Result, err error) {
	home, err := mailserver.MakeHome(ctx, root, account)
	if err != nil {
		return result, err
	}
	ledger, err := openLedger(home)
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, ledger.close()) }()
	ctx, stop := watch(ctx)
	defer stop()
	c := &copier{source: source, account: account, ledger: ledger, progress: progress}
	c.Ledger = ledger.file.Name()
	if c.from, err = source.open(ctx, ledger.scratch); err != nil {
		return result, err
	}
	defer func() { c.from.close() }()
	if c.to, err = openAccount(ctx, root, account); err != nil {
		return result, err
	}
	defer c.to.close()
	if err = c.run(ctx); err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return c.Result, err
}

// copier is one run of an import.
type copier struct {
	Result
	source   Source
	account  string
	from, to *session
	ledger   *ledger
	progress func(copied, total int)

	total      int // messages to copy
	reconnects int
}

func (c *copier) run(ctx context.Context) error {
	there, shared, err := c.from.folders()
	if err != nil {
		return c.readError(err)
	}
	c.Shared = shared
	for _, f := range there {
		if err := c.from.scan(f); isRefusal(err) {
			c.Problems.Add(fault.Errorf("cannot read folder %q: %s", f.name, reason(err)))
		} else if err != nil {
			return c.readError(fmt.Errorf("folder %q: %s", f.name, reason(err)))
		} else if f.unlisted > 0 {
			c.Problems.Add(fault.Errorf("the server does not list %d of the messages in folder %q", f.unlisted, f.name))
		}
	}
	here, _, err := c.to.folders()
	for _, f := range here {
		if err == nil {
			err = c.to.scan(f)
		}
	}
	if err != nil {
		return c.writeError(err)
	}
	p := makePlan(there, here, c.ledger.counts)
	c.total, c.Present, c.Deleted = p.total, p.present, p.deleted
	if err := c.ledger.add(p.unrecorded...); err != nil {
		return err
	}
	for _, f := range there {
		if err := c.copyFolder(ctx, f, p); err != nil {
			return err
		}
	}
	return nil
}

func (c *copier) copyFolder(ctx context.Context, f *folder, p *plan) error {
	// An empty folder is created only by the first import: later, the owner may have deleted it.
	if !p.exists[f.target] && (len(p.missing[f]) > 0 || p.first && !f.virtual) {
		if err := c.to.Create(f.target, nil).Wait(); hasCode(err, imap.ResponseCodeCannot) {
			c.Problems.Add(fault.Errorf("cannot create folder %q: %s", f.target, reason(err)))
			return nil
		} else if err != nil && !hasCode(err, imap.ResponseCodeAlreadyExists) {
			return c.writeError(err)
		}
		if err := c.to.Subscribe(f.target).Wait(); err != nil {
			return c.writeError(err)
		}
		p.exists[f.target] = true
	}
	if err := c.to.addFlags(f.target, p.flags[f]); err != nil {
		return c.writeError(err)
	}
	const batch = 200 // keeps the command line short
	for messages := range slices.Chunk(p.missing[f], batch) {
		if err := c.copyMessages(ctx, f, messages); err != nil {
			return err
		}
	}
	return nil
}

// copyMessages copies messages of one folder. Servers hang up on a damaged message, so it reconnects a few times,
// and continues after that one.
func (c *copier) copyMessages(ctx context.Context, f *folder, messages []message) error {
	const maxReconnects = 10
	pending := lists.ByKey(messages, func(m message) imap.UID { return m.uid })
	var saveErr error
	err := c.from.read(f, messages, func(uid imap.UID, text []byte) bool {
		m, wanted := pending[uid]
		if !wanted {
			return true
		}
		delete(pending, uid)
		if saveErr = c.to.save(f.target, m, text); saveErr != nil {
			saveErr = c.writeError(saveErr)
			return false
		}
		c.Copied++
		c.progress(c.Copied, c.total)
		saveErr = c.ledger.add(m.key)
		return saveErr == nil
	})
	left := slices.DeleteFunc(slices.Clone(messages), func(m message) bool { return pending[m.uid].uid == 0 })
	switch {
	case saveErr != nil:
		return saveErr
	case err == nil || isRefusal(err):
		for _, m := range left {
			c.skip(f, m)
		}
		return nil
	case ctx.Err() != nil || c.reconnects == maxReconnects:
		return c.readError(err)
	}
	c.reconnects++
	c.from.close()
	next, err := c.source.open(ctx, c.ledger.scratch)
	if err != nil {
		return fault.Hint(err, repeatHint)
	}
	if c.from = next; len(left) == 0 {
		return nil
	}
	c.skip(f, left[0])
	return c.copyMessages(ctx, f, left[1:])
}

func (c *copier) skip(f *folder, m message) {
	why := "was not sent"
	if m.size > maxMessage {
		why = fmt.Sprintf("is larger than %d MiB", maxMessage>>20)
	}
	c.Problems.Add(fault.Errorf("the message dated %s in %q (UID %d) %s", m.date.Format("2006-01-02 15:04"), f.name, m.uid, why))
}

const repeatHint = "run the same command again to continue; nothing is copied twice"

func (c *copier) readError(err error) error {
	return fault.Hint(fault.Errorf("cannot copy mail from %s: %s", c.source, c.from.explain(err)), repeatHint)
}

func (c *copier) writeError(err error) error {
	text := c.to.explain(err)
	hint := repeatHint
	switch lower := strings.ToLower(text); {
	case strings.Contains(lower, "disk") || strings.Contains(lower, "no space"):
		hint = "free up some space in " + mailserver.Mailboxes + "\n" + hint
	case hasCode(err, imap.ResponseCodeOverQuota):
		hint = "raise the quota: iwx-mail edit " + c.account + " --quota SIZE\n" + hint
	}
	return fault.Hint(fault.Errorf("cannot save mail for %s: %s", c.account, text), "%s", hint)
}
