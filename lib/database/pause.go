package database

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// Pause locks the given accounts, ends their connections, and disables the events of the given databases. It undoes
// what an earlier call has done to others, according to before, and leaves alone what was locked or disabled anyway.
// It calls save before it changes anything, and again at the end. owned are all databases of their user.
// Repeating it is safe.
func (s *Server) Pause(ctx context.Context, owned []*site.Database, users, databases []string, before state.DatabasePause, save func(state.DatabasePause) error) error {
	c, err := s.Read(ctx, "mysql")
	if err != nil {
		return err
	}
	all, after := before, state.DatabasePause{}
	var locks, unlocks []string
	var events [][2]string // the definer, and the statement
	for _, user := range users {
		for _, host := range c.Accounts[user] {
			if rows, err := s.Query(ctx, "SHOW CREATE USER "+AccountName(user, host)); err != nil {
				return err
			} else if !strings.Contains(strings.Join(rows, ""), " ACCOUNT LOCK") {
				all.Accounts = lists.AppendNew(all.Accounts, [2]string{user, host})
				locks = append(locks, "ALTER USER "+AccountName(user, host)+" ACCOUNT LOCK")
			}
		}
	}
	for _, a := range all.Accounts {
		if slices.Contains(users, a[0]) {
			after.Accounts = append(after.Accounts, a)
		} else if slices.Contains(c.Accounts[a[0]], a[1]) {
			unlocks = append(unlocks, "ALTER USER "+AccountName(a[0], a[1])+" ACCOUNT UNLOCK")
		}
	}

	names := slices.Concat([]string{""}, databases, lists.Map(before.Events, func(e [2]string) string { return e[0] }))
	rows, err := s.Query(ctx, `SELECT event_schema, event_name, status, LEFT(definer, CHAR_LENGTH(definer) - LOCATE('@', REVERSE(definer))), SUBSTRING_INDEX(definer, '@', -1),
		collation_connection FROM information_schema.events WHERE event_schema IN (`+lists.Join(names, ", ", QuoteText)+")")
	if err != nil {
		return err
	}
	for _, row := range rows {
		f := Columns(row)
		event, paused, action := [2]string{f[0], f[1]}, slices.Contains(databases, f[0]), ""
		if paused && f[2] == "ENABLED" {
			all.Events = lists.AppendNew(all.Events, event)
			action = "DISABLE"
		} else if !paused && f[2] != "ENABLED" && slices.Contains(before.Events, event) {
			action = "ENABLE"
		}
		if paused && slices.Contains(all.Events, event) {
			after.Events = append(after.Events, event)
		}
		if action != "" { // Without DEFINER, the event would run as the administrator from now on.
			events = append(events, [2]string{f[3], fmt.Sprintf("SET sql_mode = '', collation_connection = %s;\nUSE %s;\nALTER DEFINER = %s EVENT %s %s",
				QuoteText(f[5]), QuoteName(f[0]), AccountName(f[3], f[4]), QuoteName(f[1]), action)})
		}
	}
	if err := save(all); err != nil {
		return err
	}
	statements := slices.Concat(locks, unlocks, lists.Map(events, func(e [2]string) string { return e[1] }))
	var eventErr error // It must not keep the accounts from being locked.
	if s.Mysql {       // A definer may have to log in, so its account is unlocked first, or locked afterwards.
		statements = locks
		if _, err := s.Query(ctx, append(unlocks, "DO 1")...); err != nil {
			return err
		}
		for _, e := range events {
			eventErr = cmp.Or(eventErr, s.alterOwnEvent(ctx, e[0], e[1], owned))
		}
	}
	err = s.killConnections(ctx, append(statements, "SET collation_connection = DEFAULT", "SELECT id FROM information_schema.processlist WHERE user IN ("+lists.Join(append([]string{"-"}, users...), ", ", QuoteText)+")")...)
	if err := cmp.Or(err, eventErr); err != nil {
		return err
	}
	return save(after)
}

// Unpaused returns a writer for the dump of a database that enables the events which Pause has disabled, since a
// suspension is not part of the data. The dump must end with a newline.
func (s *Server) Unpaused(to io.Writer, name string) io.Writer {
	var events []string
	for _, pause := range s.pauses {
		for _, event := range pause.Events {
			if event[0] == name {
				events = append(events, event[1])
			}
		}
	}
	return WithEventStatus(to, events, "ENABLE")
}

// WithEventStatus returns a writer for the dump of a database that gives some of its events the status ENABLE or
// DISABLE. The dump must end with a newline.
func WithEventStatus(to io.Writer, events []string, status string) io.Writer {
	if len(events) == 0 {
		return to
	}
	names := lists.Join(events, "|", func(name string) string { return regexp.QuoteMeta(QuoteName(name)) })
	return &eventSwitch{to: to, status: status, event: regexp.MustCompile(
		`^(/\*!50106 CREATE\b.*? EVENT (?:` + names + `) ON SCHEDULE .*? PRESERVE )(?:DIS|EN)ABLE `)}
}

type eventSwitch struct {
	to     io.Writer
	event  *regexp.Regexp
	status string
	line   []byte // so far
}

// Write implements io.Writer.
func (w *eventSwitch) Write(data []byte) (int, error) {
	var out []byte
	for part := range bytes.Lines(data) {
		if w.line = append(w.line, part...); part[len(part)-1] == '\n' {
			out, w.line = append(out, w.event.ReplaceAll(w.line, []byte("${1}"+w.status+" "))...), w.line[:0]
		}
	}
	_, err := w.to.Write(out)
	return len(data), err
}
