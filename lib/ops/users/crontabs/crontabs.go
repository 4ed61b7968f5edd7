// Package crontabs makes the crontab(1) of each user with a shared home a part of the manager's role.
//
// The crontabs stay in cron's own directory, and only change their names there, so they keep running without iwx. One is
// active under its user's name. It is waiting while this server may not be the only manager, and after a takeover until
// the daemon serves and the user exists. It is retired once another server has it. cron(8) ignores the last two.
//
// Collect gathers them for backups and the standby, and Receive places them on the next manager. Nothing ever replaces an
// active crontab.
package crontabs

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/local"
	"iwx/lib/local/teardown"
	"iwx/lib/shareduser"
	"iwx/lib/sys/atomicfile"
)

// FileName is the name of a Set in a backup, and in the directory of the standby's mirror.
const FileName = "crontabs.json"

// Crontab is the crontab of one user.
type Crontab struct {
	User string `json:"user"`
	UID  uint32 `json:"uid"`
	Text []byte `json:"text"`
}

// Set has the crontabs of the manager's role.
type Set struct {
	Taken    time.Time `json:"taken"` // by the manager's clock
	Crontabs []Crontab `json:"crontabs"`
}

// ReadSet reads a set from a file. It is empty if the file is missing.
func ReadSet(path string) (Set, error) {
	var set Set
	err := atomicfile.ReadJSON(path, &set)
	return set, err
}

// sharedUsers returns the UIDs of the manager's users with a shared home, by name. There are none unless they follow the
// manager.
func sharedUsers(ctx context.Context, server *local.Server) (map[string]uint32, error) {
	isOn, err := server.Store.SharesUsers(ctx)
	if err != nil || !isOn {
		return nil, err
	}
	review, err := server.Store.UserReview(ctx)
	if err != nil || review.Scope == nil {
		return nil, err
	}
	ofSites, err := server.Store.SiteUserNames(ctx)
	if err != nil {
		return nil, err
	}
	files, err := shareduser.Read(server.Root)
	if err != nil {
		return nil, err
	}
	uids := map[string]uint32{}
	for _, record := range files.Records(*review.Scope, nil, ofSites, nil) {
		if record.Kind == shareduser.User {
			uids[shareduser.Unescape(record.Name)] = record.ID
		}
	}
	return uids, nil
}

// activeOfRole returns the manager's active crontabs that belong to its role.
func activeOfRole(ctx context.Context, server *local.Server) ([]Crontab, error) {
	all, err := spoolOf(server.Root).read(active)
	if err != nil || len(all) == 0 {
		return nil, err
	}
	uids, err := sharedUsers(ctx, server)
	if err != nil {
		return nil, err
	}
	var list []Crontab
	for _, crontab := range all {
		uid, isShared := uids[crontab.User]

		// cron(8) runs a crontab only if it belongs to its user or to root.
		if isShared && (crontab.UID == uid || crontab.UID == 0) {
			crontab.UID = uid
			list = append(list, crontab)
		}
	}
	return list, nil
}

// HasAny reports whether the manager runs crontabs that belong to its role.
func HasAny(ctx context.Context, server *local.Server) (bool, error) {
	list, err := activeOfRole(ctx, server)
	return len(list) > 0, err
}

// Collect returns the manager's crontabs, for a copy from which another server may take over.
func Collect(ctx context.Context, server *local.Server) (Set, error) {
	dir := spoolOf(server.Root)
	unlock, err := dir.lock(ctx)
	if err != nil {
		return Set{}, err
	}
	defer unlock()
	list, err := activeOfRole(ctx, server)
	if err != nil {
		return Set{}, err
	}
	held, err := dir.read(waiting)
	if err != nil {
		return Set{}, err
	}
	for _, crontab := range held {
		if find(list, crontab.User) == nil {
			list = append(list, crontab)
		}
	}
	if len(list) > 0 {
		err = noteCopied(ctx, server)
	}
	return Set{Taken: server.Now(), Crontabs: list}, err
}

// find returns a user's crontab, or nil.
func find(list []Crontab, user string) *Crontab {
	at := slices.IndexFunc(list, func(crontab Crontab) bool { return crontab.User == user })
	if at < 0 {
		return nil
	}
	return &list[at]
}

// copiedFile returns the file that exists once this manager's crontabs are in a backup or on another server. Earlier
// versions have not copied them, so the successor of such a manager does not run them.
func copiedFile(server *local.Server) string { return filepath.Join(server.Lib, "crontabs.copied") }

// WereCopied reports whether this manager's crontabs have ever been in a backup or on another server.
func WereCopied(server *local.Server) bool { return atomicfile.Exists(copiedFile(server)) }

func noteCopied(ctx context.Context, server *local.Server) error {
	path := copiedFile(server)
	if atomicfile.Exists(path) {
		return nil
	}
	if err := teardown.Note(ctx, server.Store, server.Paths, teardown.File, path, server.Now()); err != nil {
		return err
	}
	return atomicfile.Write(path, nil, 0o600)
}

// Hold makes the manager's crontabs wait, until its Keeper finds that it serves again. Repeating it is safe.
func Hold(ctx context.Context, server *local.Server) error {
	dir := spoolOf(server.Root)
	unlock, err := dir.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	list, err := activeOfRole(ctx, server)
	if err != nil {
		return fmt.Errorf("cannot stop the users' cron jobs: %w", err)
	}
	for _, crontab := range list {
		if err := dir.rename(crontab.User, waiting, retired); err != nil {
			return err
		}
		if err := dir.rename(crontab.User, active, waiting); err != nil {
			return err
		}
	}
	return nil
}

// Retire stops the crontabs of a replaced manager for good, unless its successor cannot have them. Repeating it is safe.
func Retire(ctx context.Context, server *local.Server) error {
	if !WereCopied(server) {
		return nil
	}
	if err := Hold(ctx, server); err != nil {
		return err
	}
	return Receive(ctx, server.Root, Set{})
}

// Receive makes a set the waiting crontabs of the server below root, and retires those that were waiting before. Repeating
// it is safe.
func Receive(ctx context.Context, root string, set Set) error {
	dir := spoolOf(root)
	unlock, err := dir.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	stale, err := dir.read(waiting)
	if err != nil {
		return err
	}
	for _, crontab := range stale {
		if err := dir.rename(crontab.User, waiting, retired); err != nil {
			return err
		}
	}
	for _, crontab := range set.Crontabs {
		if err := dir.writeWaiting(crontab); err != nil {
			return err
		}
	}
	return nil
}
