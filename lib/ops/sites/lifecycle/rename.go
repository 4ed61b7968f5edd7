package lifecycle

import (
	"context"
	"slices"
	"time"

	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Rename gives a site another domain, and waits up to timeout until no node serves the old one.
func Rename(ctx context.Context, server *local.Server, from, to string, timeout time.Duration) error {
	editor, row, err := cascade.LockSite(ctx, server, from)
	if err != nil {
		return err
	}
	p := plan.New(ctx, editor)
	if err := p.Rename(row, to); err != nil {
		return err
	}
	old, renamed := p.Change.Specs[0], p.Change.Specs[1]
	w := await.Flags{Asked: true, Timeout: timeout}
	seq, err := cascade.Commit(ctx, editor, p.Change, "renamed site "+old.Domain+" to "+renamed.Domain, w)
	if err != nil {
		return err
	}
	gone := row.Site
	gone.Aliases = lists.Filter(row.Aliases, func(name string) bool {
		return !slices.Contains(renamed.Names(), name) && !site.Covers(name, renamed.Domain)
	})
	appurl.Follow(ctx, server, &gone, &renamed.Site)
	sites.Verify(ctx, server, &renamed.Site)
	if err := w.Wait(ctx, server, seq, sites.Baseline()); err != nil {
		return fault.Hint(err, "the name %s is freed once all nodes have caught up", old.Domain)
	}
	server.Hint("to redirect the old name: " + redirectCommand(&gone, &renamed.Site))
	return editor.Remove(ctx, []state.SiteRow{{Spec: old}})
}

// redirectCommand returns the command that keeps links to the former names of a site working.
func redirectCommand(gone, renamed *site.Site) string {
	command, scheme := "iwx-site add "+gone.Domain+" --owner "+gone.User, "http"
	for _, alias := range gone.Aliases {
		command += " --alias " + queue.Quote(alias)
	}
	if gone.Certificate+gone.Challenges != "" {
		command += " --tls auto"
	}
	if renamed.Certificate+renamed.Challenges != "" {
		scheme = "https"
	}
	return command + " --redirect " + scheme + "://" + renamed.Domain + "/"
}
