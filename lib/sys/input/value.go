package input

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// Number reads a whole number in decimal digits, of which the first can be 0: "050" is 50. It
// takes no sign but that of a negative number, and ignores white space around it.
func Number(text string, least, most int64) (int64, error) {
	n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	if err == nil && !strings.Contains(text, "+") && n >= least && n <= most {
		return n, nil
	}
	if most < math.MaxInt32 {
		return 0, fmt.Errorf("%q is not a whole number from %d to %d", text, least, most)
	}
	return 0, fmt.Errorf("%q is not a whole number, %d or more", text, least)
}

var size = Pattern(`(?i)^(\d{1,6})\s?([MGT])(i?B)?$`)

// Size reads a size in units of 1024, "500M", "5G" or "1T", and returns its bytes. It also takes
// "5g", "5 GB" and "5GiB".
func Size(text string) (bytes int64, err error) {
	found := size().FindStringSubmatch(strings.TrimSpace(strings.ReplaceAll(text, "\u00a0", " ")))
	if found == nil || strings.Trim(found[1], "0") == "" {
		return 0, fmt.Errorf("%.30q is not a size such as 500M, 5G or 1T", text)
	}
	number, _ := strconv.ParseInt(found[1], 10, 64) // it has few digits
	return number << (10 * (strings.Index("MGT", strings.ToUpper(found[2])) + 2)), nil
}

// Duration reads "90s", "5m", "1h30m", "7d", "1d12h" and "0". It is time.ParseDuration with days of
// 24 hours in front, and without a sign.
func Duration(text string) (time.Duration, error) {
	bad := fmt.Errorf("%q is not a duration such as 90s, 5m, 12h or 7d", text)
	text = strings.TrimSpace(text)
	days, rest, found := strings.Cut(text, "d")
	if !found {
		days, rest = "0", text
	} else if rest == "" {
		rest = "0"
	}
	n, err := strconv.ParseUint(days, 10, 32)
	if err != nil {
		return 0, bad
	}
	d, err := time.ParseDuration(rest)
	const day = 24 * time.Hour
	if err != nil || strings.ContainsAny(rest, "+-") || n > uint64((math.MaxInt64-d)/day) {
		return 0, bad
	}
	return time.Duration(n)*day + d, nil
}

var (
	ago   = Pattern(`^(\d{1,6}) ?(m|min|minutes?|h|hours?|d|days?|w|weeks?)( ago)?$`)
	clock = Pattern(`^(.*?)[ t,]*(\d{1,2}:\d\d)(:\d\d)?$`)
)

// Time reads a time in the past as people type it: "14:30", "yesterday", "yesterday 14:30", "3 days ago",
// "2h", "2026-12-20", "20.12.2026 14:30", or as RFC 3339 has it. The result is the last moment that the text can
// mean: a date is the end of that day, and 14:30 is almost 14:31. Without a date, it is today, or else yesterday.
func Time(text string, now time.Time) (time.Time, error) { return parseTime(text, now, false) }

// Moment is Time for an exact limit: it returns the first moment that the text can mean, so 14:30 is 14:30:00. It
// fails for a time that the clocks have skipped or repeated.
func Moment(text string, now time.Time) (time.Time, error) { return parseTime(text, now, true) }

func parseTime(text string, now time.Time, first bool) (time.Time, error) {
	text = strings.Join(strings.Fields(strings.ToLower(strings.ReplaceAll(text, "\u00a0", " "))), " ")
	if at, err := time.Parse(time.RFC3339, strings.ToUpper(text)); err == nil && first {
		return at, nil
	} else if err == nil {
		return at.Add(time.Second - 1), nil
	}
	if found := ago().FindStringSubmatch(text); found != nil {
		n, _ := strconv.Atoi(found[1]) // it has few digits
		switch found[2][0] {
		case 'm':
			return now.Add(-time.Duration(n) * time.Minute), nil
		case 'h':
			return now.Add(-time.Duration(n) * time.Hour), nil
		case 'w':
			n *= 7
		}
		return now.AddDate(0, 0, -n), nil
	}

	// Read the clock, and then the day.
	day, at, unit := text, time.Time{}, 24*time.Hour
	if found := clock().FindStringSubmatch(text); found != nil {
		layout := "15:04"
		if day, unit = found[1], time.Minute; found[3] != "" {
			layout, unit = "15:04:05", time.Second
		}
		var err error
		if at, err = time.Parse(layout, found[2]+found[3]); err != nil {
			day = text // which is no day either
		}
	}
	// on returns the first or last moment of the given day, minute or second on that date.
	on := func(date time.Time) (time.Time, error) {
		begins := time.Date(date.Year(), date.Month(), date.Day(), at.Hour(), at.Minute(), at.Second(), 0, now.Location())
		switch hour := at.Hour(); {
		case first && unit < time.Hour && (begins.Hour() != hour || begins.Add(time.Hour).Hour() == hour || begins.Add(-time.Hour).Hour() == hour):
			return begins, fmt.Errorf("%.40q did not occur exactly once, because the clocks were changed; add the UTC offset, as in %s", text, begins.Format(time.RFC3339))
		case first:
			return begins, nil
		case unit > time.Hour:
			return begins.AddDate(0, 0, 1).Add(-1), nil // not every day has 24 hours
		}
		return begins.Add(unit - 1), nil
	}
	switch {
	case day == "" && unit < time.Hour:
		if today, err := on(now); today.Sub(now) < unit {
			return today, err
		}
		return on(now.AddDate(0, 0, -1))
	case day == "now" && unit > time.Hour:
		return now, nil
	case day == "today":
		return on(now)
	case day == "yesterday":
		return on(now.AddDate(0, 0, -1))
	}
	for _, layout := range []string{time.DateOnly, "2.1.2006", "2 Jan 2006", "2 January 2006", "Jan 2 2006", "January 2 2006", "Jan 2, 2006", "January 2, 2006"} {
		if date, err := time.Parse(layout, day); err == nil {
			return on(date)
		}
	}
	return time.Time{}, fmt.Errorf(`%.40q is not a time such as 2026-12-20, "2026-12-20 14:30", "yesterday 14:30" or "3 days ago"`, text)
}
