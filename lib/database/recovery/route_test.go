package recovery

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"iwx/lib/database/sqldump"
)

// parseLog reads "SERVER.NUMBER BEGIN-UNTIL START END", with times in seconds. A position is SERVER-NUMBER, or "none".
// The END of the open log is "open".
func parseLog(t *testing.T, text string) BinaryLog {
	t.Helper()
	var log BinaryLog
	var number, until int64
	var start, end string
	if _, err := fmt.Sscanf(text, "%d.%d %d-%d %s %s", &log.Origin.ServerID, &number, &log.Origin.Created, &until, &start, &end); err != nil {
		t.Fatalf("%q: %v", text, err)
	}
	position := func(text string) string {
		if text == "none" || text == "open" {
			return ""
		}
		return "0-" + text
	}
	log.Name, log.Until, log.Open = fmt.Sprintf("binlog.%06d", number), time.Unix(until, 0), end == "open"
	log.Start, log.End, log.Size = position(start), position(end), until-int64(log.Origin.Created)+1000
	return log
}

func TestRoute(t *testing.T) {
	t.Parallel()
	const (
		first    = "1.1 100-200 none 1-10"
		second   = "1.2 200-300 1-10 1-20"
		received = "1.2 200-250 1-10 1-15" // the part of second that a replica has
	)
	for _, c := range []struct {
		name  string
		logs  []string // the dump is in the first one
		until int64
		want  string
	}{
		{"the open log", []string{"1.1 100-0 none open"}, 150, "1.1:"},
		{"one server", []string{first, "1.3 300-0 1-20 open", second}, 350, "1.1:1-10 1.2:1-20 1.3:"},
		{"later logs are not fetched", []string{first, second, "1.3 300-0 1-20 open"}, 200, "1.1:1-10"},
		{"a log is missing", []string{first, "1.3 300-0 1-20 open"}, 250, "gap after 200"},
		{"an empty log is missing", []string{first, "1.3 300-0 1-10 open"}, 350, "1.1:1-10 1.3:"},
		{"a long statement dates a log before its predecessor", []string{first, "1.2 200-150 1-10 1-20", "1.3 150-0 1-20 open"}, 350,
			"1.1:1-10 1.2:1-20 1.3:"},
		{"the same after the first log has expired", []string{"1.2 200-150 1-10 1-20", "1.3 150-400 1-20 1-30", "1.4 400-0 1-30 open"}, 450,
			"1.2:1-20 1.3:1-30 1.4:"},
		{"a log of the server's next series does not fill a gap", []string{second, "1.1 900-950 none 1-20", "1.3 950-0 1-20 open"}, 990,
			"gap after 300"},
		{"a switchover", []string{first, second, "2.1 310-0 1-20 open"}, 350, "1.1:1-10 1.2:1-20 2.1:"},
		{"during a switchover", []string{first, second, "2.1 310-0 1-20 open"}, 305, "1.1:1-10 1.2:1-20"},
		{"the end before a switchover is missing", []string{first, "2.1 310-0 1-20 open"}, 350, "gap after 200"},
		{"before such a gap", []string{first, "2.1 310-0 1-20 open"}, 200, "1.1:1-10"},
		{"there and back", []string{first, "2.1 210-300 1-10 2-20", "1.1 310-0 2-20 open"}, 350, "1.1:1-10 2.1:2-20 1.1:"},
		{"there and back without a write", []string{first, "2.1 210-210 1-10 1-10", "1.1 310-0 1-10 open"}, 350, "1.1:1-10 2.1:1-10 1.1:"},
		{"a manager in between is missing", []string{first, "3.1 310-0 2-20 open"}, 350, "gap after 200"},
		{"a failover", []string{first, received, "2.1 310-0 1-15 open"}, 350, "1.1:1-10 1.2:1-15 2.1:"},
		{"lost transactions", []string{first, received, second, "2.1 310-0 1-15 open"}, 350, "1.1:1-10 1.2:1-15 2.1:"},
		{"the time of lost transactions", []string{first, second, "2.1 310-0 1-15 open"}, 280, "1.1:1-10 1.2:1-15"},
		{"a whole log was lost", []string{first, second, "2.1 310-0 1-10 open"}, 280, "1.1:1-10"},
		{"a dump in a lost log", []string{second, first, "2.1 310-0 1-5 open"}, 280, "unusable"},
		{"a dump of a manager that lost all its writes", []string{"2.2 200-300 2-12 2-20", "2.1 100-200 1-10 2-12", "3.1 310-0 1-10 open"}, 280, "unusable"},
		{"a lost GTID is used again", []string{first, second, "2.1 310-400 1-15 2-16", "1.1 410-500 2-16 1-20", "1.2 500-0 1-20 open"}, 550,
			"1.1:1-10 1.2:1-15 2.1:2-16 1.1:1-20 1.2:"},
		{"before the loss of every server", []string{second, "1.1 900-950 none 1-20", "2.1 960-0 1-20 open"}, 300, "1.2:1-20"},
		{"new servers reuse the GTIDs", []string{second, "1.1 900-950 none 1-20", "2.1 960-0 1-20 open"}, 990, "gap after 300"},
		{"new servers have other IDs", []string{second, "3.1 900-950 none 3-5", "2.1 960-0 3-5 open"}, 250, "1.2:1-20"},
	} {
		var logs []BinaryLog
		for _, text := range c.logs {
			logs = append(logs, parseLog(t, text))
		}
		route, err := Route(logs, sqldump.Position{Log: logs[0].Name, Origin: logs[0].Origin, Offset: 500}, time.Unix(c.until, 0))
		if got := describeRoute(route, err); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestRouteNeedsTheLogOfTheDump(t *testing.T) {
	t.Parallel()
	log := parseLog(t, "1.1 100-200 none 1-10")
	for name, from := range map[string]sqldump.Position{
		"another server's log of that name": {Log: log.Name, Origin: sqldump.LogOrigin{Created: 100, ServerID: 2}},
		"a copy that ends before the dump":  {Log: log.Name, Origin: log.Origin, Offset: log.Size + 1},
	} {
		if got := describeRoute(Route([]BinaryLog{log}, from, time.Unix(150, 0))); got != "unusable" {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func describeRoute(route []BinaryLog, err error) string {
	if gap, isGap := errors.AsType[*Gap](err); isGap {
		return fmt.Sprint("gap after ", gap.Since.Unix())
	}
	if errors.Is(err, ErrUnusableDump) {
		return "unusable"
	}
	var steps []string
	for _, log := range route {
		steps = append(steps, fmt.Sprintf("%d.%d:%s", log.Origin.ServerID, log.number(), strings.TrimPrefix(log.End, "0-")))
	}
	return strings.Join(steps, " ")
}
