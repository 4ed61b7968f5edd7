package mailserver

import (
	"context"
	"encoding/json"
	"fmt"
	netmail "net/mail"
	"net/netip"
	"os/user"
	"slices"
	"strings"
	"time"

	"iwx/lib/mail"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Waiting is a message in Postfix's queue, for one recipient.
type Waiting struct {
	ID     string    `json:"id"`
	Since  time.Time `json:"since"`
	From   string    `json:"from"`
	To     string    `json:"to"`
	Reason string    `json:"reason,omitempty"` // why it is held, or why the last attempt failed; "" before the first one
	Held   bool      `json:"held,omitempty"`   // it is not tried until it is released
	Owner  string    `json:"owner,omitempty"`  // the account or UID that sent it; "" for inbound mail

	// These come from the Received line that names the owner. Servers of an earlier version leave them out.
	Submitted time.Time `json:"submitted,omitzero"`
	Receipt   string    `json:"receipt,omitempty"` // see Permit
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
	ids := lists.Map(list, func(w Waiting) string { return w.ID })
	heads, err := p.readHeads(ctx, slices.Compact(ids))
	for i := range list {
		w, h := &list[i], heads[list[i].ID]
		alias, forwarded := forwardedAlias(w.To)
		w.Owner, w.Submitted, w.Receipt = h.owner, h.submitted, h.receipt
		if forwarded {
			w.To = alias
		}
		switch {
		case !w.Held:
		case h.spam && (forwarded || h.redirected && h.hold == ""):
			w.Reason = heldSpam
		case h.hold != "":
			w.Reason = h.hold
		default:
			w.Reason = "on hold"
		}
	}
	return err
}

// queuedHead is what the envelope and the header of a queued message say about it.
type queuedHead struct {
	owner string
	hold  string // the filter's reason
	spam  bool

	redirected bool // by Sieve

	submitted time.Time
	receipt   string
}

// setOwner records the owner that a Received line names.
func (h *queuedHead) setOwner(owner, received string) {
	h.owner, h.receipt = owner, receipt(received)
	date := received[strings.LastIndexByte(received, ';')+1:]
	h.submitted, _ = netmail.ParseDate(strings.TrimSpace(date)) // Without it, the time of arrival counts.
}

var (
	sentByUser    = input.Pattern(`^Received: by \S+ \([^()]*, from userid (\d+)\)`)
	sentByClient  = input.Pattern(`^Received: from \S+ \(\S+ \[(?:IPv6:)?([^\]]*)\]\S*\)`)
	sentByAccount = input.Pattern(`^Received: from \S+ \([^()]*\).*?\t\(Authenticated sender: (\S+)\)\tby `)
	postcatStart  = input.Pattern(`(?m)^\*\*\* ENVELOPE RECORDS \S*?(\w+) \*\*\*$`)
)

// readHeads returns the heads of queued messages by ID, leaving out those that have left the queue meanwhile.
func (p Places) readHeads(ctx context.Context, ids []string) (map[string]queuedHead, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	trusted, err := p.clusterNetworks(ctx)
	if err != nil {
		return nil, err
	}
	heads := map[string]queuedHead{}
	for len(ids) > 0 && ctx.Err() == nil {
		batch := ids[:min(len(ids), 500)]
		cmd := command.New(ctx, "postcat", append([]string{"-c", p.Postfix, "-qeh"}, batch...)...)
		out, failed := command.Capture(cmd)
		if failed != nil && cmd.ProcessState.ExitCode() != 1 { // It was killed, or did not start.
			return heads, fault.Wrap(fault.WithStderr(fault.ExplainTimeout(ctx, failed)), "read the mail queue with postcat")
		}
		text := string(out)
		starts := postcatStart().FindAllStringSubmatchIndex(text, -1)
		for i, at := range starts {
			end := len(text)
			if i+1 < len(starts) {
				end = starts[i+1][0]
			}
			heads[text[at[2]:at[3]]] = parseHead(text[at[1]:end], trustedFor(text[at[0]:end], trusted))
		}
		done := len(batch)
		if failed != nil { // postcat stops at the first missing file
			done = min(len(starts)+1, done)
		}
		ids = ids[done:]
	}
	return heads, ctx.Err()
}

// clusterNetworks returns the servers that can have passed mail on to this one. A former manager no longer trusts the
// nodes, but its queue may still hold their deferred mail.
func (p Places) clusterNetworks(ctx context.Context) (string, error) {
	mynetworks, err := p.postconf(ctx, "-h", "mynetworks")
	if err != nil {
		return "", err
	}
	nodes, _ := atomicfile.ReadText(p.NodeList) // A server that has never been the manager has no such file.
	return mynetworks + " " + nodes, nil
}

// trustedFor returns the networks from which a message can have come out of the cluster. text is what postcat prints,
// from its first line on. Apart from spam, the filter holds only the cluster's own mail. Such a message can only have
// come from a node, even if that node is gone.
func trustedFor(text, mynetworks string) string {
	banner, head, _ := strings.Cut(text, "\n")
	const header = "\nX-Iwx-Hold: "
	if strings.Contains(banner, "hold/") && strings.Contains(head, header) && !strings.Contains(head, header+heldSpam) {
		return "0.0.0.0/0 ::/0"
	}
	return mynetworks
}

// parseHead reads what postcat prints for one message. The owner is in the Received line of the server that accepted
// the message into the cluster: the first one, unless that records a hop from one of the trusted networks.
func parseHead(text, trusted string) (h queuedHead) {
	sender, following, hops, sieve := "", true, 0, false
	previous, first := "", true
	for line := range strings.Lines(strings.ReplaceAll(text, "\n\t", "\t")) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		switch {
		case name == "sender" && sender == "":
			sender = value
		case name == "X-Iwx-Hold" && h.hold == "":
			h.hold = value
		case name == "X-Spam":
			h.spam = true
		case name == "X-Sieve":
			sieve = true
		case name == "X-Sieve-Redirected-From" && previous == "X-Sieve" && !h.redirected:
			sender, h.redirected = strings.Trim(value, "<>"), true
		case name == "Received" && following:
			again := first && strings.HasPrefix(value, "from "+forwardDomain+" ")
			following, first = false, false
			if m := sentByUser().FindStringSubmatch(line); m != nil {
				h.setOwner(m[1], value)
			} else if m := sentByAccount().FindStringSubmatch(line); m != nil {
				h.setOwner(strings.ToLower(m[1]), value)
			} else if m := sentByClient().FindStringSubmatch(line); m != nil && hops == 0 {
				following = slices.ContainsFunc(strings.Fields(trusted), func(network string) bool { return inNetwork(m[1], network) })
				if !again { // The second pass comes on top of the hop from a node.
					hops++
				}
			}
		}
		previous = name
	}
	if sieve && sender != "" {
		if dovecot, err := user.Lookup("mail"); err == nil && h.owner == dovecot.Uid {
			h.owner = mail.Base(sender)
		}
	}
	return h
}

// inNetwork reports whether an address is in an entry of mynetworks.
func inNetwork(address, network string) bool {
	addr, _ := netip.ParseAddr(address)
	prefix, _ := netip.ParsePrefix(strings.NewReplacer("[", "", "]", "").Replace(network))
	return prefix.Contains(addr)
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
// by spaces. Released messages are tried at once; releasing the mail of an owner leaves spam on hold.
func Act(ctx context.Context, root, action, selector string) (count Count, err error) {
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
		if list[i].matchesAny(selectors) {
			ids, count.Owner = append(ids, list[i].ID), list[i].Owner
		}
	}
	count.Recipients, ids = len(ids), slices.Compact(ids)
	if count.Messages = len(ids); ids == nil || action == CountQueued {
		return count, nil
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
