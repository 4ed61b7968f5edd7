package snapshot

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/database/recovery"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// MariaDB's binary logs hold every database, so they are in restic snapshots of their own, which expire earlier. These
// have another host name, and so no version of iwx takes them for snapshots of the sites. Each log is in one of them, and
// a tag describes it, so that listing the snapshots is enough to choose among the logs.

const logTag = "binlog:" // followed by a recovery.BinaryLog, as JSON in base64, because a tag cannot contain a comma

func (r *Repository) logHost() string { return r.cluster + "/binary-logs" }

// logs returns the binary logs in a snapshot.
func (s Snapshot) logs() (logs []recovery.BinaryLog) {
	for _, tag := range lists.CutPrefix(s.Tags, logTag) {
		log := recovery.BinaryLog{Snapshot: s.ID}
		text, err := base64.RawURLEncoding.DecodeString(tag)
		if err == nil && json.Unmarshal(text, &log) == nil && filepath.IsLocal(log.File) {
			logs = append(logs, log)
		}
	}
	return logs
}

func (r *Repository) logSnapshots(ctx context.Context) (list []Snapshot, err error) {
	ctx, cancel := fault.WithTimeout(ctx, askLimit, "repository "+r.Location)
	defer cancel()
	err = r.decode(ctx, &list, "snapshots", "--json", "--no-lock", "--host", r.logHost())
	return list, err
}

// Logs returns the binary logs in the repository.
func (r *Repository) Logs(ctx context.Context) ([]recovery.BinaryLog, error) {
	list, err := r.logSnapshots(ctx)
	return slices.Concat(lists.Map(list, Snapshot.logs)...), err
}

// SaveLogs stores the binary logs on this server that the repository lacks, with all transactions so far. replaced
// says that another server has become the manager. Repeating it is safe.
func (r *Repository) SaveLogs(ctx context.Context, server *local.Server, here *recovery.Logs, replaced bool) error {
	defer server.AnnounceIfSlow("store the binary logs in " + r.Location)()
	stored, err := r.Logs(ctx)
	if err != nil {
		return err
	}
	if err := here.Rotate(ctx); err != nil {
		return err
	}
	written, err := here.Written(ctx)
	if err != nil {
		return err
	}
	written = slices.DeleteFunc(written, func(log recovery.BinaryLog) bool { return log.Open })
	if replaced {
		written = recovery.AsReplaced(written)
	}
	stage, err := NewWorkStage(server)
	if err != nil {
		return err
	}
	defer stage.Remove()
	received, err := here.Received(ctx, stage.Dir, stored)
	if err != nil {
		return err
	}
	for _, batch := range batchLogs(slices.Concat(received, written), stored, server.Now()) {
		if err := r.saveBatch(ctx, batch); err != nil {
			return err
		}
	}
	return here.DropReceived()
}

// batchLogs divides the logs that are neither stored nor expired among snapshots. The logs of a snapshot are in one
// directory, and end on the same day, since they expire together.
func batchLogs(logs, stored []recovery.BinaryLog, now time.Time) [][]recovery.BinaryLog {
	due := lists.Filter(logs, func(log recovery.BinaryLog) bool {
		return now.Sub(log.Until) < recovery.LogLife && !log.IsIn(stored)
	})
	batches := lists.Group(due, func(log recovery.BinaryLog) string { return log.Until.UTC().Format(time.DateOnly) + log.Dir })
	return lists.Map(slices.Sorted(maps.Keys(batches)), func(key string) []recovery.BinaryLog { return batches[key] })
}

func (r *Repository) saveBatch(ctx context.Context, logs []recovery.BinaryLog) error {
	// With the time of the first log, "latest" still means the last snapshot of the sites to restic.
	options := []string{"--host", r.logHost(), "--force", "--time", logs[0].Begin().Add(-time.Second).Local().Format(time.DateTime)}
	var files []string
	for _, log := range logs {
		text, err := json.Marshal(log)
		if err != nil {
			return err
		}
		options = append(options, "--tag", logTag+base64.RawURLEncoding.EncodeToString(text))
		files = append(files, log.File)
	}
	saved, err := r.backup(ctx, logs[0].Dir, files, options...)
	if err != nil || len(saved.Unread) == 0 {
		return err
	}
	// The tags promise what the snapshot lacks, so the next run would not try again.
	return errors.Join(fault.New(fault.Failed, "cannot read %s", saved.Unread[0]), r.command(ctx, "forget", saved.ID))
}

// FetchLogs restores below dir those of the logs that are only in the repository, and sets their Dir.
func (r *Repository) FetchLogs(ctx context.Context, logs []recovery.BinaryLog, dir string) error {
	paths := map[string][]string{} // by snapshot
	var size int64
	for i, log := range logs {
		if log.Dir == "" {
			logs[i].Dir = filepath.Join(dir, log.Snapshot)
			paths[log.Snapshot] = append(paths[log.Snapshot], "/"+log.File)
			size += log.Size
		}
	}
	if disk, err := host.FilesystemOf(dir); err == nil && disk.Free < uint64(size) {
		return fault.Hint(fault.New(fault.Failed, "not enough space for the binary logs: they need %s in %s", human.Size(size), Work),
			"free up some space: df %s", Work)
	}
	for id, files := range paths {
		// A damaged file is left out, and the replay reports it if it gets that far.
		if _, err := r.Restore(ctx, Snapshot{ID: id}, files, filepath.Join(dir, id)); err != nil {
			return err
		}
	}
	return nil
}

// expiredLogs returns the snapshots of binary logs that are no longer needed to go back by recovery.LogLife. That starts
// from the last dump before then, so it needs the logs of up to one more day. kept are the remaining snapshots of the
// sites, the newest first.
func expiredLogs(list, kept []Snapshot, now time.Time) []Snapshot {
	oldest := now.Add(-recovery.LogLife)
	base := lists.Find(kept, func(s Snapshot) bool { return !s.Time.After(oldest) })
	if base != nil && oldest.Sub(base.Time) < 24*time.Hour {
		oldest = base.Time.Truncate(time.Second)
	}
	return lists.Filter(list, func(s Snapshot) bool {
		logs := s.logs()
		if logs == nil { // A later version may have described them differently.
			return s.Time.Before(oldest)
		}
		return !slices.ContainsFunc(logs, func(log recovery.BinaryLog) bool { return !log.Until.Before(oldest) })
	})
}
