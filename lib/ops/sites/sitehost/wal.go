package sitehost

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"iwx/lib/condition"
	"iwx/lib/converge/storage"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/input"
)

// This file tells the status of sites that use SQLite's WAL mode in a cluster with nodes. Searching all sites takes too
// long for the status, so the manager's daemon does that, and the status looks again at those that it has found.

// walFile has the domains of those sites, as JSON.
func walFile(server *local.Server) string { return filepath.Join(server.Run, "sqlite-wal.json") }

// FindWAL searches all sites, and records the result for WALConditions.
func FindWAL(ctx context.Context, server *local.Server) error {
	found, err := inWALMode(ctx, server, func(*site.Site) bool { return true })
	if err != nil {
		return err
	}
	if len(found) == 0 {
		return atomicfile.Remove(walFile(server))
	}
	var domains []string
	for _, c := range found {
		domains = append(domains, c.Item)
	}
	return atomicfile.WriteJSON(walFile(server), domains)
}

// WALConditions returns a warning for each site that FindWAL has found, and that still uses WAL mode.
func WALConditions(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	var domains []string
	if !server.IsManager() || atomicfile.ReadJSON(walFile(server), &domains) != nil || len(domains) == 0 {
		return nil, nil
	}
	return inWALMode(ctx, server, func(s *site.Site) bool { return slices.Contains(domains, s.Domain) })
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
		Kind: condition.KindSites, Item: s.Domain, State: "unsafe", Severity: condition.Warning,
		Detail: fmt.Sprintf("%.200q uses SQLite's WAL mode, which loses writes between servers", file),
		Hint:   hint + "set the same journal mode in the application, or use MariaDB; see iwx-site-files(7)",
	}
}
