package mailserver

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// noReply matches the senders that get no automatic reply, in Sieve and in policy.lua.
const noReply = `^([^@]*[-._+])?(no|do[-._]?not)[-._]?reply([-._+0-9][^@]*)?@`

var lastDay = input.Pattern(`^.*\nif allof \(currentdate :value "le" "date" "([-\d]+)"`)

// ReadVacation reports whether an account's vacation reply is in force, and its last day if it has one.
func ReadVacation(root, account string, now time.Time) (on bool, until string) {
	script, _ := atomicfile.ReadText(vacationFile(root, account))
	if day := lastDay().FindStringSubmatch(script); day != nil {
		return now.Local().Format(time.DateOnly) <= day[1], day[1]
	}
	return script != "", ""
}

// vacationFile returns the file with the vacation notice of an account, a Sieve script (RFC 5230).
func vacationFile(root, account string) string {
	return filepath.Join(home(root, account), "vacation.sieve")
}

// SetVacation has an account answer each sender once a day with a text. Without one, it ends that. until is the
// last day, such as "2027-08-31", or "".
func SetVacation(ctx context.Context, root, account, text, until string) error {
	path := vacationFile(root, account)
	if text == "" {
		return atomicfile.Remove(path)
	}
	owner, err := host.LookupUser(ctx, "mail")
	if err != nil {
		return err
	}
	if _, err := MakeHome(ctx, root, account); err != nil {
		return err
	}
	return atomicfile.WriteAs(path, []byte(vacationRule(text, until)), 0o600, int(owner.UID), int(owner.GID))
}

// vacationRule returns the script for a text. In it, a line with a dot alone would end the text: RFC 5228 §2.4.2.
func vacationRule(text, until string) string {
	text = strings.TrimRight(strings.ReplaceAll(text, "\r\n", "\n"), "\n")
	text = strings.TrimPrefix(strings.ReplaceAll("\n"+text, "\n.", "\n.."), "\n")
	if until != "" {
		until = `currentdate :value "le" "date" "` + until + `", `
	}
	return fmt.Sprintf(`require ["date", "envelope", "regex", "relational", "vacation"];
if allof (%snot envelope :regex "from" %q, not address :regex "from" %[2]q) {
vacation :days 1 text:
%s
.
;
}
`, until, noReply, text)
}
