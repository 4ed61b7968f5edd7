package survey

import (
	"fmt"
	"path/filepath"

	"iwx/lib/cli"
	"iwx/lib/converge/nfs"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/sites/render"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/webconf"
)

// Ignored returns the rules in files such as .htaccess that close paths of a site, and that its virtual host
// does not enforce. settings has the texts of these files, by name.
func Ignored(spec *site.Spec, settings map[string]string) (list []webconf.Rule) {
	if spec.VHost == "" || spec.Suspended {
		return nil
	}
	for _, r := range webconf.Rules(settings) {
		if !r.InForce(spec.VHost) {
			list = append(list, r)
		}
	}
	return list
}

// NotClosed describes the ignored rules of a site in a sentence. The hint is the command that enforces the
// first rule that --close accepts.
func NotClosed(domain string, rules []webconf.Rule) (what, hint string) {
	const most = 3
	names := make([]string, len(rules))
	for i := range rules {
		names[i] = rules[i].String()
	}
	hint = "deny them with iwx-site edit --close"
	for _, r := range rules {
		if site.CheckClosed(r.Pattern) == nil {
			hint = fmt.Sprintf("iwx-site edit %s --close %s", domain, queue.Quote(r.Pattern))
			break
		}
	}
	return "the web server ignores rules that protect the site's files: " + cli.JoinAtMost(names, most), hint
}

// checkRules returns a warning for each site whose .htaccess closes paths that the web server serves
// nevertheless. With a domain, it checks only that site.
func checkRules(c *cli.Context, server *local.Server, domain string) (list []cli.Condition, err error) {
	rows, err := server.Store.Sites(c)
	if err != nil || len(rows) == 0 || render.WebServer(server) == nil {
		return nil, err
	}
	wanted, err := desired.Desired(c, server)
	if err != nil {
		return nil, err
	}
	for _, share := range desired.Health(c, wanted.Document, c.Now) {
		if share.State != nfs.OK {
			return nil, nil // it may not answer, and is reported itself
		}
	}
	for i := range rows {
		row := &rows[i]
		if row.Deleted || domain != "" && row.Domain != domain || c.Err() != nil {
			continue
		}
		settings, err := account.FindSettings(filepath.Join("/", server.Root, row.Root))
		if err != nil {
			continue // a fault of the home, which is reported itself
		}
		if rules := Ignored(&row.Spec, settings); rules != nil {
			one := cli.Condition{Kind: nodestatus.KindSites, Item: row.Domain, State: "open", Severity: cli.Warning}
			one.Detail, one.Hint = NotClosed(row.Domain, rules)
			list = append(list, one)
		}
	}
	return list, c.Err()
}
