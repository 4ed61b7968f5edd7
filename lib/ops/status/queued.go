package status

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"iwx/lib/alert"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/wait"
)

// followQueued finds out whether the alerts that sendmail(1) has accepted have left this server. One that has waited for
// longer than any other problem has to last is stuck. Only the queue of Postfix can be listed, so other mail servers are trusted.
func (a *Alerter) followQueued(ctx context.Context, spec *alert.Spec, memory *alert.Memory) {
	if memory.QueuedAt.IsZero() {
		return
	}
	queue, err := mailserver.Queue(ctx, a.Server.Root)
	if ctx.Err() != nil {
		return
	}
	waiting := waitingAlert(queue, spec.Mail, memory.QueuedAt)
	if err != nil || waiting == nil {
		memory.QueuedAt, memory.Stuck = time.Time{}, ""
		return
	}
	if wait.Since(memory.QueuedAt, a.Server.Now()) < max(spec.Delay, shortestStuck) {
		return
	}
	memory.Stuck = "the alert to " + waiting.To + " is waiting in the mail queue: " +
		cmp.Or(waiting.Reason, "Postfix has not tried to deliver it")
}

// shortestStuck is how long an ordinary delivery may take.
const shortestStuck = 5 * time.Second

// waitingAlert returns a message that root has sent since the first alert that is not known to have left, or nil. The
// sender may have been rewritten, and so may the recipient, so either one is enough.
func waitingAlert(queue []mailserver.Waiting, recipients []string, since time.Time) *mailserver.Waiting {
	for i := range queue {
		w := &queue[i]
		if w.Since.Before(since.Truncate(time.Second)) {
			continue
		}
		sender, _, _ := strings.Cut(w.From, "@")
		isForAdministrator := slices.ContainsFunc(recipients, func(to string) bool { return strings.EqualFold(to, w.To) })
		if sender == "root" || isForAdministrator {
			return w
		}
	}
	return nil
}
