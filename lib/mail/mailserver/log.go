package mailserver

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/mail"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/command"
	"iwx/lib/sys/input"
)

// The kinds of lines that Read returns, for weblog.Request.Mail.
const (
	Deliveries = "log"   // each Line.Text is a Delivery in JSON
	Queued     = "queue" // a Waiting
)

// Read returns what this server's Postfix knows of messages, from the oldest on: all, or those from or to an address.
// Each message is on one server: a node leaves out what it has passed on to the manager.
func Read(ctx context.Context, root string, node bool, r weblog.Request, now time.Time) (*weblog.Page, error) {
	is := func(address string) bool {
		parsed, err := mail.Parse(address)
		return r.Address == "" || err == nil && parsed == r.Address
	}
	switch r.Mail {
	case CountQueued, ReleaseQueued, DiscardQueued: // the answer is one Count
		count, err := Act(ctx, root, r.Mail, r.Address)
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
	// All pages are of the same part of the log, so that a record keeps its number.
	since := now.AddDate(0, 0, -7)
	if begin, after, found := strings.Cut(r.After, " "); found {
		seconds, err := strconv.ParseInt(begin, 10, 64)
		if err != nil {
			return nil, badPosition(r.After)
		}
		since, r.After = time.Unix(seconds, 0), after
	}
	list, err := Log(ctx, root, since, now, func(d *Delivery) bool {
		passed := d.State == "sent" && (d.hop || node && strings.Contains(d.Reason, " queued as "))
		return !passed && (is(d.From) || is(d.To) || d.alias != "" && is(d.alias))
	})
	if err != nil {
		return nil, err
	}
	p, err := page(list, r, func(d Delivery) time.Time { return d.At })
	if err == nil {
		p.Next = fmt.Sprint(since.Unix(), " ", p.Next)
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

// Delivery is the outcome of a message for one recipient.
type Delivery struct {
	At     time.Time `json:"at"`
	ID     string    `json:"id,omitempty"` // of the message in Postfix's queue; "" if it was refused
	From   string    `json:"from"`         // the sender of a bounce is ""
	To     string    `json:"to"`
	State  string    `json:"state"`  // "sent", "deferred", "bounced", "refused", "held" or "discarded"
	Reason string    `json:"reason"` // what the next server or program said

	hop   bool   // only a step within the manager
	alias string // through which it was forwarded
}

// The lines of Postfix's log that matter here.
var (
	logLine   = input.Pattern(`^(\w{3} [ \d]\d \d\d:\d\d:\d\d) \S+ (postfix\S*)\[\d+\]: (\w+): (.*)$`)
	logFrom   = input.Pattern(`^from=<([^>]*)>, size=`)
	logStatus = input.Pattern(`^to=<([^>]*)>,(?: orig_to=<([^>]*)>,)? .*?status=(\w+) \((.*)\)$`)
	logReject = input.Pattern(`^reject: \w+ from \S+: (.*?); (?:from=<([^>]*)> )?to=<([^>]*)>`)
	logOrder  = input.Pattern(`^(?:milter-header-)?(hold|reject): header .*; from=<([^>]*)> to=<([^>]*)> .*?>: (.*)$`)
)

// Log returns what became of the messages in the log of the server's Postfix, from the oldest on, as far as wanted returns
// true. While one waits, its last attempt counts. A log in a file is read from its beginning, others since a time.
func Log(ctx context.Context, root string, since, now time.Time, wanted func(*Delivery) bool) ([]Delivery, error) {
	file, err := PlacesAt(root).postconf(ctx, "-h", "maillog_file")
	if err != nil {
		return nil, err
	}
	if file != "" {
		f, err := os.Open(file)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		return parseLog(f, now, wanted)
	}
	cmd := command.New(ctx, "journalctl", "--facility=mail", "--output=short", fmt.Sprint("--since=@", since.Unix()), "--quiet", "--no-pager")
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	list, err := parseLog(out, now, wanted)
	out.Close() // journalctl ends also if the log was not read to its end
	if failed := cmd.Wait(); err == nil && failed != nil {
		err = fmt.Errorf("journalctl: %w", failed)
	}
	if err != nil {
		return nil, err
	}
	return list, nil
}

// parseLog reads a log whose lines have no year.
func parseLog(r io.Reader, now time.Time, wanted func(*Delivery) bool) ([]Delivery, error) {
	h := &history{wanted: wanted, messages: map[string]*message{}}
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		line := logLine().FindStringSubmatch(lines.Text())
		if line == nil {
			continue
		}
		at, err := time.ParseInLocation("2006 Jan _2 15:04:05", fmt.Sprint(now.Year(), " ", line[1]), now.Location())
		if err != nil {
			continue
		}
		if at.After(now.AddDate(0, 0, 1)) {
			at = at.AddDate(-1, 0, 0)
		}
		h.read(at, line[2], line[3], line[4])
	}
	return slices.DeleteFunc(h.list, func(d Delivery) bool { return d.State == "" || !wanted(&d) }), lines.Err() // it has waited, and was passed on
}

// history collects the deliveries in a log.
type history struct {
	wanted   func(*Delivery) bool
	list     []Delivery
	messages map[string]*message // in the queue, by ID
}

// message is what the log has said so far about a queued message.
type message struct {
	from  string
	alias string
	open  map[string]int // places in the list of the recipients that wait; "" for a hold, which applies to all
}

func (h *history) message(id string) *message {
	if h.messages[id] == nil {
		h.messages[id] = &message{open: map[string]int{}}
	}
	return h.messages[id]
}

// read takes one line of the log.
func (h *history) read(at time.Time, program, id, text string) {
	if text == "removed" {
		if strings.HasSuffix(program, "/postsuper") {
			h.close(id, at, "discarded", "by the administrator")
		}
		delete(h.messages, id)
	} else if strings.HasSuffix(text, "expired, returned to sender") {
		h.close(id, at, "bounced", "expired in the queue")
	} else if from := logFrom().FindStringSubmatch(text); from != nil {
		h.message(id).from = originalSender(from[1])
	} else if order := logOrder().FindStringSubmatch(text); order != nil {
		d := Delivery{At: at, ID: id, From: originalSender(order[2]), State: map[string]string{"hold": "held", "reject": "refused"}[order[1]], Reason: order[4]}
		d.To, _ = forwardedAlias(order[3])
		h.add(d, "")
	} else if refused := logReject().FindStringSubmatch(text); refused != nil {
		if d := (Delivery{At: at, From: refused[2], To: refused[3], State: "refused", Reason: refused[1]}); h.wanted(&d) {
			h.list = append(h.list, d)
		}
	} else if status := logStatus().FindStringSubmatch(text); status != nil {
		m := h.message(id)
		d := Delivery{At: at, ID: id, From: m.from, To: status[1], State: status[3], Reason: status[4], hop: strings.HasPrefix(program, ownHop+"/"), alias: m.alias}
		if alias, internal := forwardedAlias(status[2]); internal {
			d.alias = alias
		} else if status[2] != "" {
			d.To = status[2] // as the sender wrote it
		}
		if alias, internal := forwardedAlias(status[1]); internal {
			d.To, d.hop = alias, true
			if next, found := strings.CutPrefix(d.Reason, "forwarded as "); found {
				h.message(next).alias = alias
			}
		}
		if i, released := m.open[""]; released {
			h.list[i].State = ""
			delete(m.open, "")
		}
		h.add(d, status[1])
	}
}

// add adds a delivery, in the place of an earlier attempt for the same recipient.
func (h *history) add(d Delivery, recipient string) {
	open := h.message(d.ID).open
	i, again := open[recipient]
	if delete(open, recipient); !again {
		if !h.wanted(&d) {
			return
		}
		i, h.list = len(h.list), append(h.list, d)
	}
	if h.list[i] = d; d.State == "deferred" || d.State == "held" {
		open[recipient] = i
	}
}

// close gives all waiting recipients of a message their final state.
func (h *history) close(id string, at time.Time, state, why string) {
	open := h.message(id).open
	for _, i := range open {
		d := &h.list[i]
		d.At, d.State, d.Reason = at, state, why+": "+d.Reason
	}
	clear(open)
}
