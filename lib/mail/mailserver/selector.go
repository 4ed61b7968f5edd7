package mailserver

import (
	"fmt"
	"slices"
	"strings"

	"iwx/lib/mail"
)

// Spam selects held spam, in the place of an owner.
const Spam = "spam"

// SubmittedSince returns the selector for the mail that a UID has submitted at or after a Unix time.
func SubmittedSince(uid string, since int64) string { return fmt.Sprint(uid, ">=", since) }

// SubmittedBefore returns the selector for the rest of that UID's mail.
func SubmittedBefore(uid string, since int64) string { return fmt.Sprint(uid, "<", since) }

// Matches reports whether a selector means this message. A selector is an Owner, Spam, "#" and a queue ID, or a result of
// SubmittedSince or SubmittedBefore.
func (w *Waiting) Matches(selector string) bool {
	var since int64
	if _, err := fmt.Sscanf(strings.TrimPrefix(selector, w.Owner), ">=%d", &since); err == nil {
		return !w.Origin().predates(since)
	}
	if _, err := fmt.Sscanf(strings.TrimPrefix(selector, w.Owner), "<%d", &since); err == nil {
		return w.Origin().predates(since)
	}
	return selector == w.Owner || selector == "#"+w.ID || selector == Spam && w.Held && w.Reason == heldSpam
}

// IsSparedBy reports whether discarding the mail of an owner leaves this message in the queue. What a filter has
// redirected came from outside, and may have no other copy.
func (w *Waiting) IsSparedBy(selector string) bool { return w.Redirected && selector == w.Owner }

// NeedsPermit reports whether the filter would hold the message because its sender is a suspended site, or is deleted.
func (w *Waiting) NeedsPermit(d *mail.Directory) bool {
	if site := w.Origin().Site(d); site != nil {
		return site.Suspended
	}
	return w.Owner != "" && d.Find(w.Owner) == nil
}

// matchesAny is Matches for several selectors.
func (w *Waiting) matchesAny(selectors []string) bool {
	return slices.ContainsFunc(selectors, w.Matches)
}
