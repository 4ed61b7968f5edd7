package status

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// panicNews is the time for which a panic needs attention, so that an administrator who checks daily sees it.
const panicNews = 24 * time.Hour

// PanicWatcher finds the panics that the daemons of this server have caught.
type PanicWatcher struct {
	Server *local.Server
	Own    *panics.Counter // of this daemon, whose file may be out of date; nil in a tool
}

// Find implements board.Find.
func (w PanicWatcher) Find(context.Context, []condition.Condition) (list []condition.Condition, _ error) {
	counts, err := panics.Read(w.Server.Panics)
	if err != nil {
		detail := strings.ReplaceAll(fault.Message(err), "\n", "; ") // Joined errors have a line each.
		list = append(list, condition.Condition{
			Kind: condition.KindPanics, State: "unknown", Severity: condition.Unknown, Detail: detail,
			Hint: "on {node}, remove the counts: rm " + w.Server.Panics + "/*.json",
		})
	}
	if w.Own != nil && w.Own.Count().Panics > 0 {
		own := w.Own.Count()
		counts = slices.DeleteFunc(counts, func(saved panics.Count) bool { return saved.Daemon == own.Daemon })
		counts = append(counts, own)
	}
	for _, count := range counts {
		list = append(list, panicCondition(count, w.Server.Now()))
	}
	return list, nil
}

// panicCondition returns the condition of a daemon that has caught panics. It is a warning until the last
// panic is older than panicNews.
func panicCondition(count panics.Count, now time.Time) condition.Condition {
	c := condition.Condition{
		Kind: condition.KindPanics, Item: count.Daemon, State: "caught",
		Detail: fmt.Sprintf("%s, on %s", count, human.Timestamp(count.Last)),
		Hint:   fmt.Sprintf("on {node}, find the stack trace and report it as a bug: journalctl -u %s -g 'a panic was caught'", count.Daemon),
	}
	if count.Panics > 0 && wait.Since(count.Last, now) < panicNews {
		c.Severity = condition.Warning
	}
	return c
}
