package reconcile

import (
	"cmp"
	"fmt"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/inventory"
	"iwx/lib/site"
)

// CopyOf returns the description of a copy of an account's first site, for Clone. have is the copy's account, which
// may be new. The databases keep their order, and those that have lacks get no password.
func CopyOf(original, have *archive.Account, domain string) *archive.Account {
	copied := *original
	inventory.Strip(inventory.Clone, &copied)
	copied.User, copied.Sites, copied.Databases = have.User, copied.Sites[:1], nil
	s := &copied.Sites[0]
	for i, p := range s.Programs { // They might work on the original's queue.
		s.Programs[i].Stopped = p.Stopped || !p.Web
	}
	s.Domain = domain
	for i, d := range original.Databases {
		name := have.User + "_" + strings.TrimPrefix(d.Name, original.User+"_")
		if d.Name == original.Sites[0].Database {
			name, s.Database = have.User, have.User
		} else {
			for n := i + 1; site.CheckDatabaseName(name) != nil && n == i+1 || copied.Database(name) != nil; n++ {
				name = fmt.Sprintf("%s_%d", have.User, n)
			}
		}
		copied.Databases = append(copied.Databases, *cmp.Or(have.Database(name), &site.Database{Name: name}))
	}
	return &copied
}
