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
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// Purge empties the page cache of the chosen sites on all servers. It also restarts their PHP, whose compiled scripts
// would otherwise fill the cache with old pages again. It ignores sites without a cache.
func Purge(ctx context.Context, server *local.Server, chosen func(*site.Site) bool) error {
	editor, rows, err := lockChosen(ctx, server, func(row *state.SiteRow) bool { return row.HasCache() && chosen(&row.Site) })
	if editor == nil {
		return err
	}
	defer editor.Unlock()
	return PurgeRows(ctx, editor, rows, await.Flags{})
}

// AfterExchange is the last step of every operation that has exchanged files of the chosen sites. It replaces their PHP,
// their programs and their cached pages on all servers, since all of those would keep using the previous files.
func AfterExchange(ctx context.Context, server *local.Server, chosen func(*site.Site) bool) error {
	editor, rows, err := lockChosen(ctx, server, func(row *state.SiteRow) bool {
		runs := !row.Suspended && (row.Pool != "" || len(row.Programs) > 0)
		return (runs || row.HasCache()) && chosen(&row.Site)
	})
	if editor == nil {
		return err
	}
	defer editor.Unlock()
	ch, domains, cached := &sites.Change{Restart: true}, []string{}, false
	for _, row := range rows {
		CountRestart(&row.Spec)
		if row.HasWebApplication() {
			row.Exchanges++
		}
		if row.HasCache() {
			row.Purges++
			cached = true
		}
		ch.Specs, domains = append(ch.Specs, row.Spec), append(domains, row.Domain)
	}
	err = ApplyNow(ctx, editor, ch, "restarted "+human.JoinAtMost(domains, 5), await.Flags{})
	if err != nil && fault.CodeOf(err) == fault.Unhealthy && !cached {
		server.Warnf("%s", fault.Message(err)) // The files are in place, and the node restarts the sites when it catches up.
		return nil
	}
	return err
}

// lockChosen locks the sites and returns the chosen ones that are not deleted. The editor is nil if there are none, or
// after an error.
func lockChosen(ctx context.Context, server *local.Server, chosen func(*state.SiteRow) bool) (*sites.Editor, []state.SiteRow, error) {
	read := func() ([]state.SiteRow, error) {
		rows, err := server.Store.Sites(ctx)
		return slices.DeleteFunc(rows, func(row state.SiteRow) bool { return row.Deleted || !chosen(&row) }), err
	}
	rows, err := read()
	if len(rows) == 0 { // There is no need to wait for the lock.
		return nil, nil, err
	}
	editor, err := sites.Lock(ctx, server)
	if err != nil {
		return nil, nil, err
	}
	rows, err = read()
	if len(rows) == 0 {
		editor.Unlock()
		return nil, nil, err
	}
	return editor, rows, nil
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
