package database

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// Pause locks the given accounts, ends their connections, and disables the events of the given databases. It undoes
// what an earlier call has done to others, according to before, and leaves alone what was locked or disabled anyway.
// It calls save before it changes anything, and again at the end. Repeating it is safe.
func (s *Server) Pause(ctx context.Context, users, databases []string, before state.DatabasePause, save func(state.DatabasePause) error) error {
	c, err := s.Read(ctx, "mysql")
	if err != nil {
		return err
	}
	all, after := before, state.DatabasePause{}
	var statements []string
	note := func(list *[][2]string, item [2]string) {
		if !slices.Contains(*list, item) {
			*list = append(*list, item)
		}
	}
	for _, user := range users {
		for _, host := range c.accounts[user] {
			if rows, err := s.query(ctx, "SHOW CREATE USER "+accountName(user, host)); err != nil {
				return err
			} else if !strings.Contains(strings.Join(rows, ""), " ACCOUNT LOCK") {
				note(&all.Accounts, [2]string{user, host})
				statements = append(statements, "ALTER USER "+accountName(user, host)+" ACCOUNT LOCK")
			}
		}
	}
	for _, a := range all.Accounts {
		if slices.Contains(users, a[0]) {
			after.Accounts = append(after.Accounts, a)
		} else if slices.Contains(c.accounts[a[0]], a[1]) {
			statements = append(statements, "ALTER USER "+accountName(a[0], a[1])+" ACCOUNT UNLOCK")
		}
	}

	names := slices.Concat([]string{""}, databases, lists.Map(before.Events, func(e [2]string) string { return e[0] }))
	rows, err := s.query(ctx, `SELECT event_schema, event_name, status, LEFT(definer, CHAR_LENGTH(definer) - LOCATE('@', REVERSE(definer))), SUBSTRING_INDEX(definer, '@', -1),
		collation_connection FROM information_schema.events WHERE event_schema IN (`+lists.Join(names, ", ", quoteText)+")")
	if err != nil {
		return err
	}
	for _, row := range rows {
		f := columns(row)
		event, paused, action := [2]string{f[0], f[1]}, slices.Contains(databases, f[0]), ""
		if paused && f[2] == "ENABLED" {
			note(&all.Events, event)
			action = "DISABLE"
		} else if !paused && slices.Contains(before.Events, event) {
			action = "ENABLE"
		}
		if paused && slices.Contains(all.Events, event) {
			after.Events = append(after.Events, event)
		}
		if action != "" { // Without DEFINER, the event would run as the administrator from now on.
			statements = append(statements, "SET sql_mode = '', collation_connection = "+quoteText(f[5]), "USE "+quoteName(f[0]),
				fmt.Sprintf("ALTER DEFINER = %s EVENT %s %s", accountName(f[3], f[4]), quoteName(f[1]), action))
		}
	}
	if err := save(all); err != nil {
		return err
	}
	ids, err := s.query(ctx, append(statements, "SET collation_connection = DEFAULT", "SELECT id FROM information_schema.processlist WHERE user IN ("+lists.Join(append([]string{"-"}, users...), ", ", quoteText)+")")...)
	for _, id := range ids {
		if err := s.kill(ctx, "KILL "+id); err != nil {
			return err
		}
	}
	if err != nil {
		return err
	}
	return save(after)
}
