package mail

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// Dovecot opens every mailbox to measure it, so the status keeps the result for a while, and limits how long it waits.
const (
	measureEvery = 15 * time.Minute
	measureLimit = 10 * time.Second
)

// measurement lists the mailboxes that were full at a time.
type measurement struct {
	At   time.Time
	Full []fullMailbox
}

type fullMailbox struct {
	Account     string
	Used, Quota int64 // in bytes
}

func measurementFile(server *local.Server) string { return filepath.Join(server.Run, "mail-full") }

// FullMailboxConditions returns a note for each mailbox that has reached its quota. Call it on the manager.
func FullMailboxConditions(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	var last measurement
	_ = atomicfile.ReadJSON(measurementFile(server), &last) // After an error, the mailboxes are measured again.
	if server.Now().Sub(last.At).Abs() >= measureEvery {
		full, err := findFullMailboxes(ctx, server)
		if err != nil {
			return nil, err
		}
		last = measurement{At: server.Now(), Full: full}
		_ = atomicfile.WriteJSON(measurementFile(server), last) // Likewise.
	}
	var list []condition.Condition
	for _, mailbox := range last.Full {
		detail := fmt.Sprintf("it uses %s of %s, so its mail is deferred; to raise the quota: iwx-mail edit %s --quota SIZE",
			human.Size(mailbox.Used), human.Size(mailbox.Quota), mailbox.Account)
		list = append(list, condition.Condition{
			Kind: condition.KindMailbox, Item: mailbox.Account, State: "full", Advice: true, Detail: detail,
		})
	}
	return list, nil
}

// findFullMailboxes asks Dovecot about the accounts that have a quota and receive mail.
func findFullMailboxes(ctx context.Context, server *local.Server) ([]fullMailbox, error) {
	directory, err := server.Store.MailAsEntered(ctx)
	if err != nil {
		return nil, err
	}
	var names []string
	quotas := map[string]int64{}
	for i := range directory.Addresses {
		account := &directory.Addresses[i]
		if account.Quota > 0 && !account.Discards() && !slices.Contains(directory.SendOnly, mail.Domain(account.Name)) {
			names = append(names, account.Name)
			quotas[account.Name] = account.Quota
		}
	}
	ctx, cancel := context.WithTimeout(ctx, measureLimit)
	defer cancel()
	used, _ := mailserver.Usage(ctx, server.Root, names) // A Dovecot that does not answer has a condition of its own.
	var full []fullMailbox
	for _, name := range names {
		if used[name] >= quotas[name] {
			full = append(full, fullMailbox{Account: name, Used: used[name], Quota: quotas[name]})
		}
	}
	return full, nil
}

// FollowQuota is called once the manager's mail server has a new quota for an account, in bytes or 0 for none. It has the
// status measure the mailboxes again, and Postfix retry its queue if that has mail for the account. The quota is set either
// way, so it only warns if that retry fails.
func FollowQuota(ctx context.Context, server *local.Server, account string, quota int64) error {
	if err := atomicfile.Remove(measurementFile(server)); err != nil {
		return err
	}
	queue, _ := mailserver.Queue(ctx, server.Root) // After an error, Postfix retries in its own time.
	if !slices.ContainsFunc(queue, func(w mailserver.Waiting) bool { return !w.Held && mail.Base(w.To) == account }) {
		return nil
	}
	err := mailserver.AwaitQuota(ctx, server.Root, account, quota)
	if err == nil {
		err = mailserver.RetryNow(ctx, server.Root)
	}
	if err != nil && ctx.Err() == nil {
		server.Warnf("cannot retry the queued mail for %s now: %s; Postfix will do so later", account, fault.Message(err))
	}
	return ctx.Err()
}
