// Package alertmail finds out what has become of the alerts that sendmail(1) has accepted. Only the queue and the log of
// Postfix can be read, so other mail servers are trusted.
package alertmail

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
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// outcome is what has become of some alerts.
type outcome struct {
	Waiting string // why one is still on this server
	Refused string // why one was returned
	IsKnown bool   // Postfix has tried to deliver one, or does not run here
}

// find looks for the alerts that were mailed since a time.
func find(ctx context.Context, server *local.Server, recipients []string, since time.Time) outcome {
	if atomicfile.IsMissing(filepath.Join("/", mailserver.PlacesAt(server.Root).Postfix, "main.cf")) {
		return outcome{IsKnown: true}
	}
	queue, err := mailserver.Queue(ctx, server.Root)
	if errors.Is(err, exec.ErrNotFound) {
		return outcome{IsKnown: true}
	}
	if err != nil {
		waiting := "an alert may still be in the mail queue, which cannot be listed: " + fault.Message(err)
		return outcome{Waiting: waiting, IsKnown: true}
	}
	for _, w := range queue {
		if isAlert(w.From, w.To, w.Since, recipients, since) {
			reason := cmp.Or(w.Reason, "Postfix has not tried to deliver it")
			return outcome{Waiting: "the alert to " + w.To + " is waiting in the mail queue: " + reason, IsKnown: w.Reason != ""}
		}
	}
	query := mailserver.Query{Search: &mailserver.Search{}, Since: since.Add(-time.Second), Now: server.Now()}
	deliveries, _ := mailserver.Log(ctx, server.Root, query) // Without a log, the result stays unknown.
	var found outcome
	for _, d := range deliveries {
		if d.Owner != rootUID || !isAlert(d.From, d.Recipient, d.Origin().Submitted, recipients, since) {
			continue
		}
		found.IsKnown = true
		if d.State == "bounced" || d.State == "refused" {
			found.Refused = "the alert to " + d.Final + " was refused: " + d.Reason
		}
	}
	return found
}

// rootUID is the owner of an alert in the mail log.
const rootUID = "0"

// isAlert reports whether a message is one of the alerts since a time. An alias may have replaced its recipient, so
// whatever root has sent at that very time counts too.
func isAlert(from, to string, submitted time.Time, recipients []string, since time.Time) bool {
	later := submitted.Sub(since.Truncate(time.Second)) // The queue and the log have whole seconds.
	if later < 0 {
		return false
	}
	sender, _, _ := strings.Cut(from, "@")
	user, _, _ := strings.Cut(to, "@")
	isRecipient := func(recipient string) bool { return strings.EqualFold(recipient, to) || recipient == user }
	return slices.ContainsFunc(recipients, isRecipient) || sender == "root" && later <= time.Second
}

// shortestStuck is how long an ordinary delivery may take.
const shortestStuck = 5 * time.Second

// Follow records what has become of the alerts in memory. One that has waited for longer than any other problem has
// to last is stuck.
func Follow(ctx context.Context, server *local.Server, spec *alert.Spec, memory *alert.Memory) {
	if memory.QueuedAt.IsZero() {
		return
	}
	mail := find(ctx, server, spec.Mail, memory.QueuedAt)
	waited := wait.Since(memory.QueuedAt, server.Now())
	switch {
	case ctx.Err() != nil:
	case mail.Waiting != "":
		if waited >= max(spec.Delay, shortestStuck) {
			memory.Stuck = mail.Waiting
		}
	case mail.IsKnown || waited >= shortestStuck: // The log may be a moment behind the queue.
		memory.Refused, memory.RefusedAt = mail.Refused, memory.QueuedAt
		memory.QueuedAt, memory.Stuck = time.Time{}, ""
	}
}

// Await waits for the first attempt to deliver the alert that was mailed at a time. It fails unless that has left.
// Success ends the condition of an earlier refusal.
func Await(ctx context.Context, server *local.Server, recipients []string, since time.Time) error {
	const limit = 40 * time.Second // outlasts smtp_connect_timeout
	var mail outcome
	waited := wait.Stopwatch()
	err := wait.Until(ctx, wait.Every(200*time.Millisecond), func() (bool, error) {
		mail = find(ctx, server, recipients, since)
		return mail.IsKnown || waited() >= limit || mail.Waiting == "" && waited() >= shortestStuck, nil
	})
	switch {
	case err != nil:
		return err
	case mail.Refused != "":
		return fault.Hint(fault.New(fault.Failed, "%s", mail.Refused), alert.RefusedHint)
	case mail.Waiting != "":
		return fault.Hint(fault.New(fault.Failed, "%s", mail.Waiting), alert.StuckHint)
	}
	return atomicfile.WriteJSON(server.AlertTested, server.Now())
}

// ForgetRefusal removes a refusal from memory if a test alert has passed since.
func ForgetRefusal(server *local.Server, memory *alert.Memory) {
	if memory.Refused == "" {
		return
	}
	var tested time.Time
	_ = atomicfile.ReadJSON(server.AlertTested, &tested) // Without it, the refusal stands.
	if tested.After(memory.RefusedAt) {
		memory.Refused = ""
	}
}
