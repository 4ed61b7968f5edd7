package status

import (
	"cmp"
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/alert"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// followQueued finds out whether the alerts that sendmail(1) has accepted have left this server. One that has waited for
// longer than any other problem has to last is stuck. Only the queue of Postfix can be listed, so other mail servers are trusted.
func (a *Alerter) followQueued(ctx context.Context, spec *alert.Spec, memory *alert.Memory) {
	if memory.QueuedAt.IsZero() {
		return
	}
	why := a.whyStillQueued(ctx, spec.Mail, memory.QueuedAt)
	switch {
	case ctx.Err() != nil:
	case why == "":
		memory.QueuedAt, memory.Stuck = time.Time{}, ""
	case wait.Since(memory.QueuedAt, a.Server.Now()) >= max(spec.Delay, shortestStuck):
		memory.Stuck = why
	}
}

// shortestStuck is how long an ordinary delivery may take.
const shortestStuck = 5 * time.Second

// whyStillQueued returns "" if all alerts that were sent since a time have left.
func (a *Alerter) whyStillQueued(ctx context.Context, recipients []string, since time.Time) string {
	if atomicfile.IsMissing(filepath.Join("/", mailserver.PlacesAt(a.Server.Root).Postfix, "main.cf")) {
		return ""
	}
	queue, err := mailserver.Queue(ctx, a.Server.Root)
	if errors.Is(err, exec.ErrNotFound) {
		return ""
	}
	if err != nil {
		return "an alert may still be in the mail queue, which cannot be listed: " + fault.Message(err)
	}
	for _, w := range queue {
		if isAlert(w, recipients, since) {
			return "the alert to " + w.To + " is waiting in the mail queue: " + cmp.Or(w.Reason, "Postfix has not tried to deliver it")
		}
	}
	return ""
}

// isAlert reports whether a queued message is one of the alerts since a time. An alias may have replaced its recipient, so
// whatever root has sent at that very time counts too.
func isAlert(w mailserver.Waiting, recipients []string, since time.Time) bool {
	later := w.Since.Sub(since.Truncate(time.Second)) // The queue has whole seconds.
	if later < 0 {
		return false
	}
	sender, _, _ := strings.Cut(w.From, "@")
	user, _, _ := strings.Cut(w.To, "@")
	isRecipient := func(to string) bool { return strings.EqualFold(to, w.To) || to == user }
	return slices.ContainsFunc(recipients, isRecipient) || sender == "root" && later <= time.Second
}
