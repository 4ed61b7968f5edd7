package sites

import (
	"bytes"
	"context"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// This file keeps the present database passwords in files that are rolled back. Of a password that the customer has
// chosen, iwx has only the hash, so the replaced file is the one place that has the password itself.

// KeepPasswords takes the database passwords that work from the previous files of a site's user, which are in the
// directory previous, and puts them into the restored files. It only warns of errors.
func KeepPasswords(ctx context.Context, server *local.Server, s *site.Site, previous string, isRestored func(name string) bool) {
	list, err := OfUser(ctx, server, s)
	if err == nil && site.AllDatabases(list) != nil {
		err = keepPasswords(ctx, server, list, previous, isRestored)
	}
	if err != nil {
		server.Warnf("cannot keep the database passwords in the files of %s: %s", s.Domain, fault.Message(err))
	}
}

func keepPasswords(ctx context.Context, here *local.Server, list []*site.Site, previousDir string, isRestored func(string) bool) error {
	server, err := database.Open(ctx, here)
	if err != nil {
		return err
	}
	hashes, err := server.Hashes(ctx, slices.Collect(maps.Keys(database.Accounts(site.AllDatabases(list)))))
	if err != nil {
		return err
	}
	previous, err := os.OpenRoot(previousDir)
	if err != nil {
		return err
	}
	defer previous.Close()
	tree := ownership.Live(here.Root, list[0])
	public, err := ownership.FindPublic(ctx, tree, list)
	if err != nil {
		return err
	}
	var updated []string
	var failed fault.List
	failed.Add(ownership.EachSetting(ctx, tree, func(in *os.Root, name string, restored []byte) {
		if restored == nil || !isRestored(name) {
			return
		}
		const limit = 1 << 20
		text, passwords := withPasswordsOf(restored, ownership.ReadText(previous, name, limit), hashes)
		isRevealed := func(password string) bool { return public.Reveals(name, text, []byte(password)) }
		if passwords == nil || slices.ContainsFunc(passwords, isRevealed) { // checkLogins names such a file.
			return
		}
		if err := Overwrite(in, path.Base(name), restored, text); err != nil {
			failed.Add(fault.Errorf("%s: %w", name, err))
			return
		}
		updated = append(updated, filepath.Join(tree.Dir, name))
	}))
	reportUpdated(here, updated)
	return failed.Join()
}

func reportUpdated(here *local.Server, files []string) {
	if files != nil {
		here.Notef("put the current database password into %s", human.JoinAtMost(files, 10))
	}
}

// withPasswordsOf returns a restored text with those passwords of its previous version that match one of the hashes,
// which are by user. Each replaces the value on the line that is otherwise the same, unless that value works too.
// Nothing else comes from the previous text, since an intruder may have written it.
func withPasswordsOf(restored, previous []byte, hashes map[string]string) (text []byte, passwords []string) {
	if previous == nil || bytes.Equal(restored, previous) {
		return restored, nil
	}
	isForRestored := func(user string) bool { // The application may have changed to another user.
		return bytes.Contains(restored, []byte(user)) || !bytes.Contains(previous, []byte(user))
	}
	const longestLine = 1000
	lines := slices.Collect(strings.Lines(string(restored)))
	previousLines := slices.Collect(strings.Lines(string(previous)))
	for i, line := range previousLines {
		if len(line) > longestLine || !setsPassword().MatchString(line) {
			continue
		}
		for _, f := range fieldsOf(line, 0, len(line)) {
			password, _ := f.valueIn(line)
			if !f.holdsAsText(password) || !slices.ContainsFunc(usersWith(password, hashes), isForRestored) {
				continue
			}
			from, to := f.linesIn(previousLines), f.linesIn(lines)
			if len(from) != len(to) {
				continue
			}
			at := to[slices.Index(from, i)]
			if old, _ := f.valueIn(lines[at]); usersWith(old, hashes) == nil {
				lines[at] = f.before + password + f.after
				passwords = append(passwords, password)
			}
		}
	}
	return []byte(strings.Join(lines, "")), passwords
}

// usersWith returns the users that have a password.
func usersWith(password string, hashes map[string]string) (users []string) {
	for user, hash := range hashes {
		if site.MatchesDatabaseHash(hash, password) {
			users = append(users, user)
		}
	}
	return users
}

// A field is the place of a value in a line.
type field struct{ before, after string }

// fieldsOf returns the fields in a part of a line. A quoted value may be a URL, which has further ones.
func fieldsOf(line string, start, end int) (fields []field) {
	for _, match := range settingValue().FindAllStringSubmatchIndex(line[start:end], -1) {
		for group := 2; group < len(match); group += 2 {
			if match[group] < 0 {
				continue
			}
			from, to := start+match[group], start+match[group+1]
			fields = append(fields, field{line[:from], line[to:]})
			if to-from < end-start && strings.Contains(line[from:to], "://") {
				fields = append(fields, fieldsOf(line, from, to)...)
			}
		}
	}
	return fields
}

// valueIn returns what a line has in the field, and whether it has that field.
func (f field) valueIn(line string) (value string, found bool) {
	value, hasStart := strings.CutPrefix(line, f.before)
	value, hasEnd := strings.CutSuffix(value, f.after)
	quote := f.before[len(f.before)-1:]
	endsEarlier := (quote == "'" || quote == `"`) && strings.Contains(value, quote)
	return value, hasStart && hasEnd && !endsEarlier
}

// linesIn returns the indexes of the lines that have the field.
func (f field) linesIn(lines []string) (indexes []int) {
	for i, line := range lines {
		if _, found := f.valueIn(line); found {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// holdsAsText reports whether a value cannot become code in the field. An intruder can choose the password.
func (f field) holdsAsText(value string) bool {
	switch {
	case value == "" || strings.HasSuffix(value, `\`):
		return false
	case strings.HasSuffix(f.before, "'"):
		return true
	case strings.HasSuffix(f.before, `"`):
		return !strings.ContainsAny(value, "$`")
	}
	return !strings.ContainsAny(value, "$`(;")
}
