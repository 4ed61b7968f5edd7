package mail

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/nodestatus/logs"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Ask sends a request about mail to all servers, and returns their records in JSON, ordered by time. If a server does
// not answer within limit or cannot read its log, the list is incomplete, and missing says so.
func Ask(ctx context.Context, server *local.Server, request weblog.Request, limit time.Duration) (lines []logs.Line, missing, err error) {
	reader, err := logs.Open(ctx, server, request)
	if err != nil {
		return nil, nil, err
	}
	reader.Failed = func(err error) error {
		server.Warnf("%v", err)
		missing = fault.New(fault.Unhealthy, "messages are missing")
		return nil
	}
	lines, silent, err := reader.Begin(limit)
	if err != nil {
		return nil, nil, err
	}
	if silent != nil {
		missing = fault.New(fault.Unhealthy, "%s: no response, so its messages are missing", strings.Join(silent, ", "))
		missing = fault.Hint(missing, "iwx-node status")
	}
	return lines, missing, nil
}

// Senders selects the mail of one or more customers.
type Senders struct {
	UIDs      []uint32 // of their sites
	Domains   []string // for all mailboxes in them
	Mailboxes []string

	Customer string // the user, if these are all senders of an account that still exists
}

// includes reports whether the owner of a queued message is one of the senders.
func (s Senders) includes(directory *mail.Directory, origin mailserver.Origin) bool {
	owner := origin.Owner
	if strings.Contains(owner, "@") {
		owner = origin.Name(directory)
		return slices.Contains(s.Domains, mail.Domain(owner)) || slices.Contains(s.Mailboxes, owner)
	}
	return slices.ContainsFunc(s.UIDs, func(uid uint32) bool { return fmt.Sprint(uid) == owner })
}

// queueWait is how long a suspension or a deletion waits for the queue of a server.
const queueWait = 10 * time.Second

// HoldQueued follows the suspension or deletion of accounts, sites or mailboxes. It has the manager's filter apply that
// change, holds what the senders have queued on any server, and says what it has found. The change is saved already, so
// a failure is only a warning. Repeating it is safe.
func HoldQueued(ctx context.Context, server *local.Server, senders Senders) {
	if err := reviewQueues(ctx, server, senders, true); err != nil {
		server.Warnf("some queued mail may not be on hold yet: %s", fault.Message(err))
		server.Hint("iwx-mail queue")
	}
}

// HoldEarly precedes the deletion of the senders' domains, and holds their queued mail if those are the last ones. Without
// a domain, the daemon hands the queue back to Postfix, which would send the mail before HoldQueued finds it.
func HoldEarly(ctx context.Context, server *local.Server, senders Senders) {
	// HoldQueued tries again, and reports any failure.
	directory, err := server.Store.MailAsEntered(ctx)
	if err != nil || len(senders.Domains) == 0 || len(directory.Domains) > len(senders.Domains) {
		return
	}
	found, _, _ := findQueued(ctx, server, senders)
	_ = holdOwners(ctx, server, found)
}

// NoteHeld follows a resumption. It has the manager's filter apply that, and names the mail that stays on hold.
func NoteHeld(ctx context.Context, server *local.Server, senders Senders) {
	if err := reviewQueues(ctx, server, senders, false); err != nil {
		server.Warnf("cannot tell whether mail is still on hold: %s", fault.Message(err))
		server.Hint("iwx-mail queue")
	}
}

// A Pending is what one sender has in the queues of all servers.
type Pending struct {
	Owner   string // as iwx-mail queue names it
	Summary string // such as "3 queued messages of example.org (1 on mgr, 2 on web1)"
}

// ListQueued returns what HoldQueued would hold now. If it fails, the list has what the other servers have reported.
func ListQueued(ctx context.Context, server *local.Server, senders Senders) ([]Pending, error) {
	managed, err := managesQueues(ctx, server, senders)
	if err != nil || !managed {
		return nil, err
	}
	found, missing, err := findQueued(ctx, server, senders)
	if err != nil {
		return nil, err
	}
	list, err := summarize(ctx, server, found)
	if err != nil {
		return nil, err
	}
	return list, missing
}

// managesQueues reports whether iwx is in charge of Postfix. Without a mail domain, the administrator is, unless the
// senders had the last one until just now.
func managesQueues(ctx context.Context, server *local.Server, senders Senders) (bool, error) {
	revision, _, err := server.Store.MailRevision(ctx)
	return revision != "" || len(senders.Domains) > 0, err
}

func reviewQueues(ctx context.Context, server *local.Server, senders Senders, hold bool) error {
	managed, err := managesQueues(ctx, server, senders)
	if err != nil || !managed {
		return err
	}
	if err := ServeIfChanged(ctx, server); err != nil { // The queues can be held nevertheless.
		server.Warnf("the change has not been applied to the manager's mail server yet: %s", fault.Message(err))
	}
	found, missing, err := findQueued(ctx, server, senders)
	if err != nil {
		return err
	}
	state := "still on hold"
	if hold {
		state = "now on hold"
		if err := holdOwners(ctx, server, found); err != nil {
			return err
		}
	} else {
		found = lists.Filter(found, func(message queued) bool { return message.Held })
	}
	list, err := summarize(ctx, server, found)
	if err != nil {
		return err
	}
	together := senders.Customer != "" && len(list) > 1
	for _, pending := range list {
		server.Notef("%s: %s", state, pending.Summary)
		if !together {
			hintRelease(server, pending.Owner)
		}
	}
	if together {
		hintRelease(server, "--customer "+senders.Customer)
	}
	return missing
}

func hintRelease(server *local.Server, selection string) {
	server.Hint("iwx-mail queue, then iwx-mail discard " + selection + " or iwx-mail release " + selection)
}

// summarize groups messages by their owners, and sorts those.
func summarize(ctx context.Context, server *local.Server, messages []queued) (list []Pending, err error) {
	if len(messages) == 0 {
		return nil, nil
	}
	directory, err := server.Store.MailAsEntered(ctx)
	if err != nil {
		return nil, err
	}
	byOwner := lists.Group(messages, func(message queued) string { return message.Origin().Name(directory) })
	for _, owner := range slices.Sorted(maps.Keys(byOwner)) {
		list = append(list, Pending{Owner: owner, Summary: describeQueued(directory, owner, byOwner[owner])})
	}
	return list, nil
}

// queued is a message in the queue of a server.
type queued struct {
	mailserver.Waiting
	server string
}

// findQueued returns each message of the senders once. missing is as for Ask.
func findQueued(ctx context.Context, server *local.Server, senders Senders) (found []queued, missing, err error) {
	lines, missing, err := Ask(ctx, server, weblog.Request{Mail: mailserver.Queued}, queueWait)
	if err != nil {
		return nil, nil, err
	}
	if len(lines) == 0 {
		return nil, missing, nil
	}
	directory, err := server.Store.MailAsEntered(ctx)
	if err != nil {
		return nil, nil, err
	}
	seen := map[[2]string]bool{}
	for _, line := range lines {
		message := queued{server: line.Server}
		if err := json.Unmarshal([]byte(line.Text), &message.Waiting); err != nil {
			return nil, nil, fault.Errorf("queue of %s: %w", line.Server, err)
		}
		key := [2]string{message.server, message.ID}
		if senders.includes(directory, message.Origin()) && !seen[key] {
			seen[key] = true
			found = append(found, message)
		}
	}
	return found, missing, nil
}

// holdOwners has all servers hold the mail of the owners of these messages.
func holdOwners(ctx context.Context, server *local.Server, messages []queued) error {
	var owners []string
	for _, message := range messages {
		if !message.Held {
			owners = lists.AppendNew(owners, message.Owner)
		}
	}
	if owners == nil {
		return nil
	}
	request := weblog.Request{Mail: mailserver.HoldQueued, Address: strings.Join(owners, " "), Lines: 1}
	_, missing, err := Ask(ctx, server, request, queueWait)
	if missing != nil {
		server.Warnf("not all servers have put this mail on hold: %s", fault.Message(missing))
	}
	return err
}

// describeQueued returns a phrase such as "3 queued messages of example.org (1 on mgr, 2 on web1)".
func describeQueued(directory *mail.Directory, owner string, messages []queued) string {
	var places []string
	byServer := lists.Group(messages, func(message queued) string { return message.server })
	for _, name := range slices.Sorted(maps.Keys(byServer)) {
		places = append(places, fmt.Sprintf("%d on %s", len(byServer[name]), name))
	}
	if site := messages[0].Origin().Site(directory); site != nil && site.Others != nil {
		owner += " and the other sites of its user"
	} else if site == nil && !strings.Contains(owner, "@") {
		owner = "UID " + owner
	}
	count := human.Count(len(messages), "queued message", "queued messages")
	return fmt.Sprintf("%s of %s (%s)", count, owner, strings.Join(places, ", "))
}
