package shareduser

import (
	"fmt"
	"slices"

	"iwx/lib/sys/process"
)

// This file decides whether an account can have its ID on a server. An ID means one person at a time: two accounts share
// it only if the manager has both, and a new user gets it only after the processes of the former one have ended.

// ownersOf returns the accounts that had an ID when it was first asked for one of that kind.
func (w *Writer) ownersOf(kind string, id uint32) []string {
	if w.owners[kind] == nil {
		t := w.Files.passwd
		if kind == Group {
			t = w.Files.group
		}
		w.owners[kind] = t.namesBy(2)
	}
	return w.owners[kind][id]
}

// obstacle says why an account cannot be written, or returns "".
func (w *Writer) obstacle(row *Row) string {
	if problem := w.conflict(row); problem != "" || row.Kind == Group {
		return problem
	}
	if gid, found := w.Files.ID(Group, row.Group); row.Group != "" && (!found || gid != row.GID) {
		return fmt.Sprintf("%s needs group %s with ID %d", row.Key(), row.Group, row.GID)
	}
	if slices.Contains(w.Vacated, row.ID) && !w.isInUse(row.ID) && w.hasProcesses(row.ID) {
		return waitingProblem(row)
	}
	return ""
}

func waitingProblem(row *Row) string {
	return fmt.Sprintf("%s waits until the processes of the former user with UID %d have ended", row.Key(), row.ID)
}

// conflict says which other account has the name or the ID here, or returns "".
func (w *Writer) conflict(row *Row) string {
	id, exists := w.Files.ID(row.Kind, row.Name)
	if exists && id == row.ID {
		return ""
	}
	isOurs := row.Kind == User && isFollowing(row, w.Files.passwd.get(row.Name)) || row.Installed != 0 && id == row.Installed
	if exists && !isOurs {
		return fmt.Sprintf("%s has ID %d on the manager and %d here", row.Key(), row.ID, id)
	}
	for _, owner := range w.ownersOf(row.Kind, row.ID) {
		if owner != row.AliasOf && w.blocks(row.Kind, owner, row.ID) {
			return fmt.Sprintf("ID %d is %s on the manager and %s here", row.ID, row.Key(), owner)
		}
	}
	return ""
}

// blocks reports whether an account will still have an ID here that it does not have on the manager.
func (w *Writer) blocks(kind, name string, id uint32) bool {
	if present, exists := w.Files.ID(kind, name); !exists || present != id {
		return false
	}
	key := kind + " " + name
	record := w.Lookup(key)
	if record == nil || record.Deleted {
		return true
	}
	if record.ID == id || w.moving[key] { // In the second case, accounts exchange their IDs.
		return false
	}
	row := w.rows[key]
	if row == nil || row.System {
		return true
	}
	w.moving[key] = true
	defer delete(w.moving, key)
	return w.obstacle(row) != ""
}

// noteVacated notes the UID of a user that is about to be deleted or renumbered.
func (w *Writer) noteVacated(row *Row) {
	if row.Kind != User || row.Kept || !row.Deleted && row.Installed == 0 {
		return
	}
	uid, exists := w.Files.ID(User, row.Name)
	if exists && (row.Deleted || uid != row.ID) && !isSystem(uid) && !slices.Contains(w.Vacated, uid) {
		w.Vacated = append(w.Vacated, uid)
	}
}

// isInUse reports whether a user has a UID both here and on the manager, so that the processes with it are that user's.
func (w *Writer) isInUse(uid uint32) bool {
	return slices.ContainsFunc(w.ownersOf(User, uid), func(name string) bool {
		record := w.Lookup(User + " " + name)
		present, exists := w.Files.ID(User, name)
		return exists && present == uid && record != nil && !record.Deleted && record.ID == uid
	})
}

func (w *Writer) hasProcesses(uid uint32) bool {
	if w.running == nil {
		w.running = process.UIDs()
	}
	return w.running[uid]
}

// StillVacated returns the part of Vacated that still matters. Call it after Files.Save, since a former user can start
// processes until then.
func (w *Writer) StillVacated() []uint32 {
	w.running, w.owners[User] = nil, nil
	return slices.DeleteFunc(w.Vacated, func(uid uint32) bool { return w.isInUse(uid) || !w.hasProcesses(uid) })
}
