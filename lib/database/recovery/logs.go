package recovery

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/local"
	"iwx/lib/sys/lists"
)

// LogLife is how far back a database can be restored to any second.
const LogLife = sqldump.BaseLife

// Logs are the binary logs on this server: those that its MariaDB has written, and those that it received as a replica.
type Logs struct {
	server *database.Server
	vars   database.Variables
}

// OpenLogs returns the logs on this server, or nil if the sites use another server or one without binary logs.
func OpenLogs(ctx context.Context, here *local.Server) (*Logs, error) {
	if here.Config.Database.Server == "" || here.Config.Database.Login != "" {
		return nil, nil
	}
	server := database.AtSocket(here)
	vars, err := server.Settings(ctx)
	if database.IsMySQL(vars["version"]) {
		return nil, nil
	}
	if err != nil || vars["log_bin"] != "ON" || vars["binlog_format"] != "ROW" {
		return nil, err
	}
	return &Logs{server, vars}, nil
}

// Rotate makes MariaDB begin a new log, so that all transactions so far are in logs that no longer change.
func (l *Logs) Rotate(ctx context.Context) error {
	_, err := l.server.Query(ctx, "FLUSH LOCAL BINARY LOGS")
	return err
}

// Written returns the logs that MariaDB has written on this server, the oldest first. The last one is open.
func (l *Logs) Written(ctx context.Context) ([]BinaryLog, error) {
	rows, err := l.server.Query(ctx, "SHOW BINARY LOGS")
	if err != nil {
		return nil, err
	}
	names := lists.Map(rows, func(row string) string { return database.Columns(row)[0] })
	starts, err := l.server.Query(ctx, lists.Map(names, func(name string) string {
		return "SELECT CONCAT('-', BINLOG_GTID_POS(" + database.QuoteText(name) + ", 4))"
	})...)
	if err != nil {
		return nil, err
	}
	var logs []BinaryLog
	var next *BinaryLog
	for i, row := range slices.Backward(starts) {
		log := BinaryLog{Name: names[i], File: names[i], Dir: filepath.Dir(l.vars["log_bin_basename"]), Open: i == len(starts)-1}
		start, readable := strings.CutPrefix(row, "-")
		info, err := os.Stat(log.Path())
		if err != nil || !readable { // It has just been purged, or is damaged.
			next = nil
			continue
		}
		log.Origin, log.Size, log.Start = sqldump.OriginOf(log.Path()), info.Size(), start
		if next != nil {
			log.End, log.Until = next.Start, next.Begin()
		} else if !log.Open {
			log.End, log.Until = log.lastTransaction()
		}
		logs, next = append(logs, log), &log
	}
	slices.Reverse(logs)
	return logs, nil
}

// lastTransaction reads the position after the last transaction in a log, and the time of that. If the log cannot be read,
// it returns how far it got.
func (l BinaryLog) lastTransaction() (position string, at time.Time) {
	end, at := parseGTIDs(l.Start), l.Begin()
	_, _ = ReadGTIDs(l.Path(), func(text string, _, unixTime int64) {
		for domain, id := range parseGTIDs(text) {
			end[domain] = id
		}
		at = time.Unix(max(unixTime, at.Unix()), 0)
	}, func([]string) {})
	return end.String(), at
}

// AsReplaced corrects the logs of a manager that has been replaced. Their silence after the last transaction proves
// nothing, because the successor may have been taking writes by then.
func AsReplaced(logs []BinaryLog) []BinaryLog {
	for i, log := range slices.Backward(logs) {
		if log.End != log.Start {
			logs = slices.Clone(logs[:i+1])
			_, logs[i].Until = log.lastTransaction()
			return logs
		}
	}
	return nil
}
