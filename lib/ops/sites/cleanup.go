package sites

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/state"
	"iwx/lib/sys/flock"
)

// cleanupLock returns the file of which each command that cleans a suspended site of a user holds a shared lock. So
// nothing has to be undone after such a command is killed: the next PauseAllDatabases locks the logins again.
func cleanupLock(server *local.Server, user string) string {
	return filepath.Join(server.Run, "cleanup-"+user+".lock")
}

func isBeingCleaned(server *local.Server, user string) bool {
	f, err := os.Open(cleanupLock(server, user))
	if err != nil {
		return false
	}
	defer f.Close()
	return errors.Is(flock.TryLock(f), flock.ErrTaken)
}

// BeginCleanup unlocks the database logins of a suspended site for a command. Its pages, jobs and events stay off. The
// caller closes the result, and then calls EndCleanup.
func BeginCleanup(ctx context.Context, server *local.Server, s *site.Site) (io.Closer, error) {
	if err := os.MkdirAll(server.Run, 0o700); err != nil {
		return nil, err
	}
	f, err := flock.File(cleanupLock(server, s.User), func(f *os.File) error {
		return flock.Retry(ctx, 10*time.Millisecond, func() error { return flock.TryShare(f) })
	})
	if err != nil {
		return nil, err
	}
	PauseDatabases(ctx, server, s)
	return f, nil
}

// EndCleanup puts the suspensions of a user back in force after its last such command, which may have left processes behind.
func EndCleanup(ctx context.Context, server *local.Server, uid uint32) error {
	rows, err := server.Store.SitesOfUser(ctx, uid)
	rows = slices.DeleteFunc(rows, func(row state.SiteRow) bool { return row.Deleted })
	if len(rows) == 0 || isBeingCleaned(server, rows[0].User) {
		return err
	}
	PauseDatabases(ctx, server, &rows[0].Site)
	if !slices.ContainsFunc(rows, func(row state.SiteRow) bool { return !row.Suspended }) {
		first, last := server.Config.Site.UIDs()
		if spared := (account.Accounts{Root: server.Root, UIDs: site.UIDs{First: first, Last: last}}).End(ctx, &rows[0].Spec); spared != "" {
			server.Warnf("processes of user %s are still running: %s", rows[0].User, spared)
		}
	}
	return err
}
