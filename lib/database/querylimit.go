package database

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// QueryLimiter ends the queries that exceed their site's time limit. The server's own limit would not do, since a
// session can raise it.
type QueryLimiter struct {
	Server *local.Server
	Log    *slog.Logger
}

// Run checks the running queries until ctx ends.
func (l *QueryLimiter) Run(ctx context.Context) error {
	const every, keepSites = 2 * time.Second, 10 * time.Second
	var owners map[string]*site.Database
	var interrupted map[string]bool // connections of the last round; only those may be closed
	age := wait.Stopwatch()
	if wait.Sleep(ctx, every) != nil {
		return nil
	}
	return daemon.Repeat(ctx, l.Log, "cannot limit the time of database queries", daemon.Every(every).OnError(time.Minute), func(ctx context.Context) error {
		here := l.Server.Latest()
		if here.Config.Database.Server == "" {
			return nil
		}
		if some, err := here.Store.HasQueryLimits(ctx); err != nil || !some && here.Config.Site.QueryTimeout == 0 {
			return err
		}
		server, err := Open(ctx, here)
		if err != nil {
			return err
		}
		queries, err := server.Queries(ctx)
		shutsDown := slices.Contains([]string{"1053", "1927", "2006"}, ErrorNumber(err))
		if shutsDown || fault.CodeOf(err) == fault.Busy { // The status reports that. A long pause would lift the limit.
			return nil
		}
		if len(queries) > 0 && queries[0].Running > 0 && (owners == nil || age() > keepSites) {
			var list []*site.Database
			list, err = Sites(ctx, here.Store)
			owners, age = Accounts(list), wait.Stopwatch()
		}
		before := interrupted
		interrupted = map[string]bool{}
		for _, q := range queries {
			of, limit := owners[q.Account], time.Duration(0)
			if of != nil {
				limit = of.Site.QueryLimit(here.Config.Site.QueryTimeout)
			}
			if limit == 0 || q.Running < limit {
				continue
			}
			interrupted[q.Connection] = true
			if killed, err := server.Kill(ctx, q, before[q.Connection] && q.Running >= limit+2*every); err != nil {
				return err
			} else if killed { // The query's text may have personal data.
				l.Log.Warn("ended a database query at its time limit", "site", of.Site.Domain, "account", q.Account, "after", q.Running)
			}
		}
		return err
	})
}
