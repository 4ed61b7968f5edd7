package mailserver

import (
	"context"
	"slices"
	"strings"

	"iwx/lib/mail"
	"iwx/lib/sys/command"
	"iwx/lib/sys/input"
)

// dovecotLog returns the file in which Dovecot logs deliveries, or "" for the journal.
func (p Places) dovecotLog(ctx context.Context) string {
	for _, name := range []string{"info_log_path", "log_path"} {
		if path, _ := command.Output(ctx, "doveconf", "-c", p.config(), "-h", name); path != "" {
			if !strings.HasPrefix(path, "/") || strings.HasPrefix(path, "/dev/") {
				break
			}
			return path
		}
	}
	return ""
}

// outcome is what Dovecot did with a message in one LMTP session. Its reply to Postfix is "Saved" in any case.
type outcome struct {
	folders, redirects  []string
	rejected, duplicate bool
	failed              bool // The filter had an error, such as a folder that does not exist.
}

var (
	dovecotLine = input.Pattern(`^([^)]+)\)<\d+><([^>]+)>: .*?msgid=(.*?): (?:.*?: )??` +
		`(?:stored mail into mailbox '(.*)'$|saved mail to (.*)|(?:forwarded|discarded duplicate forward) to <(.*)>|(rejected message|Marked message to be discarded))`)
	filterError = input.Pattern(`^[^)]+\)<\d+><([^>]+)>: .*?sieve: (?:Execution of script .* failed|Aborted script execution)`)
	savedReply  = input.Pattern(`^250 2\.0\.0 <.*> (\S+) Saved$`)
)

// readDovecot takes what follows "lmtp(" in a line of Dovecot's log.
func (h *history) readDovecot(text string) {
	if strings.Contains(text, "implicit keep") {
		if line := filterError().FindStringSubmatch(text); line != nil {
			o := h.outcomes[line[1]]
			o.failed = true
			h.outcomes[strings.Clone(line[1])] = o
		}
	}
	line := dovecotLine().FindStringSubmatch(text)
	if line == nil {
		return
	}
	account, session, messageID, folder, target := line[1], line[2], line[3], line[4]+line[5], line[6]
	o, copyOf := h.outcomes[session], account+" "+messageID
	switch {
	case folder != "":
		o.folders = append(o.folders, strings.Clone(folder))
	case target != "":
		o.redirects = append(o.redirects, target)
	case line[7] == "rejected message":
		o.rejected = true
	default: // The rule for duplicates logs the same line as an account's own filter.
		o.duplicate = h.arrived[copyOf]
	}
	if (folder != "" || target != "") && messageID != "unspecified" {
		h.arrived[copyOf] = true
	}
	h.outcomes[strings.Clone(session)] = o
}

// explain replaces Dovecot's reply in a delivery with what it did, if its log says so.
func (h *history) explain(d *Delivery) {
	reply := savedReply().FindStringSubmatch(d.Reason)
	if reply == nil {
		return
	}
	o, found := h.outcomes[reply[1]]
	if !found {
		return
	}
	var done []string
	whose := ""
	if mail.Base(d.To) != d.Account {
		whose = " of " + d.Account
	}
	if d.Folder = strings.Join(slices.Compact(o.folders), ", "); d.Folder != "" {
		done = append(done, "stored in "+d.Folder+whose)
	}
	if o.redirects != nil {
		done = append(done, "redirected to "+strings.Join(o.redirects, ", ")+" by a filter"+whose)
	}
	if o.failed {
		done = append(done, "the filter"+whose+" has an error, see .dovecot.sieve.log in its directory")
	}
	switch {
	case done != nil:
		d.Reason = strings.Join(done, "; ")
	case o.rejected:
		d.State, d.Reason = "refused", "rejected by a filter"+whose
	case o.duplicate:
		d.State, d.Reason = "discarded", "dropped as a duplicate"
	default:
		d.State, d.Reason = "discarded", "discarded by a filter"+whose
	}
}
