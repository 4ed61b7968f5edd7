package snapshot

import (
	"context"
	"encoding/json"
	"net/url"
	"path"
	"time"

	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// DatabaseDumps is the directory with the dumps of the databases that iwx did not create. It is not on a share, where
// every node could read them.
const DatabaseDumps = Inventory + "/databases"

// DatabasesFile describes those databases: it has Databases as JSON. Snapshots of earlier versions lack it.
const DatabasesFile = Inventory + "/databases.json"

// DumpOf returns the path of the dump of an unmanaged database, on the manager and in snapshots.
func DumpOf(name string) string { return path.Join(DatabaseDumps, sqldump.UnmanagedFile(name)) }

// Databases lists the unmanaged databases on the manager's MariaDB.
type Databases struct {
	At   time.Time  `json:"at"` // when the snapshot began
	List []Database `json:"list"`

	Accounts Accounts `json:"accounts,omitzero"` // Snapshots of earlier versions have only the Grantees of each database.
}

// Accounts has the accounts and roles on the manager's MariaDB that iwx did not create, with all their privileges.
type Accounts struct {
	Instance string             `json:"instance"` // the server that had them; see database.Server.Instance
	List     []database.Grantee `json:"list"`
	Public   []string           `json:"public"` // the grants to PUBLIC
	Owners   map[string]string  `json:"owners"` // identifies the customer who had each database of a site
}

// IsEmpty reports whether there is nothing to restore.
func (a Accounts) IsEmpty() bool { return len(a.List)+len(a.Public) == 0 }

// Database is a database that iwx did not create.
type Database struct {
	Name      string             `json:"name"`
	Comment   string             `json:"comment,omitempty"`
	HasTables bool               `json:"has_tables"`
	Instance  string             `json:"instance"` // the server that had it; see database.Server.Instance
	Grantees  []database.Grantee `json:"grantees"`
}

// Find returns the named database, or the zero value.
func (d Databases) Find(name string) Database {
	for _, entry := range d.List {
		if entry.Name == name {
			return entry
		}
	}
	return Database{}
}

// Databases returns the unmanaged databases of a snapshot.
func (r *Repository) Databases(ctx context.Context, s Snapshot) (d Databases, err error) {
	text, err := r.ReadFile(ctx, s, DatabasesFile)
	if err != nil || text == nil {
		return d, err
	}
	err = json.Unmarshal(text, &d)
	return d, fault.Wrap(err, "%s in snapshot %.8s", DatabasesFile, s.ID)
}

// excludedTag begins the tags that name the databases which were kept out of a snapshot: those in
// backup.exclude_databases, and the restored copies of sites' databases.
const excludedTag = "excluded-database:"

// Skipped returns what the snapshot leaves out on purpose: the excluded databases, and the caches.
func (s Snapshot) Skipped() (list []string) {
	for _, escaped := range lists.CutPrefix(s.Tags, excludedTag) {
		name, _ := url.QueryUnescape(escaped) // Save has escaped it.
		list = append(list, "database "+name)
	}
	return append(list, s.Caches("/")...)
}
