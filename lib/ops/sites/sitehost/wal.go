package sitehost

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/converge/storage"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/state"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/input"
)

// This file tells the status of sites and other applications that use SQLite's WAL mode in a cluster with nodes.

const stateWAL = "unsafe"

// FindWAL searches all sites and the administrator's own shares, and sets a warning on the daemon's board for each use of
// WAL mode.
func FindWAL(ctx context.Context, server *local.Server) error {
	return searchAll(ctx, server, "SQLite", inWALMode)
}

// inWALMode returns the warnings for the chosen sites, one for each user, and for the chosen directories.
func inWALMode(ctx context.Context, server *local.Server, chosen func(item string) bool) ([]condition.Condition, error) {
	nodes, err := server.Store.Members(ctx)
	if err != nil || len(nodes) == 0 {
		return nil, err
	}
	rows, err := server.Store.Sites(ctx)
	if err != nil {
		return nil, err
	}
	config := server.LatestConfig()
	return input.Wait(ctx, func() (list []condition.Condition, _ error) { // The share can hang.
		searched := map[string]bool{}
		for _, s := range state.PresentSites(rows) {
			if s.Suspended || searched[s.Dir] || !chosen(s.Domain) || !RunsOnShare(config.Storage, s) {
				continue
			}
			searched[s.Dir] = true
			if file, _ := account.FindSQLite(filepath.Join("/", server.Root, s.Dir)); file != "" {
				list = append(list, WALWarning(s, file))
			}
		}
		for _, dir := range ownDirectories(server.Root, config) {
			if !chosen(dir) {
				continue
			}
			// Personal programs keep their databases in hidden directories, and only run where their user logs in.
			file, _ := account.FindSQLite(dir)
			if file != "" && !strings.Contains(strings.TrimPrefix(file, dir), "/.") {
				list = append(list, walCondition(dir, file, "turn it off, as the file's owner: "+leaveWAL(file)+"\n"))
			}
		}
		return list, nil
	})
}

// OwnShares returns the shares of the administrator's own applications, which are all but the default one.
func OwnShares(settings conf.Storage) []string {
	return slices.DeleteFunc(settings.Paths(), func(share string) bool { return share == storage.DefaultShare })
}

// ownDirectories returns the directories at the top of those shares, each of which usually has one application or user.
func ownDirectories(root string, config *conf.Config) (dirs []string) {
	for _, share := range OwnShares(config.Storage) {
		entries, _ := os.ReadDir(filepath.Join("/", root, share)) // A share that is missing has a condition of its own.
		for _, entry := range entries {
			dir := filepath.Join(share, entry.Name())
			if entry.IsDir() && dir != config.Homes() {
				dirs = append(dirs, filepath.Join("/", root, dir))
			}
		}
	}
	return dirs
}

// RunsOnShare reports whether a site is on shared storage, and does more than redirect or proxy.
func RunsOnShare(settings conf.Storage, s *site.Site) bool {
	if !s.ServesFiles() && len(s.Programs) == 0 {
		return false
	}
	return settings.Server != "" || storage.Exported(s.Dir)
}

// WALWarning returns the condition for a site's SQLite database that is in WAL mode.
func WALWarning(s *site.Site, file string) condition.Condition {
	hint := "turn it off: iwx-site run " + s.Domain + " -- " + leaveWAL(file) + "\n"
	for _, p := range s.Programs { // SQLite refuses that while any other connection is open.
		if !p.Stopped {
			hint += "if it is locked, stop the " + p.String() + " until you are done: iwx-site program stop " + s.Domain + " " + p.Name + "\n"
		}
	}
	return walCondition(s.Domain, file, hint)
}

func leaveWAL(file string) string {
	return "sqlite3 " + queue.Quote(file) + " 'PRAGMA journal_mode = DELETE'"
}

func walCondition(item, file, hint string) condition.Condition {
	return condition.Condition{
		Kind: condition.KindSites, Item: item, State: stateWAL, Severity: condition.Warning,
		Detail: fmt.Sprintf("%.200q uses SQLite's WAL mode, which loses writes between servers", file),
		Hint:   hint + "set the same journal mode in the application, or use MariaDB; see iwx-site-files(7)",
	}
}
