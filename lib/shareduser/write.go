package shareduser

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Writer changes a server's accounts to match records. It creates and deletes no home, and leaves an account alone if
// its name or ID means someone else there.
type Writer struct {
	Files *Files
	Root  string

	// Hash returns the password hash that a user should have, if that can be had.
	Hash func(*Row) (hash string, found bool)

	// Lookup returns the current record with a key, or nil.
	Lookup func(key string) *Record

	// Vacated has the UIDs that users have lost on this server, and that their processes may still have. Write updates it.
	Vacated []uint32

	rows      map[string]*Row                // by key
	moving    map[string]bool                // the keys of the rows that blocks is looking at
	running   map[uint32]bool                // the UIDs of all processes, once they are needed
	owners    map[string]map[uint32][]string // by kind and ID
	primaries map[uint32][]string            // the users, by primary GID
	members   map[string]bool                // the users whose memberships are replaced
	joins     map[string][]string            // their new memberships, by group
}

// Write applies the rows to the files in memory, and sets their fields Installed, Created and Problem.
func (w *Writer) Write(rows []Row) {
	w.owners, w.members, w.joins = map[string]map[uint32][]string{}, map[string]bool{}, map[string][]string{}
	w.rows, w.moving = make(map[string]*Row, len(rows)), map[string]bool{}
	for i := range rows {
		w.rows[rows[i].Key()] = &rows[i]
		w.noteVacated(&rows[i])
	}
	each := func(kind string, isDeleted bool, do func(*Row) string) {
		for i := range rows {
			if rows[i].Kept {
				rows[i].Problem = ""
			} else if rows[i].Kind == kind && rows[i].Deleted == isDeleted {
				rows[i].Problem = do(&rows[i])
			}
		}
	}
	each(User, true, w.deleteUser)
	each(Group, true, w.deleteGroup)
	each(Group, false, w.writeGroup)
	each(User, false, w.writeUser)
	w.writeMemberships(w.Files.group)
	w.writeMemberships(w.Files.gshadow)
}

// Create adds accounts without passwords to the server below root. It leaves out those whose names or IDs are taken.
func Create(ctx context.Context, root string, rows []Row) error {
	files, err := Open(ctx, root)
	if err != nil {
		return err
	}
	defer files.Close()
	writer := &Writer{
		Files: files, Root: root,
		Hash:   func(*Row) (string, bool) { return noPassword, true },
		Lookup: func(string) *Record { return nil },
	}
	writer.Write(rows)
	return files.Save(ctx)
}

// Remove deletes the accounts of the rows. It keeps a group that another user still has as its primary one.
func (f *Files) Remove(rows []Row) {
	for i := range rows {
		rows[i].Deleted = true
	}
	(&Writer{Files: f, Lookup: func(string) *Record { return nil }}).Write(rows)
}

// isFollowing reports whether a line of passwd(5) is the account that follows the manager, even if somebody has changed
// its name or its UID here.
func isFollowing(row *Row, fields []string) bool {
	uid, found := number(fields, 2)
	if !found || uid == 0 || len(fields) != 7 || row.Installed == 0 {
		return false
	}
	hasName, hasUID, hasHome := fields[0] == row.Name, uid == row.Installed, fields[5] == string(row.Home)
	return hasName && (hasUID || hasHome) || hasUID && hasHome
}

func (w *Writer) removeUser(name string) {
	w.Files.passwd.remove(name)
	w.Files.shadow.remove(name)
	w.members[name] = true
}

// removeRenamed removes the account of a user that somebody has renamed here.
func (w *Writer) removeRenamed(row *Row) {
	if row.Installed == 0 || w.Files.passwd.get(row.Name) != nil {
		return
	}
	for _, name := range w.ownersOf(User, row.Installed) {
		if isFollowing(row, w.Files.passwd.get(name)) && !w.isShared(User, name) {
			w.removeUser(name)
		}
	}
}

func (w *Writer) isShared(kind, name string) bool {
	record := w.Lookup(kind + " " + name)
	return record != nil && !record.Deleted
}

func (w *Writer) deleteUser(row *Row) string {
	fields := w.Files.passwd.get(row.Name)
	uid, found := number(fields, 2)
	// A server that has lost its state, or was the manager, has the user without knowing that it follows.
	isSame := found && len(fields) == 7 && uid == row.ID && fields[5] == string(row.Home)
	w.removeRenamed(row)
	isHalfWritten := row.Created && fields == nil // A run that was killed may have written only shadow(5).
	if isSame || isHalfWritten || isFollowing(row, fields) {
		w.removeUser(row.Name)
	}
	row.Installed, row.Created = 0, false
	return ""
}

func (w *Writer) deleteGroup(row *Row) string {
	gid, found := w.Files.ID(Group, row.Name)
	isSame := found && (gid == row.ID || gid == row.Installed) && !isSystem(gid)
	if isSame && !w.isLocalPrimary(gid) || row.Created && !found {
		w.Files.group.remove(row.Name)
		w.Files.gshadow.remove(row.Name)
	}
	row.Installed, row.Created = 0, false
	return ""
}

// usersWithPrimary returns the users that had a primary GID before the groups were written.
func (w *Writer) usersWithPrimary(gid uint32) []string {
	if w.primaries == nil {
		w.primaries = w.Files.passwd.namesBy(3)
	}
	return w.primaries[gid]
}

// movePrimaryMembers keeps this server's own users in a group whose GID changes, as groupmod(8) does.
func (w *Writer) movePrimaryMembers(from, to uint32) {
	for _, name := range w.usersWithPrimary(from) {
		if w.isShared(User, name) {
			continue
		}
		fields := w.Files.passwd.get(name)
		fields[3] = fmt.Sprint(to)
		w.Files.passwd.set(fields...)
	}
}

// isLocalPrimary reports whether a group is the primary one of a user that does not follow the manager.
func (w *Writer) isLocalPrimary(gid uint32) bool {
	return slices.ContainsFunc(w.usersWithPrimary(gid), func(name string) bool { return !w.isShared(User, name) })
}

func (w *Writer) writeGroup(row *Row) string {
	fields := w.Files.group.get(row.Name)
	if row.System && fields != nil {
		return ""
	}
	gid, members := row.ID, membersOf(fields)
	if row.System {
		gid = w.freeSystemGID(gid)
	} else if problem := w.conflict(row); problem != "" {
		return problem
	}
	removed := splitList(row.Removed)
	members = slices.DeleteFunc(members, func(name string) bool { return slices.Contains(removed, name) })
	for _, name := range splitList(row.Members) {
		if w.Files.isSystemUser(name) && !slices.Contains(members, name) {
			members = append(members, name)
		}
	}
	list := strings.Join(members, ",")
	if former, exists := number(fields, 2); exists && former != gid {
		w.movePrimaryMembers(former, gid)
	}
	w.Files.group.set(row.Name, "x", fmt.Sprint(gid), list)
	if old := w.Files.gshadow.get(row.Name); len(old) == 4 {
		w.Files.gshadow.set(row.Name, old[1], old[2], list)
	} else if w.Files.gshadow.exists {
		w.Files.gshadow.set(row.Name, noPassword, "", list)
	}
	row.Installed, row.Created = gid, row.Created || fields == nil
	return ""
}

// freeSystemGID returns preferred if no group has that, and otherwise the highest free GID of the system.
func (w *Writer) freeSystemGID(preferred uint32) uint32 {
	gid := preferred
	for next := uint32(host.FirstUID - 1); w.ownersOf(Group, gid) != nil && next > 0; next-- {
		gid = next
	}
	w.owners[Group][gid] = []string{""}
	return gid
}

func (w *Writer) writeUser(row *Row) (problem string) {
	w.removeRenamed(row)
	if w.hasOtherHome(row) && w.conflict(row) == "" {
		if isLocal, problem := w.isLocal(row); isLocal {
			return problem
		}
	}
	if problem := w.obstacle(row); problem != "" {
		w.followLogin(row)
		return problem
	}
	hash, found := w.Hash(row)
	if !found { // The manager has changed it again, so a later entry brings it.
		hash = w.Files.Hash(row.Name)
		problem = passwordProblem(row)
	}
	row.Created = row.Created || w.Files.passwd.get(row.Name) == nil
	w.Files.passwd.set(row.Name, "x", fmt.Sprint(row.ID), fmt.Sprint(row.GID), string(row.Comment), string(row.Home), row.Shell)
	w.Files.shadow.set(row.Name, hash, row.Aging)
	row.Installed = row.ID
	groupProblem := w.joinGroups(row)
	return cmp.Or(problem, groupProblem)
}

func passwordProblem(row *Row) string {
	return "the manager no longer has the password of " + row.Key()
}

// joinGroups replaces the supplementary groups of a user, and names the first that it cannot be in here.
func (w *Writer) joinGroups(row *Row) (problem string) {
	w.members[row.Name] = true
	for _, name := range splitList(row.Groups) {
		gid, _ := w.Files.ID(Group, name)
		if group := w.Lookup(Group + " " + name); group == nil || !group.System && group.ID != gid {
			problem = cmp.Or(problem, fmt.Sprintf("%s cannot be in group %s", row.Key(), name))
			continue
		}
		w.joins[name] = append(w.joins[name], row.Name)
	}
	return problem
}

// followLogin updates what a user may do, although it keeps its former IDs here because of a conflict.
func (w *Writer) followLogin(row *Row) {
	fields := w.Files.passwd.get(row.Name)
	if !isFollowing(row, fields) {
		return
	}
	w.Files.passwd.set(append(fields[:6], row.Shell)...)
	w.joinGroups(row) // The conflict is the problem to report.
	if hash, found := w.Hash(row); found {
		w.Files.shadow.set(row.Name, hash, row.Aging)
	}
}

// hasOtherHome reports whether this server had an account with the user's name and UID before, but with another home.
func (w *Writer) hasOtherHome(row *Row) bool {
	fields := w.Files.passwd.get(row.Name)
	return row.Installed == 0 && len(fields) == 7 && fields[5] != string(row.Home)
}

// isLocal reports whether such an account is in use here, and so must stay as it is. If it has SSH keys, or its home was
// moved aside for a share, it is simply a local user, like the administrator's login on a cloud image. With only a
// password, nobody can tell. One that nobody can log in to is what a queued useradd leaves.
func (w *Writer) isLocal(row *Row) (isLocal bool, problem string) {
	home := w.Files.passwd.get(row.Name)[5]
	wasMovedAside := strings.Replace(home, ".local/", "/", 1) == string(row.Home)
	if wasMovedAside || atomicfile.Exists(filepath.Join("/", w.Root, Unescape(home), ".ssh/authorized_keys")) {
		return true, ""
	}
	hash := w.Files.Hash(row.Name)
	if wanted, _ := w.Hash(row); hash == wanted || strings.Trim(hash, "!*") == "" {
		return false, ""
	}
	return true, fmt.Sprintf("%s has the home %s and a password of its own here", row.Key(), home)
}

// writeMemberships replaces the memberships of the users in w.members. A group may have several lines, all of which count
// for initgroups(3); new members go into the first.
func (w *Writer) writeMemberships(groups *table) {
	for i, line := range groups.lines {
		name := nameIn(line)
		if name == "" || strings.HasSuffix(line, ":") && w.joins[name] == nil {
			continue
		}
		fields := strings.Split(line, ":")
		if len(fields) != 4 {
			continue
		}
		joining := map[string]bool{}
		if first, _ := groups.find(name); first == i {
			joining = lists.Set(w.joins[name])
		}
		var members []string
		for _, user := range membersOf(fields) {
			if !w.members[user] || joining[user] {
				members = append(members, user)
			}
			delete(joining, user)
		}
		for _, user := range w.joins[name] {
			if joining[user] {
				members = append(members, user)
			}
		}
		groups.setLine(i, name, fields[1], fields[2], strings.Join(members, ","))
	}
}
