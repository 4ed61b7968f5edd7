package crontabs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os/exec"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/shareduser"
)

// Keeper activates the waiting crontabs on the manager.
type Keeper struct {
	Server  *local.Server
	Serving func() bool // false during a switchover, and once this manager has been replaced
}

// Find is the daemon's round. It returns a condition for each crontab that has to keep waiting.
func (k Keeper) Find(ctx context.Context, last []condition.Condition) ([]condition.Condition, error) {
	dir := spoolOf(k.Server.Root)
	unlock, err := dir.lock(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if !k.Serving() { // This needs the lock, or it could undo a Hold that has begun since.
		return last, nil
	}
	held, err := dir.read(waiting)
	if err != nil || len(held) == 0 {
		return nil, err
	}
	if err := noteCopied(ctx, k.Server); err != nil {
		return nil, err
	}
	files, err := shareduser.Read(k.Server.Root)
	if err != nil {
		return nil, err
	}
	var list []condition.Condition
	for _, crontab := range held {
		path := dir.path(crontab.User, waiting)
		uid, exists := files.ID(shareduser.User, shareduser.Escape(crontab.User))
		if !exists || crontab.UID != uid && crontab.UID != 0 {
			list = append(list, noUser(crontab, path))
			continue
		}
		err := dir.activate(crontab)
		if errors.Is(err, fs.ErrExist) {
			list = append(list, conflict(crontab, path))
		} else if err != nil {
			return nil, err
		}
	}
	return list, nil
}

// Resume activates the crontabs that a manager has held, before it leaves its cluster.
func Resume(ctx context.Context, server *local.Server) error {
	_, err := Keeper{Server: server, Serving: func() bool { return true }}.Find(ctx, nil)
	return err
}

// CronConditions reports a manager that has taken over crontabs, but lacks cron.
func CronConditions(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	if _, err := exec.LookPath("crontab"); err == nil || server.Sandboxed() {
		return nil, nil
	}
	hasAny, err := HasAny(ctx, server)
	if err != nil || !hasAny {
		return nil, err
	}
	return []condition.Condition{{
		Kind: condition.KindCron, Item: "users", State: "not installed", Severity: condition.Warning,
		Detail: "the users' crontabs do not run, because the manager lacks cron",
		Hint:   "iwx-cluster-setup install cron",
	}}, nil
}

func noUser(crontab Crontab, path string) condition.Condition {
	return condition.Condition{
		Kind: condition.KindCron, Item: crontab.User, State: "no user", Severity: condition.Warning,
		Detail: fmt.Sprintf("the crontab of %s does not run, because the manager has no such user with UID %d", crontab.User, crontab.UID),
		Hint:   "iwx-node users pull\nif the user is gone for good: rm " + path,
	}
}

func conflict(crontab Crontab, path string) condition.Condition {
	return condition.Condition{
		Kind: condition.KindCron, Item: crontab.User, State: "conflict", Severity: condition.Warning,
		Detail: fmt.Sprintf("the former manager's crontab of %s does not run, because this server already has another one", crontab.User),
		Hint:   fmt.Sprintf("add the jobs that you need from %s: crontab -e -u %s\nthen: rm %[1]s", path, crontab.User),
	}
}
