package systemd

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/sys/command"
	"iwx/lib/sys/lists"
)

const journalLimit = 10 * time.Second

// LastError returns what a unit has logged about the end of its last run, in one line. It is "" if the journal has
// nothing, or cannot be read in time.
func LastError(ctx context.Context, unit string) string {
	ctx, cancel := context.WithTimeout(ctx, journalLimit)
	defer cancel()
	out, _ := command.Output(ctx, "journalctl", "--unit="+unit, "--boot", "--lines=40", "--no-pager",
		"--output=json", "--output-fields=MESSAGE,PRIORITY,_PID")
	return lastError(out)
}

// entry is a line of the journal, see systemd.journal-fields(7).
type entry struct {
	Message  string `json:"MESSAGE"`
	Priority string `json:"PRIORITY"`
	PID      string `json:"_PID"`
}

func (e entry) fromSystemd() bool { return e.PID == "1" }

func (e entry) atLeast(priority int) bool {
	own, err := strconv.Atoi(e.Priority)
	return err == nil && own <= priority
}

// lastError picks from the output of journalctl. Many programs print their errors without a priority, so it falls back
// on their last lines, and then on systemd's account of a program that has said nothing.
func lastError(journal string) string {
	const errorLevel, noticeLevel, mostLines = 3, 5, 3
	var entries []entry
	for line := range strings.Lines(journal) {
		var e entry
		if json.Unmarshal([]byte(line), &e) == nil && e.Message != "" { // A message that is not text comes as an array.
			entries = append(entries, e)
		}
	}

	// systemd's own lines separate the runs.
	end := len(entries)
	for end > 0 && entries[end-1].fromSystemd() {
		end--
	}
	start := end
	for start > 0 && !entries[start-1].fromSystemd() {
		start--
	}
	chosen := entries[start:end]
	errors := lists.Filter(chosen, func(e entry) bool { return e.atLeast(errorLevel) })
	verdicts := lists.Filter(entries[end:], func(e entry) bool { return e.atLeast(noticeLevel) })
	switch {
	case len(errors) > 0:
		chosen = errors[len(errors)-1:]
	case len(chosen) == 0:
		chosen = verdicts[:min(len(verdicts), 1)]
	default:
		chosen = slices.Concat(chosen[max(len(chosen)-mostLines, 0):], verdicts[:min(len(verdicts), 1)])
	}
	return lists.Join(chosen, "; ", func(e entry) string { return strings.Join(strings.Fields(e.Message), " ") })
}
