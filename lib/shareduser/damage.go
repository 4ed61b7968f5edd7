package shareduser

import (
	"fmt"
	"strings"
)

// Damage says why a change that was read from these files cannot be trusted, or returns "". A typo, a lost file or one
// that was cut short must not delete or lock a user everywhere. former is what the nodes were given, if anything.
func (f *Files) Damage(change, former Record) string {
	for _, t := range []*table{f.passwd, f.shadow, f.group} {
		if t.lines[t.oldLines-1] != "" {
			return t.path + " ends in the middle of a line"
		}
	}
	if former.Name == "" {
		return ""
	}
	if damage := f.passwd.lacksRoot(); damage != "" && change.Deleted && !change.Kept {
		return damage
	}
	if damage := f.group.lacksRoot(); damage != "" {
		return damage
	}
	if change.Kind == Group {
		return f.groupDamage(change.Name)
	}
	return f.userDamage(change, former)
}

func (f *Files) userDamage(change, former Record) string {
	name := change.Name
	fields := f.passwd.get(name)
	if fields == nil {
		return onlyIn(f.shadow, f.passwd, name)
	}
	_, hasUID := number(fields, 2)
	_, hasGID := number(fields, 3)
	if len(fields) != 7 || !hasUID || !hasGID {
		return f.passwd.malformed(name)
	}
	if fields[1] != "x" || f.shadow.get(name) != nil {
		return ""
	}
	if damage := f.shadow.lacksRoot(); damage != "" {
		return damage
	}
	// A user who was added with an editor may never have had a line there.
	if change.Deleted || former.Deleted || change.Password == former.Password && change.Aging == former.Aging {
		return ""
	}
	return onlyIn(f.passwd, f.shadow, name)
}

func (f *Files) groupDamage(name string) string {
	fields := f.group.get(name)
	if fields == nil {
		return onlyIn(f.gshadow, f.group, name)
	}
	if _, hasGID := number(fields, 2); !hasGID {
		return f.group.malformed(name)
	}
	return ""
}

// onlyIn reports a name that one file of a pair still has, although the other has lost it. The shadow tools always
// change both.
func onlyIn(kept, lost *table, name string) string {
	if kept.get(name) == nil {
		return ""
	}
	return fmt.Sprintf("%s lacks %s, but %s has it", lost.path, name, kept.path)
}

func (t *table) malformed(name string) string {
	return fmt.Sprintf("the line of %s in %s is malformed", name, t.path)
}

// Unwritable says why a node must leave these files as they are, or returns "". Rewriting a file that was lost or cut
// short would hide that the node's own accounts are missing.
func (f *Files) Unwritable() string {
	fieldCounts := map[*table]int{f.passwd: 7, f.shadow: 9, f.group: 4}
	for _, t := range []*table{f.passwd, f.shadow, f.group} {
		if damage := t.lacksRoot(); damage != "" {
			return damage
		}
		if last := t.lines[t.oldLines-1]; nameIn(last) != "" && strings.Count(last, ":")+1 < fieldCounts[t] {
			return t.path + " ends in the middle of a line"
		}
	}
	return ""
}
