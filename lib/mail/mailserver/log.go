package mailserver

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"iwx/lib/site/weblog"
	"iwx/lib/sys/command"
)

// The kinds of lines that Read returns, for weblog.Request.Mail.
const (
	Deliveries = "log"   // each Line.Text is a Delivery in JSON
	Queued     = "queue" // a Waiting
)

// Read returns what this server's Postfix knows of messages, from the oldest on. Each message is on one server: a node
// leaves out what it has passed on to the manager.
//
// Only a node's log says who has submitted a message there. So for a request with a Search, a node adds a Delivery in
// the state Passed for each such message, and the manager returns nothing: the caller gives those to Log afterwards.
func Read(ctx context.Context, root string, node bool, r weblog.Request, now time.Time) (*weblog.Page, error) {
	switch r.Mail {
	case CountQueued, ReleaseQueued, DiscardQueued, HoldQueued: // the answer is one Count
		count, err := Act(ctx, root, r.Mail, r.Address, now)
		if err != nil {
			return nil, err
		}
		return page([]Count{count}, r, func(Count) time.Time { return now })
	case Queued:
		p := PlacesAt(root)
		list, err := Queue(ctx, root)
		if err != nil {
			return nil, err
		}
		shown := list
		if !r.Whole { // read only the messages that can be on this page
			const shortest = 60 // bytes of a record
			from, _ := strconv.Atoi(r.After)
			shown = list[min(max(from, 0), len(list)):]
			shown = shown[:min(len(shown), weblog.PageSize/shortest)]
		}
		if err := p.describe(ctx, shown); err != nil {
			return nil, err
		}
		return page(list, r, func(w Waiting) time.Time { return w.Since })
	}
	if r.Search == nil || !node {
		return &weblog.Page{}, nil
	}
	// All pages are of the same part of the log, so that a record keeps its number.
	q := Query{Node: node, Since: now.AddDate(0, 0, -LogDays), Now: now, Search: (*Search)(r.Search)}
	if begin, after, found := strings.Cut(r.After, " "); found {
		seconds, err := strconv.ParseInt(begin, 10, 64)
		if err != nil {
			return nil, badPosition(r.After)
		}
		q.Since, r.After = time.Unix(seconds, 0), after
	}
	list, err := Log(ctx, root, q)
	if err != nil {
		return nil, err
	}
	p, err := page(list, r, func(d Delivery) time.Time { return d.At })
	if err == nil {
		p.Next = fmt.Sprint(q.Since.Unix(), " ", p.Next)
	}
	return p, err
}

func badPosition(after string) error {
	return fmt.Errorf("mail log position %.80q is not a number", after)
}

// page returns the part of a list for which a request asks. weblog.Page.Next is the number of the next record.
func page[T any](list []T, r weblog.Request, at func(T) time.Time) (*weblog.Page, error) {
	from := 0
	if r.Lines > 0 {
		from = max(0, len(list)-r.Lines)
	}
	if r.After != "" {
		var err error
		if from, err = strconv.Atoi(r.After); err != nil || from < 0 {
			return nil, badPosition(r.After)
		}
	}
	p, size := &weblog.Page{}, 0
	for ; from < len(list) && (r.Whole || size < weblog.PageSize); from++ {
		text, err := json.Marshal(list[from])
		if err != nil {
			return nil, err
		}
		p.Lines, size = append(p.Lines, weblog.Line{At: at(list[from]).UnixMilli(), Text: string(text)}), size+len(text)
	}
	p.Next, p.More = strconv.Itoa(from), from < len(list)
	return p, nil
}

// Delivery is the outcome of a message for one final recipient.
type Delivery struct {
	At     time.Time `json:"at"`
	ID     string    `json:"id,omitempty"` // of the message in Postfix's queue; "" if it was refused
	From   string    `json:"from"`         // the sender of a bounce is ""
	To     string    `json:"to"`           // Recipient, or the outside target of a forward
	State  string    `json:"state"`        // "sent", "deferred", "bounced", "refused", "held" or "discarded"
	Reason string    `json:"reason"`       // what the mailbox did with it, or what the next server or program said

	Folder    string `json:"folder,omitempty"`    // in which it was stored; several are separated by ", "
	Account   string `json:"account,omitempty"`   // whose mailbox it is for
	Owner     string `json:"owner,omitempty"`     // see Origin
	Recipient string `json:"recipient,omitempty"` // as the sender wrote it; "" if it was refused before it had any
	Final     string `json:"final,omitempty"`     // the address that the aliases have led to so far
	Via       string `json:"via,omitempty"`       // the address that forwards it to the outside

	Submitted time.Time `json:"submitted,omitzero"`

	order     int  // of its first line in the log
	forwarded bool // by an alias, an account or its filter
}

// Passed is the state of a message that a node has passed on. Its ID is the one in the manager's queue.
const Passed = "passed"

// LogDays is how far back the journal is read.
const LogDays = 7

// Query selects deliveries from the log of one server.
type Query struct {
	*Search
	Node       bool
	Since, Now time.Time           // A log in a file is read from its beginning.
	Passed     map[string]Delivery // what the nodes have passed on, by ID
}

// Log returns what became of the messages in the logs of the server below root, from the oldest on. While one waits, its
// last attempt counts.
func Log(ctx context.Context, root string, q Query) ([]Delivery, error) {
	p, h := PlacesAt(root), newHistory(q)
	file, err := p.postconf(ctx, "-h", "maillog_file")
	if err != nil {
		return nil, err
	}
	if other := p.dovecotLog(ctx); other != file {
		_ = readLog(ctx, other, "", q.Since, h.read) // After an error, only the folders are missing.
	}
	if err := readLog(ctx, file, "", q.Since, h.read); err != nil {
		return nil, err
	}
	if len(heldIDs(root)) > 0 {
		queue, _ := Queue(ctx, root) // If Postfix cannot list it, the log still has one recipient of each message.
		h.addHeld(queue)
	}
	return h.finish(), nil
}

// readLog calls use for each line of a file, or of the journal if file is "". With a program, it reads only about as
// much as has that program's latest lines.
func readLog(ctx context.Context, file, program string, since time.Time, use func(line string)) error {
	scan := func(r io.ReadCloser) error {
		defer r.Close() // journalctl ends even if its output was not read to the end.
		lines := bufio.NewScanner(r)
		for lines.Buffer(nil, 1<<20); lines.Scan(); {
			use(lines.Text())
		}
		return lines.Err()
	}
	if file != "" {
		f, err := os.Open(file)
		if err != nil {
			return err
		}
		if program != "" {
			_, _ = f.Seek(-4<<20, io.SeekEnd) // A shorter file is read whole.
		}
		return scan(f)
	}
	cmd := command.New(ctx, "journalctl", "--facility=mail", "--output=short", fmt.Sprint("--since=@", since.Unix()), "--quiet", "--no-pager")
	if program != "" { // With --since, some versions would return the first lines instead of the last.
		cmd = command.New(ctx, "journalctl", "--identifier="+program, "--lines=500", "--output=short", "--quiet", "--no-pager")
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	err = scan(out)
	if failed := cmd.Wait(); err == nil && failed != nil {
		err = fmt.Errorf("journalctl: %w", failed)
	}
	return err
}

// readRecentLog is readLog for the lines of all programs, but reads only the end of a file.
func readRecentLog(ctx context.Context, file string, since time.Time, use func(line string)) error {
	if file != "" {
		return readLog(ctx, file, "postfix", since, use)
	}
	return readLog(ctx, "", "", since, use)
}
