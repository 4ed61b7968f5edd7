package readings

import (
	"regexp"
	"strings"
)

// A permission lets a part of some verbs' results differ after a switchover and the one back.
type permission struct {
	verbs  string // tools or verbs, separated by commas
	fields string // JSON keys whose values may change, separated by spaces
	text   string // a regular expression for the part of a text that may change
	grows  string // the JSON key of a list that may gain items, but must keep those that it had
	reason string
}

// textLines stands for the key of the lines of a verb that has no JSON.
const textLines = "lines"

// statuses are the verbs that report on servers.
const statuses = "iwx-cluster-setup status, iwx-standby status, iwx-queue status, iwx-node status, iwx-node list, iwx-node show"

// permitted lists the differences that are not faults. Before you add one, ask whether an administrator would mind it.
func permitted() []permission {
	return []permission{
		{verbs: statuses, fields: "since last_seen last_backup", text: `\d+[smh] ago`,
			reason: "Time has passed, and the daemons have started again."},
		{verbs: "iwx-lb status, iwx-lb probe", fields: "since checked took",
			reason: "The services have been checked again."},
		{verbs: "iwx-cluster-setup preflight", text: `\d+ MiB free`,
			reason: "Free space is never the same twice."},
		{verbs: statuses, fields: "head done position",
			reason: "The log has the records of both switchovers."},
		{verbs: "iwx-queue log", grows: "records",
			reason: "The same."},
		{verbs: "iwx-queue log", fields: "at by text bytes erased",
			reason: "Backups leave out the contents of changes to the state. The journal says who made them."},
		{verbs: statuses, fields: "profile_desired profile_reached",
			reason: "These hashes cover the newest backup and the revision of the mail addresses."},
		{verbs: "iwx-node list, iwx-node show", fields: "joined certificate certificate_expires",
			reason: "A former manager joins again, and gets a new certificate."},
		{verbs: "iwx-node token list", grows: "tokens",
			reason: "It uses a token for that."},
		{verbs: "iwx-queue history", grows: "attempts",
			reason: "As a node, the first manager has run the baseline entries that were only for nodes."},
		{verbs: "iwx-queue show", grows: "replays",
			reason: "The same."},
		{verbs: "iwx-queue list", grows: "entries",
			reason: "iwx-node reboot queues its own commands."},
		{verbs: "iwx-backup list", grows: "backups",
			reason: "A new manager takes a snapshot."},
		{verbs: "iwx-cluster-setup status", fields: "last_snapshot",
			reason: "The same."},
		{verbs: "iwx-site list, iwx-site show, iwx-account show", fields: "measured disk_files disk_databases disk_mail",
			reason: "It also measures the disk usage again, five minutes after it has taken over."},
		{verbs: "iwx-dns export", text: `hostmaster\S+ \d+`,
			reason: "A new manager raises the serial numbers, so that secondaries follow it."},
		{verbs: "iwx-site log", grows: textLines,
			reason: "Workers stop when their server reboots."},
		{verbs: "iwx-site program list", fields: "ended result",
			reason: "The same. Whether they run again is compared."},
		{verbs: "iwx-mail log", grows: "messages",
			reason: "iwx-mail check sends test messages."},
	}
}

// An allowance is what may differ in the result of one command.
type allowance struct {
	fields  []string
	texts   []*regexp.Regexp
	growing []string
}

func allowanceFor(command string) allowance {
	var a allowance
	for _, p := range permitted() {
		if !isOneOf(command, strings.Split(p.verbs, ", ")) {
			continue
		}
		a.fields = append(a.fields, strings.Fields(p.fields)...)
		a.growing = append(a.growing, strings.Fields(p.grows)...)
		if p.text != "" {
			a.texts = append(a.texts, regexp.MustCompile(p.text))
		}
	}
	return a
}

// mask removes the parts of a text that may change.
func (a allowance) mask(text string) string {
	for _, pattern := range a.texts {
		text = pattern.ReplaceAllString(text, "")
	}
	return text
}
