// Package crontab reads the crontabs of sites, crontab(5), and has cron(8) run their jobs.
package crontab

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/adhocore/gronx"

	"iwx/lib/site/job"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// Limits of a crontab. cron(8) of Debian ignores longer lines.
const (
	MaxSize = 64 << 10 // bytes
	maxLine = 990      // bytes
)

// Job is a job of a crontab.
type Job struct {
	Schedule string // five fields, or a name: "*/5 * * * *", "@daily"
	Command  string // with % as in crontab(5)

	// Source.Parse sets these.
	Overlap bool   // it starts even while it is still running
	Name    string // of its lock and its result
}

// setting is a line of a crontab that sets a variable. It counts for the jobs after it.
type setting struct{ name, value string }

// Table is a crontab. Each line is a Job, or a setting.
type Table struct{ lines []any }

// Jobs returns the jobs.
func (t *Table) Jobs() (list []Job) {
	for _, line := range t.lines {
		if j, is := line.(Job); is {
			list = append(list, j)
		}
	}
	return list
}

var (
	assignment = input.Pattern(`^["']?([A-Za-z_][A-Za-z0-9_]*)["']?\s*=\s*(.*)$`)
	entry      = input.Pattern(`^(@\S+|\S+\s+\S+\s+\S+\s+\S+\s+\S+)\s+(\S.*)$`)

	// part is a part of a field, between commas. cron(8) refuses what the library takes beyond this,
	// such as L, ? and 5/15.
	part = input.Pattern(`^((\*|\w+-\w+)(/\d+)?|\w+)$`)
	word = input.Pattern(`[a-z]+`)
)

// named returns the five fields that a name stands for.
func named() map[string]string {
	return map[string]string{
		"@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *", "@monthly": "0 0 1 * *", "@weekly": "0 0 * * 0",
		"@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@hourly": "0 * * * *",
	}
}

// Parse reads a crontab as its user writes it. name is that of its file. It returns all errors, each
// with name and line.
func Parse(name, text string) (*Table, error) {
	return parse(name, text, func(line string, _ any) error { return nil })
}

// parse parses a crontab, and calls check for each valid line with its Job or setting. It returns all
// errors, each with name and the number of its line. A crontab without a job is an error.
func parse(name, text string, check func(line string, parsed any) error) (*Table, error) {
	if len(text) > MaxSize {
		return nil, fault.New(fault.Usage, "%s: a crontab cannot be larger than %d bytes", name, MaxSize)
	}
	t := &Table{}
	var errs []error
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		parsed, err := parseLine(line)
		if err == nil {
			err = check(line, parsed)
		} else if badCharacter := input.CheckTyped(line); badCharacter != nil {
			err = badCharacter
		}
		if err != nil {
			errs = append(errs, fault.New(fault.Usage, "%s:%d: %w", name, i+1, err))
			continue
		}
		t.lines = append(t.lines, parsed)
	}
	if len(errs) == 0 && len(t.Jobs()) == 0 {
		errs = append(errs, fault.New(fault.Usage, "%s: contains no jobs", name))
	}
	return t, errors.Join(errs...)
}

// parseLine returns the setting or the job of a line. It fails if cron(8) does not take the line, or
// if the job never runs.
func parseLine(line string) (any, error) {
	if len(line) > maxLine {
		return nil, fmt.Errorf("it is %d bytes long, but cron(8) ignores lines longer than %d: put the commands in a script", len(line), maxLine)
	}
	if !utf8.ValidString(line) || strings.ContainsFunc(line, func(r rune) bool { return r < ' ' && r != '\t' }) {
		return nil, errors.New("it is not valid UTF-8")
	}
	if found := assignment().FindStringSubmatch(line); found != nil {
		s := setting{found[1], found[2]}
		// Remove a pair of quotes around the value.
		if quote := s.value + " "; len(s.value) > 1 && strings.ContainsRune(`"'`, rune(quote[0])) && s.value[len(s.value)-1] == quote[0] {
			s.value = s.value[1 : len(s.value)-1]
		}
		if strings.Contains(s.value, `"`) && strings.Contains(s.value, "'") {
			return nil, fmt.Errorf("the value of %s contains both single and double quotes", s.name)
		}
		if s.name == job.OverlapVar {
			if !slices.Contains([]string{"yes", "no", ""}, s.value) {
				return nil, fmt.Errorf(`%s is %.30q, but must be yes, no, or "" for the default`, s.name, s.value)
			}
		} else if slices.Contains(append(job.Variables(), "LOGNAME", "USER", "CRON_TZ"), s.name) {
			return nil, fmt.Errorf("%s cannot be set", s.name)
		}
		return s, nil
	}
	found := entry().FindStringSubmatch(line)
	if found == nil {
		return nil, errors.New(`expected "MINUTE HOUR DAY MONTH WEEKDAY COMMAND" or "@daily COMMAND"`)
	}
	if strings.ContainsFunc(found[1], func(r rune) bool { return r > '~' }) {
		return nil, fmt.Errorf("the schedule %+.60q contains a character that cron(8) does not accept", found[1])
	}
	j := Job{Schedule: strings.Join(strings.Fields(found[1]), " "), Command: found[2]}
	if j.Schedule[0] == '@' {
		if named()[j.Schedule] == "" {
			return nil, fmt.Errorf("%.30s is not one of @hourly, @daily, @weekly, @monthly or @yearly", j.Schedule)
		}
		return j, nil
	}
	fields := []struct{ name, limits, words string }{
		{"minute", "0..59", ""}, {"hour", "0..23", ""}, {"day", "1..31", ""},
		{"month", "1..12", "jan feb mar apr may jun jul aug sep oct nov dec"}, {"weekday", "0..7", "sun mon tue wed thu fri sat"},
	}
	// Check each field alone, so that the error can name it. The library accepts more than cron(8), so check
	// the form and the names too.
	for i, text := range strings.Fields(strings.ToLower(j.Schedule)) {
		f, alone := fields[i], []string{"*", "*", "*", "*", "*"}
		alone[i] = text
		valid := gronx.IsValid(strings.Join(alone, " "))
		for p := range strings.SplitSeq(text, ",") {
			valid = valid && part().MatchString(p)
		}
		for _, w := range word().FindAllString(text, -1) {
			valid = valid && slices.Contains(strings.Fields(f.words), w)
		}
		if !valid {
			return nil, fmt.Errorf("%s %.30q is not of the form 5, 1-5, */5 or 1,3,5, with numbers in %s", f.name, text, f.limits)
		}
	}
	if j.Next(time.Unix(0, 0).UTC()).IsZero() {
		return nil, fmt.Errorf("the schedule %q never matches", j.Schedule)
	}
	return j, nil
}

// Next returns when the job runs next after t, in the time zone of t; the zero time: never.
func (j Job) Next(t time.Time) time.Time {
	schedule := cmp.Or(named()[j.Schedule], j.Schedule)
	next, err := gronx.NextTickAfter(schedule, t, false)
	if err != nil {
		return time.Time{}
	}
	return next
}
