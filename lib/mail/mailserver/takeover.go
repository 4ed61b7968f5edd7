package mailserver

import (
	"bytes"
	"context"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/mail"
	"iwx/lib/mail/maildir"
	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
	"iwx/lib/sys/process"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// Part is a program that only the manager's mail server uses.
type Part int

// The parts.
const (
	LMTP     Part = iota
	Filters       // Sieve
	Signer        // rspamd
	Rewriter      // postsrsd
	SASL          // the modules with which Postfix logs in to a smart host
)

// Has reports whether a part is installed, by the tests that Applier makes.
func Has(ctx context.Context, root string, part Part) bool {
	switch part {
	case Filters:
		return host.HasSieve(ctx)
	case Signer:
		return mail.HasFilter()
	case Rewriter:
		return PlacesAt(root).hasSRS()
	case SASL:
		debian, _ := filepath.Glob("/usr/lib/*/sasl2/libplain.so*")
		el, _ := filepath.Glob("/usr/lib64/sasl2/libplain.so*")
		return len(debian)+len(el) > 0
	}
	return host.DovecotHas(ctx, "lmtp")
}

// Start begins to start Postfix and Dovecot.
func Start(ctx context.Context) error {
	return systemd.Do(ctx, "start --no-block", "postfix.service", "dovecot.service")
}

// Stop begins to stop Postfix and Dovecot, and returns once nothing can write to the mailboxes. Their units take more than
// a second longer.
func Stop(ctx context.Context) error { return stop(ctx, "postfix.service", "dovecot.service") }

// StopDovecot is like Stop, but leaves Postfix running.
func StopDovecot(ctx context.Context) error { return stop(ctx, "dovecot.service") }

// StartDovecot begins to start Dovecot.
func StartDovecot(ctx context.Context) error {
	return systemd.Do(ctx, "start --no-block", "dovecot.service")
}

func stop(ctx context.Context, units ...string) error {
	_ = systemd.Do(ctx, "kill", "dovecot.service") // fails if it does not run; stop would signal the sessions last
	if err := systemd.Do(ctx, "stop --no-block", units...); err != nil {
		return err
	}
	writes := func(p process.Process) bool {
		return p.State != 'Z' && slices.Contains([]string{"imap", "pop3", "lmtp", "managesieve", "indexer-worker", "dovecot-lda"}, p.Name)
	}
	if wait.Poll(ctx, time.Second, 50*time.Millisecond, func() (bool, error) {
		all, err := process.List()
		return !slices.ContainsFunc(all, writes), err
	}) == nil {
		return nil
	}
	return systemd.Do(ctx, "stop", units...)
}

// promoted returns the file whose time says when this server, a former node, got the manager's mail settings.
func (p Places) promoted() string { return filepath.Join(p.Postfix, "iwx/promoted") }

// filterGrace is how long incoming mail waits for rspamd after a takeover.
const filterGrace = 5 * time.Minute

// justPromoted reports whether this server became the manager within filterGrace. rspamd restarts then, just as the nodes
// pass on the mail that they have queued, which would otherwise all miss the spam filter.
func (p Places) justPromoted() bool {
	info, err := os.Stat(p.promoted())
	return err == nil && wait.FileAge(info.ModTime()) < filterGrace
}

// DropDelivered removes the messages from a manager's queue that all their recipients have in mailboxes, this server's
// own. A power cut leaves such messages, because Postfix does not sync their removal, and so does stopping Dovecot
// during a delivery. The Sieve rule against duplicates can miss them: concurrent deliveries to one mailbox overwrite
// each other's entries in Dovecot's duplicate database.
func DropDelivered(ctx context.Context, root, mailboxes string) error {
	p := PlacesAt(root)
	if _, err := os.Stat(filepath.Join(p.Postfix, "main.cf")); err != nil {
		return nil
	}
	if _, err := exec.LookPath("postqueue"); err != nil {
		return nil
	}
	list, err := Queue(ctx, root)
	if err != nil || len(list) == 0 {
		return err
	}
	since, pending := map[string]time.Time{}, map[string]map[string]bool{} // by mailbox; pending has queue IDs
	for _, w := range list {
		name, domain, _ := strings.Cut(strings.ToLower(w.To), "@")
		name, _, _ = strings.Cut(name, mail.Separator)
		home := domain + "/" + name
		if pending[home] == nil {
			since[home], pending[home] = w.Since, map[string]bool{} // the oldest is first
		}
		pending[home][w.ID] = true
	}
	err = maildir.Folders(mailboxes, func(dir string) error {
		home := maildir.Path(strings.TrimPrefix(dir, mailboxes+"/")).Home()
		if pending[home] == nil {
			return nil
		}
		return maildir.Since(mailboxes, dir, since[home], func(m maildir.Path) error {
			header, err := maildir.Header(filepath.Join(mailboxes, string(m)))
			delete(pending[home], queueID(header))
			return err
		})
	})
	if err != nil {
		return err
	}
	keep, delivered := map[string]bool{}, ""
	for _, ids := range pending {
		maps.Copy(keep, ids)
	}
	for _, w := range list {
		if !keep[w.ID] {
			delivered += w.ID + "\n"
		}
	}
	if delivered == "" {
		return nil
	}
	return p.postsuper(ctx, delivered, "-d", "-")
}

// queueID returns the ID that a delivered message had in the manager's queue. It is in the second Received line;
// the first is Dovecot's.
func queueID(header []byte) string {
	lines := bytes.SplitN(header, []byte("\nReceived: "), 4)
	if len(lines) < 3 {
		return ""
	}
	words := strings.Fields(string(lines[2]))
	if i := slices.Index(words, "id"); i >= 0 && i+1 < len(words) {
		return strings.TrimSuffix(words[i+1], ";")
	}
	return ""
}

// Retry is RetryNow for a caller that does not depend on it, since Postfix otherwise tries again later.
func Retry(ctx context.Context, root string) { _ = RetryNow(ctx, root) }

// RetryNow has Postfix try its deferred mail now, if it has the settings of a cluster.
func RetryNow(ctx context.Context, root string) error {
	p := PlacesAt(root)
	if !p.isOurs() {
		return nil
	}
	_, err := command.Output(ctx, "postqueue", "-c", p.Postfix, "-f")
	return err
}
