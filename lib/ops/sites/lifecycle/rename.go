package lifecycle

import (
	"context"
	"fmt"
	"path"
	"regexp"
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
	"iwx/lib/sys/human"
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
	changed, left, wordPress, err := appurl.Update(ctx, server, &gone, &renamed.Site)
	if err != nil {
		server.Warnf("the site's files may still contain the old address: %s", err)
	} else if changed != nil {
		server.Notef("changed the address in %s", human.JoinAtMost(changed, 10))
	}
	if left = append(left, settingsWith(ctx, server, &gone)...); left != nil {
		server.Warnf("the old address is still in %s", human.JoinAtMost(left, 10))
	}
	for _, dir := range wordPress {
		server.Warnf("WordPress in %s keeps its address in its database, and sends visitors there", dir)
		server.Hint(fmt.Sprintf("with WP-CLI: iwx-site run %s -- wp %s search-replace --regex %s '//${1}%[1]s'", renamed.Domain,
			queue.Quote("--path="+path.Join(renamed.Dir, dir)), queue.Quote(`//(www\.)?`+regexp.QuoteMeta(old.Domain)+`(?![\w.-])`)))
	}
	sites.Verify(ctx, server, &renamed.Site)
	if err := w.Wait(ctx, server, seq, sites.Baseline()); err != nil {
		return fault.Hint(err, "the name %s is freed once all nodes have caught up", old.Domain)
	}
	server.Hint("to redirect the old name: " + redirectCommand(&gone, &renamed.Site))
	return editor.Remove(ctx, []state.SiteRow{{Spec: old}})
}

// settingsWith names the settings of a user that mention the names which a site has given up.
func settingsWith(ctx context.Context, server *local.Server, gone *site.Site) (places []string) {
	names := regexp.MustCompile(`(?i)(://|[\s='"])(www\.)?(` + lists.Join(gone.Names(), "|", regexp.QuoteMeta) + `)($|[^\w.-])`)
	if names.MatchString(gone.Crontab) {
		places = append(places, "the crontab")
	}
	list, err := sites.OfUser(ctx, server, gone)
	if err != nil {
		server.Warnf("other sites may still lead to the old address: %s", err)
	}
	for _, s := range list {
		if names.MatchString(s.Redirect + s.Proxy) {
			places = append(places, "the target of site "+s.Domain)
		}
	}
	return places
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
