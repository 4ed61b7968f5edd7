package mailserver

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/command"
)

// Waiting is a message in Postfix's queue, for one recipient.
type Waiting struct {
	ID     string    `json:"id"`
	Since  time.Time `json:"since"`
	From   string    `json:"from"`
	To     string    `json:"to"`
	Reason string    `json:"reason,omitempty"` // why it is held, or why the last attempt failed; "" before the first one
	Held   bool      `json:"held,omitempty"`   // it is not tried until it is released
	Owner  string    `json:"owner,omitempty"`  // see Origin

	// These come from the Received line that names the owner.
	Submitted time.Time `json:"submitted,omitzero"`
	Receipt   string    `json:"receipt,omitempty"` // see Permit

	Redirected bool `json:"redirected,omitempty"` // by the owner's filter, so somebody else has written it

	unanswered bool // The recipient's domain has no mail server that answers; see addDelays.
}

// Queue returns the messages that wait on the server below root, oldest first, without what describe adds.
func Queue(ctx context.Context, root string) (list []Waiting, err error) {
	p := PlacesAt(root)
	out, err := command.Output(ctx, "postqueue", "-c", p.Postfix, "-j")
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(out) {
		var m struct {
			Queue      string `json:"queue_name"`
			ID         string `json:"queue_id"`
			Arrival    int64  `json:"arrival_time"`
			Sender     string `json:"sender"`
			Recipients []struct {
				Address string `json:"address"`
				Reason  string `json:"delay_reason"`
			} `json:"recipients"`
		}
		if err := json.Unmarshal([]byte(line), &m); err != nil {
			return nil, fmt.Errorf("postqueue: %w", err)
		}
		if m.Sender == "MAILER-DAEMON" { // postqueue's name for the null sender
			m.Sender = ""
		}
		for _, to := range m.Recipients {
			list = append(list, Waiting{ID: m.ID, Since: time.Unix(m.Arrival, 0), From: originalSender(m.Sender), To: to.Address, Reason: to.Reason, Held: m.Queue == "hold"})
		}
	}
	slices.SortStableFunc(list, func(a, b Waiting) int { return a.Since.Compare(b.Since) })
	return list, nil
}

// describe adds what only the messages themselves say: their owner, and why they are held.
func (p Places) describe(ctx context.Context, list []Waiting) error {
	if len(list) == 0 {
		return nil
	}
	trails, err := p.newTrailReader(ctx)
	if err != nil {
		return err
	}
	recipients := map[string][]*Waiting{}
	for i := range list {
		recipients[list[i].ID] = append(recipients[list[i].ID], &list[i])
	}
	err = p.readQueueFiles(ctx, slices.Collect(maps.Keys(recipients)), func(id string, file *queueFile) error {
		trail, received := trails.read(file)
		origin := whose(trail)
		for _, w := range recipients[id] {
			if origin.Owner != "" {
				w.Owner, w.Submitted, w.Redirected = origin.Owner, origin.Submitted, origin.redirected
			}
			if received != "" {
				w.Receipt = receipt(received)
			}
			if w.Held {
				w.Reason = holdReason(file, w.To)
			}
		}
		return nil
	})
	for i := range list {
		list[i].To, _ = forwardedAlias(list[i].To)
	}
	return err
}

// holdReason returns why a message is on hold for a recipient.
func holdReason(file *queueFile, recipient string) string {
	reason, _ := file.field("X-Iwx-Hold")
	_, spam := file.field("X-Spam")
	_, forwarded := forwardedAlias(recipient)
	if spam >= 0 && (forwarded || reason == "" && redirectedFrom(file) != "") {
		return heldSpam
	}
	return cmp.Or(strings.ReplaceAll(reason, "\t", " "), "on hold")
}

// The actions of Act. They are also kinds of requests for Read.
const (
	CountQueued   = "count"
	ReleaseQueued = "release"
	DiscardQueued = "discard"
	HoldQueued    = "hold"
)

// Count is the size of a selection of queued mail.
type Count struct {
	Messages   int    `json:"messages"`
	Recipients int    `json:"recipients"`
	Owner      string `json:"owner,omitempty"` // Waiting.Owner of the last of them
}

// Act applies an action to the messages on this server that match a selector, or one of several that are separated
// by spaces. Released messages are tried at once, and get their full time in the queue again. Releasing
// the mail of an owner leaves spam on hold. Discarding it leaves what the owner's filter has redirected, and so does
// counting, which precedes that.
func Act(ctx context.Context, root, action, selector string, now time.Time) (count Count, err error) {
	p := PlacesAt(root)
	list, err := Queue(ctx, root)
	if err == nil {
		err = p.describe(ctx, list)
	}
	if err != nil || selector == "" {
		return count, err
	}
	var ids []string
	selectors := strings.Fields(selector)
	for i := range list {
		if action == ReleaseQueued && selector == list[i].Owner && list[i].Matches(Spam) {
			continue // An account's filter may have redirected it.
		}
		isDiscarding := action == DiscardQueued || action == CountQueued
		if isDiscarding && list[i].IsSparedBy(selector) {
			continue
		}
		if list[i].matchesAny(selectors) {
			ids, count.Owner = append(ids, list[i].ID), list[i].Owner
		}
	}
	count.Recipients, ids = len(ids), slices.Compact(ids)
	if count.Messages = len(ids); ids == nil || action == CountQueued {
		return count, nil
	}
	if action == ReleaseQueued {
		if err := p.renew(ctx, ids, now); err != nil {
			return count, err
		}
	}
	flag := map[string]string{ReleaseQueued: "-H", DiscardQueued: "-d", HoldQueued: "-h"}[action]
	if err = p.postsuper(ctx, strings.Join(ids, "\n")+"\n", flag, "-"); err != nil || action != ReleaseQueued {
		return count, err
	}
	retry := []string{"-f"}
	if strings.HasPrefix(selector, "#") { // or its sender's other mail could use up the credit first
		retry = []string{"-i", ids[0]}
	}
	_, err = command.Output(ctx, "postqueue", append([]string{"-c", p.Postfix}, retry...)...)
	return count, err
}
