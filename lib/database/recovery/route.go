package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/database/sqldump"
)

// This file chooses the binary logs that lead from a dump to a later time, whichever servers wrote them. Its functions
// are pure.
//
// A replica that takes over starts its logs again at number 1, with the GTID of the last transaction that it has applied.
// That GTID says where the logs of the former manager end for the cluster. Whatever follows it there was lost.
//
// The logs from one number 1 to the next are a series, and only their numbers give their order. MariaDB dates a log by
// the start of the statement that rotated it, so a later log can have an earlier date.

// A BinaryLog is a binary log of any server, or the beginning of one. The repository stores it as JSON.
type BinaryLog struct {
	Name   string            `json:"name"`
	Origin sqldump.LogOrigin `json:"origin"`
	Size   int64             `json:"size"`
	Start  string            `json:"start"` // the GTID position before its first transaction
	End    string            `json:"end"`   // the GTID position after its last transaction
	Until  time.Time         `json:"until"` // it lacks nothing that its server wrote between Begin and this time
	File   string            `json:"file"`  // the name of the file in Dir or Snapshot

	Dir      string `json:"-"` // "" unless it is on this server
	Snapshot string `json:"-"` // the ID of the restic snapshot that has it
	Open     bool   `json:"-"` // MariaDB is still writing to it, so End and Until do not limit it

	series uint32 // the date of the first log of its series, or 0 if that log is unknown
}

// Begin returns the date of the log: the time at which it was created, or an earlier one.
func (l BinaryLog) Begin() time.Time { return time.Unix(int64(l.Origin.Created), 0) }

// Path returns the path of a log that is on this server.
func (l BinaryLog) Path() string { return filepath.Join(l.Dir, l.File) }

// IsIn reports whether one of the logs has everything that this one has.
func (l BinaryLog) IsIn(logs []BinaryLog) bool {
	return slices.ContainsFunc(logs, func(other BinaryLog) bool {
		return other.Name == l.Name && other.Origin == l.Origin && other.Size >= l.Size
	})
}

func (l BinaryLog) number() int {
	number, _ := strconv.Atoi(strings.TrimPrefix(filepath.Ext(l.Name), "."))
	return number
}

// A gtid identifies a transaction within its replication domain.
type gtid struct {
	server uint32
	number uint64
}

// gtids is a GTID position: the last transaction of each replication domain.
type gtids map[uint32]gtid

func parseGTIDs(position string) gtids {
	parsed := gtids{}
	for text := range strings.SplitSeq(position, ",") {
		var domain uint32
		var id gtid
		if _, err := fmt.Sscanf(text, "%d-%d-%d", &domain, &id.server, &id.number); err == nil {
			parsed[domain] = id
		}
	}
	return parsed
}

// String returns the position as MariaDB writes it.
func (g gtids) String() string {
	var list []string
	for _, domain := range slices.Sorted(maps.Keys(g)) {
		list = append(list, fmt.Sprintf("%d-%d-%d", domain, g[domain].server, g[domain].number))
	}
	return strings.Join(list, ",")
}

// ErrUnusableDump is in the error for a dump from which no logs lead to the wanted time, although they may from an
// earlier one.
var ErrUnusableDump = errors.New("the dump cannot be used")

// A Gap is the error for logs that end before the wanted time.
type Gap struct {
	Since time.Time // the last time that the logs before it reach
}

// Error implements error.
func (g *Gap) Error() string {
	return "the binary logs after " + timeText(g.Since) + " are missing"
}

// errLostDump returns the error for a dump that a manager took after the last transaction that its successor received.
func errLostDump(p sqldump.Position) error {
	return fmt.Errorf("%w: the one of %s has transactions that were lost in a failover", ErrUnusableDump, timeText(p.At))
}

// Route returns the logs that lead from a dump to a time, in order. It lowers the End of a log that has transactions
// which the next manager never got. Of equal copies of a log, it takes the first. Its error is a *Gap, or has
// ErrUnusableDump.
func Route(logs []BinaryLog, from sqldump.Position, until time.Time) ([]BinaryLog, error) {
	logs = distinctLogs(logs)
	at := slices.IndexFunc(logs, func(l BinaryLog) bool { return l.Name == from.Log && l.Origin == from.Origin })
	if at < 0 || logs[at].Size < from.Offset {
		return nil, fmt.Errorf("%w: the binary log that follows the one of %s has expired or is missing", ErrUnusableDump, timeText(from.At))
	}
	var route []BinaryLog
	for {
		current := logs[at]
		if current.Open {
			return append(route, current), nil
		}
		logs = slices.Delete(logs, at, at+1)
		at = successorOf(current, logs)
		if at >= 0 && logs[at].Begin().Before(current.Until) {
			current.Until = logs[at].Begin()
		}
		if at >= 0 && takesOverBefore(current, logs[at], logs) {
			return nil, errLostDump(from)
		}
		if at >= 0 && takesOverIn(current, logs[at]) {
			current.End = logs[at].Start
		} else {
			at = slices.IndexFunc(logs, current.isFollowedBy)
		}
		route = append(route, current)
		switch {
		case !until.After(current.Until):
			return route, nil
		case at < 0:
			return nil, &Gap{Since: current.Until}
		case !until.After(logs[at].Begin()): // No transaction lies between the two logs.
			return route, nil
		}
	}
}

// distinctLogs returns the longest copy of each log, by series and number.
func distinctLogs(logs []BinaryLog) []BinaryLog {
	sorted := withSeries(logs)
	slices.SortStableFunc(sorted, func(a, b BinaryLog) int {
		return cmp.Or(cmp.Compare(a.series, b.series), cmp.Compare(a.Origin.ServerID, b.Origin.ServerID),
			cmp.Compare(a.number(), b.number()), strings.Compare(a.Name, b.Name),
			cmp.Compare(a.Origin.Created, b.Origin.Created), cmp.Compare(b.Size, a.Size))
	})
	return slices.CompactFunc(sorted, func(a, b BinaryLog) bool { return a.Name == b.Name && a.Origin == b.Origin })
}

// withSeries returns a copy of the logs in which each has its series. No statement outlasts the start of a series, so no
// log is dated before the first of its own.
func withSeries(logs []BinaryLog) []BinaryLog {
	var firsts []sqldump.LogOrigin
	for _, log := range logs {
		if log.number() == 1 {
			firsts = append(firsts, log.Origin)
		}
	}
	logs = slices.Clone(logs)
	for i, log := range logs {
		for _, first := range firsts {
			if first.ServerID == log.Origin.ServerID && first.Created <= log.Origin.Created {
				logs[i].series = max(logs[i].series, first.Created)
			}
		}
	}
	return logs
}

// successorOf returns the index of the log with which the next manager after that of l began, or -1. The logs are sorted.
func successorOf(l BinaryLog, logs []BinaryLog) int {
	return slices.IndexFunc(logs, func(next BinaryLog) bool {
		if next.number() != 1 || next.Origin.Created < l.Origin.Created {
			return false
		}
		if next.Origin.ServerID == l.Origin.ServerID { // The server has started over, and uses the same GTIDs again.
			return next.Origin.Created > l.Origin.Created
		}
		return next.Start != ""
	})
}

// takesOverBefore reports whether first, the first log of another manager, continues from a position that lies before l.
func takesOverBefore(l, first BinaryLog, logs []BinaryLog) bool {
	if Covers(first.Start, l.Start) {
		return false
	}
	return takesOverIn(l, first) || slices.ContainsFunc(logs, func(earlier BinaryLog) bool {
		return earlier.Origin.ServerID == l.Origin.ServerID && earlier.number() < l.number() && takesOverIn(earlier, first)
	})
}

// takesOverIn reports whether first, the first log of another manager, continues from a position that l has reached.
func takesOverIn(l, first BinaryLog) bool {
	if first.Origin.ServerID == l.Origin.ServerID {
		return false
	}
	start, end := parseGTIDs(l.Start), parseGTIDs(l.End)
	for domain, last := range parseGTIDs(first.Start) {
		isOwn := last.server == end[domain].server && last.number <= end[domain].number
		if !isOwn && last != start[domain] {
			return false
		}
	}
	return true
}

// isFollowedBy reports whether next is a later log of the same series, with no transaction between the two.
func (l BinaryLog) isFollowedBy(next BinaryLog) bool {
	return next.Origin.ServerID == l.Origin.ServerID && next.series == l.series &&
		next.number() > l.number() && maps.Equal(parseGTIDs(next.Start), parseGTIDs(l.End))
}
