package backup

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"iwx/lib/database/recovery"
	"iwx/lib/database/sqldump"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
)

// A logFinder finds the binary logs that lead to a time, on this server and in the repository.
type logFinder struct {
	*Recovery
	dir   string // for the logs that are fetched or rebuilt
	until time.Time

	here     *recovery.Logs
	logs     []recovery.BinaryLog // those on this server come first, and so are preferred
	complete bool                 // logs also has those of other servers
	reached  time.Time            // the latest time before a gap
}

// route returns the logs that lead on from a dump. It asks the repository only if this server's own are not enough.
func (f *logFinder) route(from sqldump.Position) ([]recovery.BinaryLog, error) {
	if f.here == nil {
		if err := f.readOwn(); err != nil {
			return nil, err
		}
	}
	route, err := recovery.Route(f.logs, from, f.until)
	if err != nil && !f.complete {
		if err := f.readOthers(); err != nil {
			return nil, err
		}
		route, err = recovery.Route(f.logs, from, f.until)
	}
	if gap, isGap := errors.AsType[*recovery.Gap](err); isGap && gap.Since.After(f.reached) && !gap.Since.Before(from.At) {
		f.reached = gap.Since
	}
	return route, err
}

func (f *logFinder) readOwn() (err error) {
	f.here, err = recovery.OpenLogs(f.ctx, f.Server)
	if err != nil {
		return err
	}
	if f.here == nil {
		return errors.New("MariaDB on this server keeps no binary logs")
	}
	f.logs, err = f.here.Written(f.ctx)
	return err
}

// readOthers adds the logs in the repository, and those that this server received as a replica.
func (f *logFinder) readOthers() error {
	if f.Config.Backup.Repository != "" {
		if err := f.connect(); err != nil {
			return err
		}
		stored, err := f.repository.Logs(f.ctx)
		if err != nil {
			return err
		}
		f.logs = append(f.logs, stored...)
	}
	defer f.AnnounceIfSlow("read the relay logs")()
	received, err := f.here.Received(f.ctx, f.dir, f.logs)
	f.logs, f.complete = append(f.logs, received...), true
	return err
}

// fetch restores those of the logs that are only in the repository.
func (f *logFinder) fetch(logs []recovery.BinaryLog) error {
	if f.repository == nil {
		return nil
	}
	defer f.AnnounceIfSlow("restore the binary logs")()
	return f.repository.FetchLogs(f.ctx, logs, f.dir)
}

// explain adds the nearest times that work to an error about missing logs. It returns other errors as they are.
func (f *logFinder) explain(of *site.Database, err error) error {
	if _, isGap := errors.AsType[*recovery.Gap](err); !isGap && !errors.Is(err, recovery.ErrUnusableDump) {
		return err
	}
	var hints []string
	if !f.reached.IsZero() {
		hints = append(hints, fmt.Sprintf("the last time before the gap: --until '%s'", timeText(f.reached)))
	}
	if next := resumesAt(f.snapshots, f.logs, f.until); !next.IsZero() {
		hints = append(hints, fmt.Sprintf("the first time after the gap: --until '%s'", timeText(next)))
	} else {
		hints = append(hints, "later times work from the next dump on; to take one now: iwx-backup create")
	}
	hints = append(hints, "or restore a dump alone, with --at instead of --until")
	cause := fault.New(fault.Failed, "database %s cannot go back to %s: %s", of.Name, timeText(f.until), fault.Message(err))
	return fault.Hint(cause, "%s", strings.Join(hints, "\n"))
}

// resumesAt returns the first second after a time that follows a snapshot and is in one of the logs, or the zero time.
// The snapshots are sorted with the newest first.
func resumesAt(snapshots []snapshot.Snapshot, logs []recovery.BinaryLog, after time.Time) time.Time {
	for _, s := range slices.Backward(snapshots) {
		next := s.Time.Truncate(time.Second).Add(time.Second)
		isInLog := slices.ContainsFunc(logs, func(log recovery.BinaryLog) bool {
			return !log.Begin().After(s.Time) && (log.Open || !log.Until.Before(s.Time.Truncate(time.Second)))
		})
		if next.After(after) && isInLog {
			return next
		}
	}
	return time.Time{}
}
