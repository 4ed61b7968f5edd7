package mailserver

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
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
	if r.Mail == Queued {
		list, err := Queue(ctx, root)
		if err != nil {
			return nil, err
		}
		slices.SortStableFunc(list, func(a, b Waiting) int { return a.Since.Compare(b.Since) })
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
		return !passed && (is(d.From) || is(d.To))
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
	return fmt.Errorf("position %.80q in the log of mail is not a number", after)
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
	State  string    `json:"state"`  // "sent", "deferred", "bounced" or "refused"
	Reason string    `json:"reason"` // what the next server or program said

	hop bool // only from a program on the manager to its filter
}

// The lines of Postfix's log that matter here.
var (
	logLine   = input.Pattern(`^(\w{3} [ \d]\d \d\d:\d\d:\d\d) \S+ (postfix\S*)\[\d+\]: (\w+): (.*)$`)
	logFrom   = input.Pattern(`^from=<([^>]*)>, size=`)
	logStatus = input.Pattern(`^to=<([^>]*)>,(?: orig_to=<([^>]*)>,)? .*?status=(\w+) \((.*)\)$`)
	logReject = input.Pattern(`^reject: \w+ from \S+: (.*?); (?:from=<([^>]*)> )?to=<([^>]*)>`)
)

// Log returns what became of the messages in the log of the server's Postfix, from the oldest on, as far as wanted returns
// true. While one waits, its last attempt counts. A log in a file is read from its beginning, others since a time.
func Log(ctx context.Context, root string, since, now time.Time, wanted func(*Delivery) bool) ([]Delivery, error) {
	file, err := (&Applier{Root: root}).places().postconf(ctx, "-h", "maillog_file")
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
	cmd := exec.CommandContext(ctx, "journalctl", "--facility=mail", "--output=short", fmt.Sprint("--since=@", since.Unix()), "--quiet", "--no-pager")
	cmd.Env = append(os.Environ(), "LC_ALL=C") // for the names of the months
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
func parseLog(r io.Reader, now time.Time, wanted func(*Delivery) bool) (list []Delivery, err error) {
	senders := map[string]string{} // of the messages in the queue
	waits := map[string]int{}      // place in list of a message that waits, for a recipient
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
		program, id, text := line[2], line[3], line[4]
		if text == "removed" {
			delete(senders, id)
		} else if from := logFrom().FindStringSubmatch(text); from != nil {
			senders[id] = from[1]
		} else if refused := logReject().FindStringSubmatch(text); refused != nil {
			if d := (Delivery{At: at, From: refused[2], To: refused[3], State: "refused", Reason: refused[1]}); wanted(&d) {
				list = append(list, d)
			}
		} else if status := logStatus().FindStringSubmatch(text); status != nil {
			d := Delivery{At: at, ID: id, From: senders[id], To: status[1], State: status[3], Reason: status[4], hop: strings.HasPrefix(program, ownHop+"/")}
			if status[2] != "" {
				d.To = status[2] // as the sender wrote it
			}
			key := id + " " + status[1]
			i, again := waits[key]
			if delete(waits, key); !again {
				if !wanted(&d) {
					continue
				}
				i, list = len(list), append(list, d)
			}
			if list[i] = d; d.State == "deferred" {
				waits[key] = i
			}
		}
	}
	return slices.DeleteFunc(list, func(d Delivery) bool { return !wanted(&d) }), lines.Err() // one has waited, and was passed on
}

// Waiting is a message in Postfix's queue, for one recipient.
type Waiting struct {
	ID     string    `json:"id"`
	Since  time.Time `json:"since"`
	From   string    `json:"from"`
	To     string    `json:"to"`
	Reason string    `json:"reason,omitempty"` // why the last attempt failed; "" before the first one
}

// Queue returns the messages that wait on this server.
func Queue(ctx context.Context, root string) (list []Waiting, err error) {
	out, err := command.Output(ctx, "postqueue", "-c", filepath.Join("/", root, "etc/postfix"), "-j")
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(out) {
		var m struct {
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
		for _, to := range m.Recipients {
			list = append(list, Waiting{m.ID, time.Unix(m.Arrival, 0), m.Sender, to.Address, to.Reason})
		}
	}
	return list, nil
}
