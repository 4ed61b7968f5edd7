// Package needs finds out whether all servers of the cluster have what sites need: modules of the web server, a version of
// PHP-FPM with its extensions, BIND, and an SSH server. It changes nothing.
package needs

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/prereq"
	"iwx/lib/local"
	"iwx/lib/ops/sites/drift"
	"iwx/lib/ops/sites/sitecheck"
	"iwx/lib/site"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/site/webmodule"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// needs lists what a change needs on every server.
type needs struct {
	web      string               // the web server, "" for none
	syntax   string               // of its configuration
	modules  map[string]site.Spec // by module of the web server: a site that needs it
	php      string               // a site whose programs PHP-FPM runs, "" for none
	fpm      map[string]site.Spec // by part of PHP-FPM, see phpfpm.Installed: a site that needs it
	zones    bool                 // there are new zones
	sftp     bool                 // users of sites log in
	own      string               // a site with --htaccess own, "" for none
	isolated bool                 // one of those runs its Apache
	cached   string               // a site with a page cache, "" for none
	limited  string               // a site with limits, "" for none
}

// askLimit is how long a change waits for nodes to report what they have.
const askLimit = 30 * time.Second

// Check fails if a server lacks a module of the web server or a part of PHP that the sites need. web is the
// manager's web server, nil for none, and zones says that the sites get new DNS zones. A server without BIND
// or SFTP only causes a warning, since the other servers provide them.
func Check(ctx context.Context, server *local.Server, web *vhost.Server, specs []site.Spec, zones bool) (warnings []string, err error) {
	need, err := needsOf(server, web, specs)
	if err != nil {
		return nil, err
	}
	need.zones = zones
	return need.check(ctx, server)
}

// needsOf returns what the sites need. It fails if this server lacks a part of PHP-FPM for them.
func needsOf(server *local.Server, web *vhost.Server, specs []site.Spec) (*needs, error) {
	need := &needs{modules: map[string]site.Spec{}, fpm: map[string]site.Spec{}}
	if web != nil {
		need.web, need.syntax = web.Name, web.Syntax
	}
	for _, spec := range specs {
		if spec.Deleted {
			continue
		}
		if spec.Htaccess == site.OwnHtaccess {
			need.own, need.isolated = spec.Domain, need.isolated || spec.HasOwnApache() && !spec.Suspended
		}
		if spec.InForce.OfProcesses() != (site.Limits{}) && !spec.Suspended {
			need.limited = spec.Domain
		}
		if spec.UsesVarnish() && (spec.Cache > 0 || spec.Shield) { // The status reports a node that cannot limit logins.
			need.cached = spec.Domain
		}
		need.sftp = need.sftp || len(spec.Keys) > 0 || spec.Password != ""
		if web == nil {
			continue
		}
		if err := phpfpm.Check(server.Root, &spec); err != nil {
			return nil, fault.Hint(fault.Errorf("site %s: %w", spec.Domain, err), "install it on every server: iwx-queue run --baseline -- %s", fault.HintOf(err))
		}
		for _, part := range phpfpm.Needs(&spec) {
			need.fpm[part] = spec
		}
		for _, n := range webmodule.Needs(need.syntax, spec.VHost) {
			need.modules[n.Module] = spec
		}
		if !spec.Suspended && webmodule.RunsFPM(need.syntax, spec.VHost) {
			need.php = spec.Domain
		}
	}
	if need.isolated {
		if err := unit.CheckApache(server.Root); err != nil {
			return nil, fault.Errorf("site %s: %w", need.own, err)
		}
	}
	if need.cached != "" && !unit.HasVarnish() {
		return nil, need.lacksVarnish(server.Identity.Name)
	}
	return need, nil
}

func (need *needs) lacksVarnish(server string) error {
	return fault.Hint(fault.New(fault.Failed, "site %s on %s: the page cache is not installed", need.cached, server),
		"iwx-cluster-setup enable cache\nor do without it: --cache none")
}

// checkOwn fails if a node cannot run a site's own Apache or cache its pages, by its last report.
func (need *needs) checkOwn(n *cluster.Node) error {
	switch {
	case need.cached != "" && n.Status.Sites != nil && n.Status.Sites.NoVarnish:
		return need.lacksVarnish(n.Name)
	case need.isolated && n.Status.Sites != nil && n.Status.Sites.NoOwnApache != "":
		what, remedy, _ := strings.Cut(n.Status.Sites.NoOwnApache, "; ")
		return fault.Hint(fault.New(fault.Failed, "site %s on %s: %s", need.own, n.Name, what), "on %s: %s", n.Name, remedy)
	}
	return nil
}

// unenforced returns a warning if some servers cannot enforce the limits of a site.
func (need *needs) unenforced(s *local.Server, nodes []cluster.Node) []string {
	var names []string
	if !unit.On(s.Root, nil).HasSystemd() {
		names = append(names, s.Identity.Name)
	}
	for i := range nodes {
		if report := nodes[i].Status.Sites; report != nil && report.NoLimits {
			names = append(names, nodes[i].Name)
		}
	}
	if need.limited == "" || names == nil {
		return nil
	}
	return []string{fmt.Sprintf("the limits of %s have no effect on %s: they need systemd", need.limited, human.JoinAtMost(names, 5))}
}

// check compares the needs with the manager and with the reports of the nodes. It fails if a server lacks PHP
// or a module of the web server. It returns warnings for missing BIND or SFTP.
func (need *needs) check(ctx context.Context, s *local.Server) (warnings []string, err error) {
	var wrong fault.List
	// add records what a server lacks: PHP as an error, the rest as warnings.
	add := func(server string, lacking []site.MissingPrerequisite) {
		for _, l := range need.relevant(lacking) {
			if l.Name == prereq.NamePHP {
				wrong.Add(fault.Hint(fault.New(fault.Failed, "site %s on %s: %s", need.php, server, l.Detail), "on %s: %s", server, l.Remedy))
			} else {
				warnings = append(warnings, fmt.Sprintf("%s: %s; on that server: %s", server, l.Detail, l.Remedy))
			}
		}
	}
	if need.php != "" || need.zones {
		lacking, err := drift.MissingPrerequisites(ctx, s)
		if err != nil {
			return nil, err
		}
		isSFTP := func(l site.MissingPrerequisite) bool { return l.Name == prereq.NameSFTP } // sftp.Put warns of that here
		add(s.Identity.Name, slices.DeleteFunc(lacking, isSFTP))
	}

	// The last report of a node may be an hour old. Ask those again that lacked something.
	nodes, err := s.Store.Statuses(ctx)
	if err != nil {
		return nil, err
	}
	warnings = append(warnings, need.unenforced(s, nodes)...)
	for i := range nodes {
		if n := &nodes[i]; n.QueueState() == cluster.StateUnreachable {
			wrong.Add(need.checkOwn(n))
		}
	}
	nodes = slices.DeleteFunc(nodes, func(n cluster.Node) bool {
		modules, parts := need.lacks(&n)
		return n.QueueState() == cluster.StateUnreachable || need.checkOwn(&n) == nil && (n.Status.Sites == nil ||
			modules == nil && parts == nil && len(need.relevant(n.Status.Sites.MissingPrerequisites)) == 0)
	})
	if len(nodes) == 0 {
		return warnings, wrong.Join()
	}
	answers, err := sitecheck.Ask(ctx, s, &sitecheck.Servers{Nodes: nodes}, askLimit)
	if err != nil {
		return nil, err
	}
	for _, a := range answers {
		wrong.Add(need.checkOwn(a.Node))
		modules, parts := need.lacks(a.Node)
		if modules != nil {
			wrong.Add(fault.Hint(fault.New(fault.Failed, "%s on node %s is missing %s, which the virtual host of %s needs", need.web, a.Server, strings.Join(modules, ", "), need.modules[modules[0]].Domain),
				"iwx-queue add --node %s -- sh -c '%s'", a.Server, webmodule.Enable(need.web, modules...)))
		}
		for _, part := range parts {
			err := phpfpm.Missing(part)
			wrong.Add(fault.Hint(fault.New(fault.Failed, "site %s on %s: %w", need.fpm[part].Domain, a.Server, err), "on %s: %s", a.Server, fault.HintOf(err)))
		}
		if a.Node.Status.Sites != nil {
			add(a.Server, a.Node.Status.Sites.MissingPrerequisites)
		}
	}
	return warnings, wrong.Join()
}

// hasPHP reports whether a node can run sites that need a part of PHP-FPM.
func hasPHP(n *cluster.Node, part string) bool {
	has := n.Status.Sites.PHP
	return slices.Contains(has, part) || phpfpm.Has(has, part)
}

// lacks returns the modules of the web server and the parts of PHP-FPM that a node lacks. It leaves out
// what the node has not reported. A node without any PHP-FPM reports that in MissingPrerequisites.
func (need *needs) lacks(n *cluster.Node) (modules, parts []string) {
	if n.Status.Sites == nil {
		return nil, nil
	}
	if has := n.Status.Sites.Modules[need.web]; len(has) > 0 {
		modules = lists.Filter(slices.Sorted(maps.Keys(need.modules)), func(module string) bool { return !webmodule.Lists(need.syntax, has, module) })
	}
	if len(n.Status.Sites.PHP) > 0 {
		parts = lists.Filter(slices.Sorted(maps.Keys(need.fpm)), func(part string) bool { return !hasPHP(n, part) })
	}
	return modules, parts
}

// relevant returns the part of lacking that this change needs.
func (need *needs) relevant(lacking []site.MissingPrerequisite) []site.MissingPrerequisite {
	needed := map[string]bool{prereq.NamePHP: need.php != "", prereq.NameDNS: need.zones, prereq.NameSFTP: need.sftp}
	return lists.Filter(lacking, func(l site.MissingPrerequisite) bool { return needed[l.Name] })
}

// NewestPHP returns the newest version of PHP whose sites all servers can run, "" if there is none.
func NewestPHP(ctx context.Context, server *local.Server) (string, error) {
	onManager := phpfpm.Installed(server.Root)
	nodes, err := server.Store.Statuses(ctx)
	if err != nil || len(onManager) == 0 {
		return "", err
	}
	nodes = slices.DeleteFunc(nodes, func(n cluster.Node) bool { return n.QueueState() == cluster.StateUnreachable })
	someNodeLacks := func(version string) bool {
		return slices.ContainsFunc(nodes, func(n cluster.Node) bool { return n.Status.Sites == nil || !hasPHP(&n, version) })
	}
	if !someNodeLacks(onManager[0]) {
		return onManager[0], nil
	}

	// The last reports may be an hour old. Ask the nodes again, and choose among the versions of all servers.
	answers, err := sitecheck.Ask(ctx, server, &sitecheck.Servers{Nodes: nodes}, askLimit)
	if err != nil {
		return "", err
	}
	versions := slices.Clone(onManager)
	nodes = nil
	for _, a := range answers {
		if a.Node.Status.Sites != nil {
			nodes, versions = append(nodes, *a.Node), append(versions, a.Node.Status.Sites.PHP...)
		}
	}
	versions = slices.DeleteFunc(versions, func(part string) bool {
		return site.CheckPHP(part) != nil || !phpfpm.Has(onManager, part) || someNodeLacks(part)
	})
	return phpfpm.Newest(versions), nil
}
