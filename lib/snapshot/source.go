package snapshot

import (
	"context"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/lists"
)

// Work is the directory for temporary files on the manager. It is not in restic's cache, which restic never backs up.
const Work = "/var/cache/iwx-snapshot"

// StateBackup is the path of the encrypted backup of the manager's state, on the manager and in every snapshot.
const StateBackup = Work + "/cluster.backup"

// MailMarker is an empty file among the mailboxes. It is missing at the mount point of a disk that is not mounted, even
// after Dovecot has created new mailboxes there.
const MailMarker = mailserver.Mailboxes + "/.iwx-snapshot"

// HasMail reports whether dir, the directory of the mailboxes, has any. A new file system has none.
func HasMail(dir string) (bool, error) {
	entries, err := atomicfile.ReadDir(dir)
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.IsDir() && e.Name() != "lost+found" && e.Name()[0] != '.' }), err
}

// Inventory is the directory with what the manager itself has to read from a snapshot, unlike StateBackup, which only
// the recovery key opens. It has database.PositionsFile and AccountsFile.
const Inventory = Work + "/inventory"

// AccountsFile has the description of each account, as JSON by user. In snapshots of version 0.1, it has only the
// crontab, the keys and a digest of the password, or is missing.
const AccountsFile = Inventory + "/accounts.json"

// Source returns the paths that a snapshot contains, if they exist: the shares, the mailboxes, backup.follow, and
// what the manager has prepared.
func Source(server *local.Server) []string {
	paths := slices.Concat(server.Config.Storage.Paths(), server.Config.Backup.Follow, []string{mailserver.Mailboxes, StateBackup, Inventory})
	return lists.Filter(paths, func(path string) bool { return atomicfile.Exists(filepath.Join("/", server.Root, path)) })
}

// LostSites returns the sites whose files are missing on the manager.
func LostSites(ctx context.Context, server *local.Server) ([]*site.Site, error) {
	sites, err := SitesWithFiles(ctx, server)
	if err != nil {
		return nil, err
	}
	return account.Homes{Root: server.Root}.Lost(ctx, sites)
}

// SitesWithFiles returns one site for each directory that should exist, sorted by domain.
func SitesWithFiles(ctx context.Context, server *local.Server) ([]*site.Site, error) {
	rows, err := server.Store.Sites(ctx)
	if err != nil {
		return nil, err
	}
	byDir := map[string]*site.Site{} // the oldest of the sites that share one
	for i := range rows {
		if s := &rows[i]; !s.Deleted && (byDir[s.Dir] == nil || s.CreatedAt.Before(byDir[s.Dir].CreatedAt)) {
			byDir[s.Dir] = &s.Site
		}
	}
	byDomain := func(a, b *site.Site) int { return strings.Compare(a.Domain, b.Domain) }
	return slices.SortedFunc(maps.Values(byDir), byDomain), nil
}
