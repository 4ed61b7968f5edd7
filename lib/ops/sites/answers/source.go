package answers

import (
	"context"
	"fmt"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// WatchSource asks a site before its files replace those of the site with another domain, which then has to deny what the
// source denies. A password or an address rule over the whole source does not count, since it keeps the public from a copy
// that is not finished. See ForecastFor and Compare.
func WatchSource(ctx context.Context, server *local.Server, source *site.Site, domain string) *Watch {
	w := WatchCopy(ctx, server, source, domain)
	if w == nil {
		return nil
	}
	s := w.sites[0]
	if target := w.stored(ctx, domain); target != nil {
		s.wasSuspended = target.Suspended
	}
	s.source = source.Domain
	s.ignoreWall()
	return w
}

// ForecastFor is Forecast for a successor with other settings. w may be nil.
func (w *Watch) ForecastFor(ctx context.Context, successor *site.Site, files Files) ([]Finding, error) {
	if w == nil || !successor.ServesFiles() {
		return nil, nil
	}
	s := *w.sites[0] // Compare needs the targets as they are.
	s.targets = lists.Map(s.targets, func(t *target) *target { return new(*t) })
	return s.forecast(ctx, w.server, *successor, files)
}

// ignoreWall drops the targets that only a rule over the whole site is known to protect. Behind such a rule, a target
// counts if it gets another status, or if a narrower rule denies it to everybody.
func (s *watched) ignoreWall() {
	front := s.targets[0]
	wall := front.was.status
	if s.unrehearsed != nil { // The running web server does not get the request for absentPath.
		wall = s.live[0].was.status
	} else if !front.isWalled() {
		return
	}
	if wall != http.StatusUnauthorized && wall != http.StatusForbidden {
		return
	}
	denied := lists.Filter(patternsOf(lostRules(s.rules, nil)), func(re *regexp.Regexp) bool { return !re.MatchString(absentPath) })
	for _, pattern := range s.before.Closed {
		if re := webconf.Compile(pattern); re != nil {
			denied = append(denied, re)
		}
	}
	for _, t := range slices.Concat(s.targets, s.live) {
		isDenied := slices.ContainsFunc(denied, func(re *regexp.Regexp) bool { return re.MatchString(t.oldPath) })
		if t.was.status == wall && !isDenied {
			t.kind = controlPage
		}
	}
}

// WatchRulesAbove compares imported sites with how an Apache would serve them that also reads the .htaccess files above
// their document roots, as cPanel's does. The sites and their files must be in place. See Foreseen.
func WatchRulesAbove(ctx context.Context, server *local.Server, imported []*site.Site) *Watch {
	w := &Watch{server: server}
	for _, one := range imported {
		top := topmostRules(server.Root, one)
		if top == "" || !one.ServesFiles() {
			continue
		}
		stored := w.stored(ctx, one.Domain)
		if stored == nil {
			continue
		}
		former := stored.Site
		former.Docroot, former.Htaccess, former.Closed = top, site.OwnHtaccess, nil
		s := &watched{before: rendered(server, former), after: asResumed(server, stored), domain: one.Domain}
		s.isEdit, s.isNewName, s.wasSuspended = true, true, stored.Suspended
		s.setTargets(ctx, server, &s.after.Site)
		s.rules, _ = contentOf(server.Root, &former)
		s.targets[0].kind = controlPage // Its former URL is another site's front page.
		s.obstacle = fmt.Errorf("no running web server reads %s", path.Join(top, ".htaccess"))
		w.sites = append(w.sites, s)
	}
	w.rehearse(ctx, beforehand)
	w.rehearse(ctx, afterwards)
	return w
}

// CompareReturning rehearses the return of a deleted site, whose files must be in place. A suspended one is only compared
// when it is resumed.
func CompareReturning(ctx context.Context, server *local.Server, former, planned *site.Site) Result {
	if former.IsParked() || former.LastServed == nil {
		return Result{}
	}
	deleted := &site.Spec{Site: *former}
	deleted.Suspended = true // Nothing serves it.
	return WatchEdits(ctx, server, []Edit{{Before: deleted, After: rendered(server, *planned)}}, nil).Foreseen()
}

// topmostRules returns the topmost directory above a site's document root that has a .htaccess file, or "". It is
// relative to the site's directory.
func topmostRules(root string, s *site.Site) (top string) {
	docroot := ServedDirectory(root, s)
	for dir := path.Dir(s.RelativeRoot()); dir != "." && !strings.HasPrefix(dir, "/"); dir = path.Dir(dir) {
		if realPath(root, s, path.Join(dir, ".htaccess")) != "" && host.Within(docroot, realPath(root, s, dir)) {
			top = dir
		}
	}
	return top
}
