package cascade

import (
	"context"
	"slices"

	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/site/phpfpm"
	"iwx/lib/state"
	"iwx/lib/sys/human"
)

// Purge empties the page cache of the chosen sites on all servers. It also restarts their PHP, whose compiled scripts
// would otherwise fill the cache with old pages again. It ignores sites without a cache.
func Purge(ctx context.Context, server *local.Server, chosen func(*site.Site) bool) error {
	cached := func() ([]state.SiteRow, error) {
		rows, err := server.Store.Sites(ctx)
		return slices.DeleteFunc(rows, func(r state.SiteRow) bool { return r.Deleted || !r.HasCache() || !chosen(&r.Site) }), err
	}
	if rows, err := cached(); len(rows) == 0 { // There is no need to wait for the lock.
		return err
	}
	editor, err := sites.Lock(ctx, server)
	if err != nil {
		return err
	}
	defer editor.Unlock()
	rows, err := cached()
	if len(rows) == 0 {
		return err
	}
	return PurgeRows(ctx, editor, rows, await.Flags{})
}

// PurgeRows is Purge for sites that the caller has read under the lock.
func PurgeRows(ctx context.Context, editor *sites.Editor, rows []state.SiteRow, w await.Flags) error {
	ch, domains := &sites.Change{Restart: true}, []string{}
	for _, row := range rows {
		if row.Purges++; row.Pool != "" {
			CountRestart(&row.Spec)
		}
		ch.Specs, domains = append(ch.Specs, row.Spec), append(domains, row.Domain)
	}
	return ApplyNow(ctx, editor, ch, "emptied the page cache of "+human.JoinAtMost(domains, 5), w)
}

// CountRestart changes a site so that every server restarts its PHP and its programs.
func CountRestart(spec *site.Spec) {
	if spec.Restarts++; spec.Pool != "" {
		spec.Pool = phpfpm.WithRestarts(spec.Pool, spec.Restarts)
	}
}

// ApplyNow is like Apply, but without flags it still waits for the nodes that can be reached.
func ApplyNow(ctx context.Context, editor *sites.Editor, ch *sites.Change, done string, w await.Flags) error {
	seq, err := Commit(ctx, editor, ch, done, w)
	if err != nil {
		return err
	}
	if w.Wanted() {
		return Await(ctx, editor, seq, w)
	}
	editor.Unlock()
	return await.Reachable(ctx, editor.Server, seq, sites.Baseline(), 0)
}
