package sitecheck

import (
	"context"
	"fmt"
	"path"
	"slices"

	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/ops/sites/answers"
	"iwx/lib/ops/sites/render"
	"iwx/lib/ops/sites/sitehost"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Ignored returns the rules in files such as .htaccess that close paths of a site, and that its virtual host
// does not enforce. settings has the texts of these files, by name.
func Ignored(spec *site.Spec, settings map[string]string) (list []webconf.Rule) {
	if !sharesServer(spec) {
		return nil
	}
	return lists.Filter(webconf.Rules(settings), func(r webconf.Rule) bool { return !r.InForce(spec.VHost) })
}

// sharesServer reports whether the shared web server reads the files of a site.
func sharesServer(spec *site.Spec) bool {
	return spec.VHost != "" && !spec.Suspended && spec.ServesFiles() && !spec.HasOwnApache()
}

// rewrite matches a RewriteRule, with its substitution.
var rewrite = input.Pattern(`(?im)^\s*RewriteRule\s+\S+\s+"?([^\s"]+)`)

// IgnoresRewrites reports whether files such as .htaccess have a rewrite rule that has no effect for a site. Rules that
// only pass requests to index.php do not count: the template does that too.
func IgnoresRewrites(spec *site.Spec, settings map[string]string) bool {
	if !sharesServer(spec) || render.IsOpen(spec.VHost) {
		return false
	}
	for _, text := range settings {
		for _, found := range rewrite().FindAllStringSubmatch(text, -1) {
			if found[1] != "-" && path.Base(found[1]) != "index.php" {
				return true
			}
		}
	}
	return false
}

// HtaccessHint returns the command that makes all rules of a site work.
func HtaccessHint(domain string) string { return "iwx-site edit " + domain + " --htaccess own" }

// NotClosed describes the ignored rules of a site in a sentence. The hint has the command that enforces the
// first rule that --close accepts, and the one that enforces all.
func NotClosed(domain string, rules []webconf.Rule) (what, hint string) {
	const most = 3
	names := lists.Map(rules, webconf.Rule.String)
	hint = "deny them with iwx-site edit --close"
	for _, r := range rules {
		if site.CheckClosed(r.Pattern) == nil {
			hint = fmt.Sprintf("iwx-site edit %s --close %s", domain, queue.Quote(r.Pattern))
			break
		}
	}
	return "the web server ignores rules that protect the site's files: " + human.JoinAtMost(names, most), hint + "; or, for all rules: " + HtaccessHint(domain)
}

// checkRules returns a warning for each site whose .htaccess closes paths that the web server serves
// nevertheless, and advice if other rewrite rules are ignored. It also reports broken document roots and PHP
// directives. With a domain, it checks only that site.
func checkRules(ctx context.Context, server *local.Server, domain string) (list []condition.Condition, err error) {
	rows, err := server.Store.Sites(ctx)
	if err != nil || len(rows) == 0 || render.WebServer(server) == nil {
		return nil, err
	}
	wanted, err := desired.Desired(ctx, server)
	if err != nil {
		return nil, err
	}
	for _, share := range desired.Health(ctx, wanted.Document, server.Now) {
		if share.State != converge.MountOK {
			return nil, nil // it may not answer, and is reported itself
		}
	}
	var rewriting []string
	for i := range rows {
		row := &rows[i]
		if why, hint := WorkersWait(server, &row.Spec); why != "" && (domain == "" || row.Domain == domain) {
			list = append(list, siteWarning(&row.Site, "failing", why, hint))
		}
		if row.Deleted || row.Suspended || domain != "" && row.Domain != domain || ctx.Err() != nil {
			continue
		}
		for _, url := range answers.PublicVariables(ctx, server, &row.Site) {
			hint := "move it to " + site.HomeName + ", change its secrets, and run iwx-site program set with --env-file"
			list = append(list, siteWarning(&row.Site, "open", "visitors can download the variables file at "+url, hint))
		}
		list = append(list, checkSharedFiles(server.Root, server.Config.Storage, &row.Site)...)
		if !row.ServesFiles() {
			list = append(list, checkApplication(server.Root, &row.Site)...)
			continue
		}
		docroot, err := realDocroot(server.Root, &row.Site)
		if err != nil && row.Docroot != "" {
			list = append(list, siteWarning(&row.Site, "failing", fault.Message(err), "repair the directory or symlink, or choose another: iwx-site edit "+row.Domain+" --docroot DIR"))
		}
		settings, err := account.FindSettings(docroot)
		if err != nil {
			continue // a fault of the home, which is reported itself
		}
		list = append(list, foreignPHP(&row.Site, settings)...)
		if rules := Ignored(&row.Spec, settings); rules != nil {
			what, hint := NotClosed(row.Domain, rules)
			list = append(list, siteWarning(&row.Site, "open", what, hint))
		} else if IgnoresRewrites(&row.Spec, settings) {
			rewriting = append(rewriting, row.Domain)
		}
	}
	if rewriting != nil {
		list = append(list, condition.Condition{
			Kind: condition.KindSites, State: "ok", Advice: true, Hint: "to apply them: " + HtaccessHint(rewriting[0]),
			Detail: "the web server ignores the rewrite rules in .htaccess of " + human.JoinAtMost(rewriting, 5),
		})
	}
	return list, ctx.Err()
}

// WorkersWait returns a message and a hint if a site has workers to run, and no server is in charge of them.
func WorkersWait(server *local.Server, s *site.Spec) (why, hint string) {
	if s.Deleted || s.Suspended || !slices.ContainsFunc(s.Programs, site.Program.IsActiveWorker) || sitehost.JobServer(server, &s.Site) != "" {
		return "", ""
	}
	return "no server is running the workers, which need the same server as the cron jobs",
		"wait two minutes; if cron(8) is not installed: iwx-queue run --baseline -- " + host.FamilyOf("").Install(host.Cron)
}
