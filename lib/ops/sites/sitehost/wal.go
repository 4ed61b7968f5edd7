package sitehost

import (
	"context"
	"fmt"
	"path/filepath"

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

// This file tells the status of sites that use SQLite's WAL mode in a cluster with nodes.

const stateWAL = "unsafe"

// FindWAL searches all sites, and sets a warning on the daemon's board for each that uses WAL mode.
func FindWAL(ctx context.Context, server *local.Server) error {
	return searchAll(ctx, server, "SQLite", inWALMode)
}

// inWALMode returns the warnings for the chosen sites, one for each user.
func inWALMode(ctx context.Context, server *local.Server, chosen func(*site.Site) bool) ([]condition.Condition, error) {
	nodes, err := server.Store.Members(ctx)
	if err != nil || len(nodes) == 0 {
		return nil, err
	}
	rows, err := server.Store.Sites(ctx)
	if err != nil {
		return nil, err
	}
	settings := server.LatestConfig().Storage
	return input.Wait(ctx, func() (list []condition.Condition, _ error) { // The share can hang.
		searched := map[string]bool{}
		for _, s := range state.PresentSites(rows) {
			if s.Suspended || searched[s.Dir] || !chosen(s) || !RunsOnShare(settings, s) {
				continue
			}
			searched[s.Dir] = true
			if file, _ := account.FindSQLite(filepath.Join("/", server.Root, s.Dir)); file != "" {
				list = append(list, WALWarning(s, file))
			}
		}
		return list, nil
	})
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
	hint := "turn it off: iwx-site run " + s.Domain + " -- sqlite3 " + queue.Quote(file) + " 'PRAGMA journal_mode = DELETE'\n"
	for _, p := range s.Programs { // SQLite refuses that while any other connection is open.
		if !p.Stopped {
			hint += "if it is locked, stop the " + p.String() + " until you are done: iwx-site program stop " + s.Domain + " " + p.Name + "\n"
		}
	}
	return condition.Condition{
		Kind: condition.KindSites, Item: s.Domain, State: stateWAL, Severity: condition.Warning,
		Detail: fmt.Sprintf("%.200q uses SQLite's WAL mode, which loses writes between servers", file),
		Hint:   hint + "set the same journal mode in the application, or use MariaDB; see iwx-site-files(7)",
	}
}
