package shareduser

import (
	"os"
	"path"
	"slices"
	"strings"

	"iwx/lib/queue"
	"iwx/lib/sys/host"
)

// nobody is the UID and GID of squashed root.
const nobody = 65534

// Scope says which of the manager's users are shared.
type Scope struct {
	Shares []string `json:"shares"`

	// The UIDs of sites, whose users reach the nodes with their sites.
	FirstSiteUID uint32 `json:"first_site_uid"`
	LastSiteUID  uint32 `json:"last_site_uid"`
}

func isSystem(id uint32) bool { return id < host.FirstUID || id == nobody }

// includes reports whether a user who is not one of the system's is shared. root is the server's.
func (s *Scope) includes(root, name string, uid uint32, home string) bool {
	// useradd(8) continues after the highest UID, so an ordinary user can be in the range of sites too.
	isOfSite := uid >= s.FirstSiteUID && uid <= s.LastSiteUID && strings.HasSuffix(home, "/"+name+"/home")
	if isOfSite {
		return false
	}
	home = path.Clean(home)
	if s.isOnShare(home) {
		return true
	}
	// A directory such as /home may be a link to a share. Nothing below it is read, since it could be a mount that hangs.
	top, rest, _ := strings.Cut(strings.TrimPrefix(home, "/"), "/")
	target, err := os.Readlink(path.Join("/", root, top))
	return err == nil && s.isOnShare(path.Join("/", target, rest))
}

func (s *Scope) isOnShare(name string) bool {
	return slices.ContainsFunc(s.Shares, func(share string) bool { return host.Within(name, share) })
}

// Records returns the shared users and their groups, by key. It leaves out the users in except. A group in former
// stays as long as it exists, even without shared members.
func (f *Files) Records(scope Scope, key queue.DigestKey, except map[string]bool, former map[string]Record) map[string]Record {
	groupNames, memberships := map[uint32]string{}, map[string][]string{}
	for _, line := range f.group.lines {
		fields := strings.Split(line, ":")
		gid, ok := number(fields, 2)
		if first, found := f.ID(Group, fields[0]); !ok || !found || gid != first { // A long group may have several lines.
			continue
		}
		if groupNames[gid] == "" {
			groupNames[gid] = fields[0]
		}
		for _, member := range membersOf(fields) {
			memberships[member] = append(memberships[member], fields[0])
		}
	}

	records := make(map[string]Record, len(former))
	isPrimary := map[string]bool{} // has the names of all groups to describe
	systemUsers := f.systemUsers()
	for name := range f.passwd.indexed() {
		fields := f.passwd.get(name)
		uid, hasUID := number(fields, 2)
		gid, hasGID := number(fields, 3)
		if len(fields) != 7 || !hasUID || !hasGID || except[name] || !scope.includes(f.root, name, uid, fields[5]) {
			continue
		}
		if isSystem(uid) && (uid == 0 || uid == nobody || systemUsers[uid] == name) {
			continue
		}
		groups := memberships[name]
		user := Record{
			Kind: User, Name: name, ID: uid, GID: gid, Group: groupNames[gid], Groups: joinList(slices.Clone(groups)),
			Comment: Bytes(fields[4]), Home: Bytes(fields[5]), Shell: fields[6], AliasOf: systemUsers[uid],
		}
		records[user.Key()] = f.WithPassword(user, key)
		for _, group := range groups {
			isPrimary[group] = isPrimary[group] || group == user.Group
		}
		isPrimary[user.Group] = true
	}
	for _, record := range former {
		if _, isListed := isPrimary[record.Name]; !isListed && record.Kind == Group && !record.Deleted {
			isPrimary[record.Name] = false
		}
	}
	for name := range isPrimary {
		key := Group + " " + name
		if group, found := f.groupRecord(name, isPrimary[name], former[key]); found {
			records[key] = group
		}
	}
	return records
}

// systemUsers returns the first name of each UID of the system. A later one is an ordinary login, as for FTP.
func (f *Files) systemUsers() map[uint32]string {
	names := map[uint32]string{}
	for _, line := range slices.Backward(f.passwd.lines) {
		if uid, found := number(strings.SplitN(line, ":", 4), 2); found && isSystem(uid) && nameIn(line) != "" {
			names[uid] = nameIn(line)
		}
	}
	return names
}

// WithPassword returns a user's record with what shadow(5) has for it.
func (f *Files) WithPassword(user Record, key queue.DigestKey) Record {
	user.Password, user.Aging = Digest(key, f.Hash(user.Name)), "::::::"
	if fields := f.shadow.get(user.Name); len(fields) > 2 {
		user.Aging = strings.Join(fields[2:], ":")
	}
	return user
}

// ShadowChanges returns the users whose lines of shadow(5) have changed since an earlier reading, and whether that is the
// only difference.
func (f *Files) ShadowChanges(earlier *Files) (names []string, isAll bool) {
	if !slices.Equal(f.passwd.lines, earlier.passwd.lines) || !slices.Equal(f.group.lines, earlier.group.lines) ||
		len(f.shadow.lines) != len(earlier.shadow.lines) {
		return nil, false
	}
	for i, line := range f.shadow.lines {
		if line == earlier.shadow.lines[i] {
			continue
		}
		if nameIn(line) != nameIn(earlier.shadow.lines[i]) {
			return nil, false
		}
		names = append(names, nameIn(line))
	}
	return names, true
}

// groupRecord describes a group. Of the members in its former record, those that this server does not know stay, since it
// may be a new manager with fewer packages.
func (f *Files) groupRecord(name string, isPrimary bool, former Record) (group Record, found bool) {
	fields := f.group.get(name)
	gid, found := number(fields, 2)
	group = Record{Kind: Group, Name: name, ID: gid, System: isSystem(gid) && !isPrimary}
	if !found || group.System {
		return group, found
	}
	members := slices.DeleteFunc(membersOf(fields), func(member string) bool { return !f.isSystemUser(member) })
	for _, member := range splitList(former.Members) {
		if f.passwd.get(member) == nil {
			members = append(members, member)
		}
	}
	removed := splitList(former.Members + "," + former.Removed)
	removed = slices.DeleteFunc(removed, func(member string) bool { return slices.Contains(members, member) })
	group.Members, group.Removed = joinList(members), joinList(removed)
	return group, true
}

func joinList(names []string) string {
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ",")
}

func (f *Files) isSystemUser(name string) bool {
	uid, found := f.ID(User, name)
	return found && isSystem(uid)
}

// membersOf returns the members in a line of group(5) or gshadow(5).
func membersOf(fields []string) []string {
	if len(fields) < 4 {
		return nil
	}
	return splitList(fields[3])
}

func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}

// OtherAccounts returns the kind, name and ID of the accounts that the facts of the server below root do not cover: all
// but the ordinary users and their own groups.
func OtherAccounts(root string) ([]Record, error) {
	var accounts []Record
	ordinary := map[string]uint32{}
	for _, file := range []struct{ kind, name string }{{User, "passwd"}, {Group, "group"}} {
		entries, err := host.ReadEntries(etc(root, file.name))
		if err != nil {
			return nil, err
		}
		for _, entry := range entries {
			id, ok := entry.ID()
			switch {
			case !ok || file.kind == Group && id != 0 && ordinary[entry[0]] == id:
			case file.kind == User && id >= host.FirstUID && id <= host.LastUID:
				ordinary[entry[0]] = id
			default:
				accounts = append(accounts, Record{Kind: file.kind, Name: Escape(entry[0]), ID: id})
			}
		}
	}
	return accounts, nil
}
