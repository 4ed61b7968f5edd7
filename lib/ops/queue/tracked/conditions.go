package tracked

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/human"
)

// iwx-queue push --all mostly runs from cron or a hook, where nobody sees it fail. So it creates a file before it does
// anything else, keeps that locked, and removes it only after a success. The run directory has room even on a full disk.

func unfinishedDir(server *local.Server) string { return filepath.Join(server.Run, "pushes") }

// maxFailure limits the length of the error in such a file.
const maxFailure = 300

// BeginAll notes that a push of all tracked files has begun. The caller passes its result to end.
func BeginAll(server *local.Server) (end func(failure error), err error) {
	dir := unfinishedDir(server)
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	// The file only gets its name once it is locked.
	name := filepath.Join(dir, rand.Text())
	file, err := flock.File(name+newSuffix, flock.TryLock)
	if err != nil {
		return nil, err
	}
	if err := os.Rename(name+newSuffix, name); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	// Whatever fails here leaves a condition, which the next push ends.
	return func(failure error) {
		defer file.Close()
		earlier, _ := unfinishedPushes(server)
		if failure == nil {
			earlier = append(earlier, name)
		} else {
			_, _ = file.WriteString(fault.Shorten(fault.Message(failure), maxFailure))
		}
		for _, name := range earlier {
			_ = os.Remove(name)
		}
	}, nil
}

const newSuffix = ".new"

// unfinishedPushes returns the files of the pushes that have ended without success.
func unfinishedPushes(server *local.Server) (names []string, err error) {
	entries, err := atomicfile.ReadDir(unfinishedDir(server))
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		name := filepath.Join(unfinishedDir(server), entry.Name())
		if strings.HasSuffix(name, newSuffix) {
			continue
		}
		isRunning, err := flock.IsLocked(name)
		if err != nil {
			return nil, err
		}
		if !isRunning && atomicfile.Exists(name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// Conditions returns what the watchers do not see: a push of all files that has failed, and nodes that are too old to
// compare theirs.
func Conditions(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	list, err := unfinishedPush(server)
	if err != nil {
		return nil, err
	}
	older, err := olderNodes(ctx, server)
	if err != nil || older == nil {
		return list, err
	}
	history, err := server.Store.Revisions(ctx)
	if err != nil || !history.NeedsAdoption && history.Entries == nil {
		return list, err
	}
	return append(list, condition.Condition{
		Kind: condition.KindBaseline, Item: "upgrade", State: "unknown", Severity: condition.Unknown, Hint: upgradeHint,
		Detail: "tracked files are neither compared nor pushed until iwx is upgraded on " + human.JoinAtMost(older, maxNamed),
	}), nil
}

func unfinishedPush(server *local.Server) ([]condition.Condition, error) {
	names, err := unfinishedPushes(server)
	if err != nil || names == nil {
		return nil, err
	}
	failure, _ := os.ReadFile(names[0]) // It is empty if the push was killed.
	return []condition.Condition{{
		Kind: condition.KindBaseline, Item: "push --all", State: "failed", Severity: condition.Warning,
		Detail: cmp.Or(string(failure), "it was cut short"), Hint: "fix the cause, then: iwx-queue push --all",
	}}, nil
}
