package mailserver

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/mail"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/lists"
)

// Backlog is the mail that does not get through.
type Backlog struct {
	Held    map[string]Pile // by account, Spam, or "" for the rest
	Late    Pile            // deferred for more than an hour
	Refused Pile            // the latest failures at the smart host, if they are its fault

	// RefusedSenders is set if the smart host refuses only their mail; see sendersOf. Refused is about the first.
	RefusedSenders []string
	Senders        map[string]string // the last result of sendersOf

	Rejected map[string]Pile // the latest bounces at each provider that rejects most mail

	HeldVersion, DeferredVersion string // of the queues that were read
}

// Pile is a group of queued messages.
type Pile struct {
	IDs    []string
	Since  time.Time // when the oldest arrived
	Reason string    // of the newest
	To     string    // the recipient of the newest
	Size   int       // counts a message once for each recipient
	Mixed  bool      // There are different recipients.

	// Varied is set unless all recipients are in one domain whose mail server has never answered.
	Varied bool
}

// LateMail summarizes the manager's late mail. A few messages to one domain that never answers count as a typing error.
func (b Backlog) LateMail() mail.Late {
	const few = 9
	late := b.Late.AsLate()
	late.Widespread = late.Widespread && (b.Late.Varied || late.Messages > few)
	return late
}

// Widespread reports whether a pile is more than a mistyped address or two would explain.
func (p Pile) Widespread() bool { return p.Mixed && p.Size >= 3 }

// with adds a recipient of a message, in the order of Queue.
func (p Pile) with(w *Waiting) Pile {
	if len(p.IDs) == 0 {
		p.Since = w.Since
	}
	if len(p.IDs) == 0 || p.IDs[len(p.IDs)-1] != w.ID {
		p.IDs = append(p.IDs, w.ID)
	}
	p.Mixed = p.Mixed || p.Size > 0 && !strings.EqualFold(p.To, w.To)
	otherDomain := p.Size > 0 && !strings.EqualFold(mail.Domain(p.To), mail.Domain(w.To))
	p.Varied = p.Varied || otherDomain || !w.unanswered
	p.Reason, p.To, p.Size = w.Reason, w.To, p.Size+1
	return p
}

// ReadBacklog returns the backlog of the manager below root. It keeps the result in the file cache, for up to five
// minutes while the queues are unchanged.
func ReadBacklog(ctx context.Context, root, cache string, now time.Time) (b Backlog, err error) {
	if queueDir(root) == "" {
		return b, nil
	}
	_ = atomicfile.ReadJSON(cache, &b) // After an error, the queues are read again.
	ids := heldIDs(root)
	held, deferred := fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(ids, " ")))), deferredVersion(root, b.Refused.Size+b.Late.Size+len(b.Rejected) > 0)
	deferred += fmt.Sprint(now.Truncate(5 * time.Minute).Unix())
	if held == b.HeldVersion && deferred == b.DeferredVersion {
		return b, nil
	}
	list, err := Queue(ctx, root)
	if err != nil && len(ids) == 0 { // A broken Postfix is a condition of the server's profile.
		return Backlog{Late: b.Late, Refused: b.Refused, RefusedSenders: b.RefusedSenders, Rejected: b.Rejected}, nil
	} else if err != nil {
		return b, err
	}
	p := PlacesAt(root)
	outcomes, relayed := p.outcomes(ctx, list, now)
	b.Late = late(p.addDelays(ctx, list, relayed, now), b.Late, now)
	known := b.Senders
	b.Senders = nil
	if relayed {
		b.Senders = p.sendersOf(ctx, outcomes, known, now)
	}
	b.judge(outcomes, relayed)
	if held != b.HeldVersion {
		b.Held, err = p.heldPiles(ctx, list)
	}
	if b.HeldVersion, b.DeferredVersion = held, deferred; err == nil {
		_ = atomicfile.WriteJSON(cache, b)
	}
	return b, err
}

// heldPiles sorts the held messages of a queue as Backlog.Held has them.
func (p Places) heldPiles(ctx context.Context, list []Waiting) (map[string]Pile, error) {
	list = slices.DeleteFunc(list, func(w Waiting) bool { return !w.Held })
	piles, err := map[string]Pile{}, p.describe(ctx, list)
	for i := range list {
		w, name := &list[i], ""
		if w.Matches(Spam) {
			name = Spam
		} else if strings.Contains(w.Owner, "@") {
			name = w.Owner
		}
		piles[name] = piles[name].with(w)
	}
	return piles, err
}

// lateAfter is how long mail can be deferred before it is reported.
const lateAfter = time.Hour

// addDelays returns the messages of a queue that may be late, with what their files say about the delay. The time of a
// released message counts from its release. relayed says that mail does not go straight to the recipients' servers.
func (p Places) addDelays(ctx context.Context, queue []Waiting, relayed bool, now time.Time) []Waiting {
	queue = lists.Filter(queue, func(w Waiting) bool { return !w.Held && now.Sub(w.Since) > lateAfter })
	if len(queue) == 0 {
		return nil
	}
	// After an error, late mail is still reported.
	created := map[string]time.Time{}
	ids := slices.Compact(lists.Map(queue, func(w Waiting) string { return w.ID }))
	_ = p.readQueueFiles(ctx, ids, func(id string, file *queueFile) error {
		created[id] = file.created
		return nil
	})
	spool, _ := p.postconf(ctx, "-h", "queue_directory")
	reasons, _ := listSpool(spool, "defer")
	own := map[string]bool{forwardDomain: true}
	for _, line := range readLines(p.Table("domains")) {
		domain, _, _ := strings.Cut(line, " ")
		own[domain] = true
	}
	codes := map[string]map[string]string{}
	for i := range queue {
		w := &queue[i]
		w.Since = cmp.Or(created[w.ID], w.Since)
		if relayed || own[strings.ToLower(mail.Domain(w.To))] {
			continue
		}
		if codes[w.ID] == nil {
			codes[w.ID] = deferralCodes(reasons[w.ID])
		}
		// These say that there is no answer from the host, none from DNS, and no such host.
		w.unanswered = slices.Contains([]string{"4.4.1", "4.4.3", "4.4.4"}, codes[w.ID][w.To])
	}
	return queue
}

// late returns the messages of a queue that have waited too long. A message has no reason while it is being retried.
func late(queue []Waiting, before Pile, now time.Time) (pile Pile) {
	for _, w := range queue {
		if w.Reason == "" {
			w.unanswered = !before.Varied
		}
		if w.Reason = cmp.Or(w.Reason, pile.Reason, before.Reason); !w.Held && w.Reason != "" && now.Sub(w.Since) > lateAfter {
			w.To, _ = forwardedAlias(w.To)
			pile = pile.with(&w)
		}
	}
	return pile
}

// AsLate summarizes the result of late; it is zero for an empty pile.
func (p Pile) AsLate() mail.Late {
	return mail.Late{Messages: len(p.IDs), Since: p.Since, To: fmt.Sprintf("%.200s", p.To), Reason: fmt.Sprintf("%.500s", p.Reason), Widespread: p.Widespread()}
}

// ReadLate returns the late mail of a node. before is the previous result.
func ReadLate(ctx context.Context, root string, before mail.Late, now time.Time) mail.Late {
	var queue []Waiting
	if queueDir(root) != "" {
		queue, _ = Queue(ctx, root) // A broken Postfix is a condition of the server's profile.
	}
	queue = PlacesAt(root).addDelays(ctx, queue, true, now)
	return late(queue, Pile{Reason: before.Reason}, now).AsLate()
}

// ReadHeld returns the mail that is on hold on a node. It lists the queue only if the number of those messages differs
// from that in before, which is the previous result.
func ReadHeld(ctx context.Context, root string, before mail.Held) mail.Held {
	if queueDir(root) == "" {
		return mail.Held{}
	}
	if len(heldIDs(root)) == before.Messages {
		return before
	}
	queue, _ := Queue(ctx, root) // A broken Postfix is a condition of the server's profile.
	var pile Pile
	for i := range queue {
		if queue[i].Held {
			pile = pile.with(&queue[i])
		}
	}
	return pile.AsHeld()
}

// AsHeld summarizes a pile of held messages.
func (p Pile) AsHeld() mail.Held { return mail.Held{Messages: len(p.IDs), Since: p.Since} }

// queueDir returns Postfix's queue_directory without running postconf, or "" if the server has no mail.
func queueDir(root string) string {
	dir, _, _ := strings.Cut(GuardEndpoints(root).Quota, "/private/iwx-")
	return dir
}

// heldIDs returns the IDs of the messages on hold. Postfix moves a file there before it is complete, and lists it only
// once it has made it executable.
func heldIDs(root string) []string {
	files, _ := os.ReadDir(queueDir(root) + "/hold")
	files = lists.Filter(files, func(file os.DirEntry) bool {
		info, err := file.Info()
		return err == nil && info.Mode()&0o100 != 0
	})
	return lists.Map(files, os.DirEntry.Name)
}

// deferredVersion returns a text that changes whenever a message is deferred, retried or bounced, and with active also when
// one is delivered.
func deferredVersion(root string, active bool) (version string) {
	dirs, _ := filepath.Glob(queueDir(root) + "/deferred/?")
	if dirs = append(dirs, queueDir(root)+"/bounce"); active {
		dirs = append(dirs, queueDir(root)+"/active")
	}
	for _, dir := range dirs {
		if info, err := os.Stat(dir); err == nil {
			version += fmt.Sprint(info.ModTime().UnixNano(), " ")
		}
	}
	return version
}
