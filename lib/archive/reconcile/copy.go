package reconcile

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/inventory"
	"iwx/lib/site"
)

// CopyOf returns the description of a copy of an account's first site, for Clone. have is the copy's account, which
// may be new. replaced has the databases of have that get the rows of the original's, by the names of those. The others
// get new names, and no password. The databases keep their order.
func CopyOf(original, have *archive.Account, domain string, replaced map[string]string) *archive.Account {
	copied := *original
	inventory.Strip(inventory.Clone, &copied)
	copied.User, copied.Sites, copied.Databases = have.User, copied.Sites[:1], nil
	s := &copied.Sites[0]
	for i, p := range s.Programs { // They might work on the original's queue.
		s.Programs[i].Stopped = p.Stopped || !p.Web
	}
	s.Domain = domain
	isTaken := func(name string) bool { return have.Database(name) != nil || copied.Database(name) != nil }
	for i, d := range original.Databases {
		name := cmp.Or(replaced[d.Name], nameInCopy(original, i, have.User, isTaken))
		if d.Name == original.Sites[0].Database {
			s.Database = name
		}
		copied.Databases = append(copied.Databases, *cmp.Or(have.Database(name), &site.Database{Name: name}))
	}
	return &copied
}

// nameInCopy returns the name that the original's database with an index gets in the account of user.
func nameInCopy(original *archive.Account, index int, user string, isTaken func(string) bool) string {
	old := original.Databases[index].Name
	if old == original.Sites[0].Database && !isTaken(user) {
		return user
	}
	name := user + "_" + strings.TrimPrefix(old, original.User+"_")
	for n := index + 1; site.CheckDatabaseName(name) != nil && n == index+1 || isTaken(name); n++ {
		name = fmt.Sprintf("%s_%d", user, n)
	}
	return name
}

// Counterparts returns the databases of target that correspond to those of source, by the names in source. Each account
// has one site, and only the databases that this may use. Either site can have been cloned from the other; isCopy says
// that the target was.
func Counterparts(source, target *archive.Account, isCopy bool) map[string]string {
	pairs := map[string]string{}
	pair := func(from, to string) {
		isFree := pairs[from] == "" && !slices.Contains(slices.Collect(maps.Values(pairs)), to)
		if isFree && source.Database(from) != nil && target.Database(to) != nil {
			pairs[from] = to
		}
	}
	forward := func() {
		for i, d := range CopyOf(source, &archive.Account{User: target.User}, "", nil).Databases {
			pair(source.Databases[i].Name, d.Name)
		}
	}
	if isCopy {
		forward()
	}
	for i, d := range CopyOf(target, &archive.Account{User: source.User}, "", nil).Databases {
		pair(d.Name, target.Databases[i].Name)
	}
	forward()
	pair(source.Sites[0].Database, target.Sites[0].Database)
	if len(source.Databases) == 1 && len(target.Databases) == 1 {
		pair(source.Databases[0].Name, target.Databases[0].Name)
	}
	return pairs
}
