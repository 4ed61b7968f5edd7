// Package human formats times, sizes and lists for the messages that people read.
package human

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"iwx/lib/sys/wait"
)

// Age returns a duration in its largest unit: "45s", "3m", "5h", "12d". For wait.Long it is "an unknown time".
func Age(d time.Duration) string {
	switch {
	case d == wait.Long:
		return "an unknown time"
	case d < time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/(24*time.Hour))
}

// Ago returns the time from t until now: "3m ago".
func Ago(t, now time.Time) string { return Age(wait.Since(t, now)) + " ago" }

// Duration returns a duration in its two largest units: "3m12s", "2d5h"; below
// ten seconds with a fraction: "2.3s", "350ms".
func Duration(d time.Duration) string {
	switch {
	case d < 0:
		return "-" + Duration(-d)
	case d == 0:
		return "0s"
	case d < time.Second:
		return fmt.Sprintf("%dms", d/time.Millisecond)
	case d < 10*time.Second:
		return fmt.Sprintf("%d.%ds", d/time.Second, d%time.Second/(100*time.Millisecond))
	case d < time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < time.Hour:
		return pair(d, time.Minute, "m", time.Second, "s")
	case d < 24*time.Hour:
		return pair(d, time.Hour, "h", time.Minute, "m")
	}
	return pair(d, 24*time.Hour, "d", time.Hour, "h")
}

func pair(d, large time.Duration, largeName string, small time.Duration, smallName string) string {
	text := fmt.Sprintf("%d%s", d/large, largeName)
	if rest := d % large / small; rest > 0 {
		text += fmt.Sprintf("%d%s", rest, smallName)
	}
	return text
}

// Size returns a number of bytes in units of 1024: "17", "1.5K", "64M".
func Size(n int64) string {
	if n > -1024 && n < 1024 {
		return strconv.FormatInt(n, 10)
	}
	f := float64(n)
	unit := 0
	for ; (f >= 1024 || f <= -1024) && unit < 6; unit++ {
		f /= 1024
	}
	text := fmt.Sprintf("%.1f", f)
	return strings.TrimSuffix(text, ".0") + string("KMGTPE"[unit-1])
}

// Count returns a number with its noun: "1 node", "3 nodes".
func Count[N int | uint64](n N, singular, plural string) string {
	if n == 1 {
		return "1 " + singular
	}
	return fmt.Sprintf("%d %s", n, plural)
}

// JoinAtMost returns a list for a sentence: "web1, web2, web3". If there are more than most (2 or
// more), it counts the last ones, at least two: "web1, web2 and 40 more".
func JoinAtMost(names []string, most int) string {
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:most-1], ", "), len(names)-most+1)
}

// Timestamp returns a time in RFC 3339, or "" for the zero time. It is always in UTC and has milliseconds, so that
// timestamps sort as text.
func Timestamp(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format("2006-01-02T15:04:05.000Z07:00")
}

// Text is a value whose newlines are printed instead of escaped. A table shows only its first line.
type Text string

// Mark is a word that is coloured on a terminal.
type Mark struct {
	Text  string
	Level Level
}

// Level is the colour of a word on the terminal.
type Level int

// The levels, and their colours.
const (
	Plain Level = iota
	Good        // green
	Warn        // yellow
	Bad         // red
)
