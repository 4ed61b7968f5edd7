package answers

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"slices"

	"iwx/lib/local"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Edit is a site before and after a change that leaves its files alone. Before is another site if After begins to serve
// files of that one.
type Edit struct {
	Before, After *site.Spec
	IsServed      bool // a third site already serves the whole document root of After
}

// WatchEdits rehearses a change of settings; see Foreseen. It makes no request for an edit that alters no configuration.
// Of the imports, which have had a rehearsal of their own, it only watches the front pages.
func WatchEdits(ctx context.Context, server *local.Server, edits []Edit, imports []Import) *Watch {
	if len(edits)+len(imports) == 0 || render.WebServer(server) == nil {
		return nil
	}
	w := &Watch{server: server}
	for _, edit := range edits {
		w.watchEdit(ctx, edit)
	}
	for _, imported := range imports {
		s := &watched{before: imported.Site, after: imported.Site, domain: imported.Site.Domain, isEdit: true}
		s.imported, s.unrehearsed = &imported, errors.New("iwx has not made its old virtual host")
		s.targets = []*target{{kind: frontPage, oldPath: "/", newPath: "/"}}
		w.sites = append(w.sites, s)
	}
	if len(w.sites) == 0 {
		return nil
	}
	if _, stopped := runningWebServer(server); stopped != nil {
		for _, s := range w.sites {
			s.unrehearsed, s.obstacle = stopped, stopped
		}
	}
	w.rehearse(ctx, beforehand)
	w.rehearse(ctx, afterwards)
	return w
}

// watchEdit adds the site of an edit, unless its visitors get the same as before.
func (w *Watch) watchEdit(ctx context.Context, edit Edit) {
	server := w.server
	isSameSite := edit.Before.Domain == edit.After.Domain
	if edit.After.Redirect != "" || isSameSite && edit.After.Suspended {
		return
	}
	s := &watched{domain: edit.After.Domain, isEdit: true, isNewName: !isSameSite}
	s.before, s.after = AsLastServed(server, edit.Before), asResumed(server, edit.After)
	s.obstacle = cmp.Or(whyNotAsked(&edit.Before.Site), whyNotAsked(&edit.After.Site))
	if !isSameSite || s.changesConfiguration(server.Root) {
		s.setTargets(ctx, server, &s.after.Site)
	}
	if edit.IsServed {
		s.targets = lists.Filter(s.targets, func(t *target) bool { return !t.wasAbove })
	}
	if isSameSite {
		certain := slices.Concat(recordedTargets(server.Root, &edit.Before.Site, &s.after.Site),
			newVariables(server.Root, &s.before.Site, &s.after.Site))
		if s.targets == nil && certain != nil {
			s.targets = []*target{{kind: controlPage, newPath: "/"}}
		}
		s.targets = append(s.targets, certain...)
		s.hasRules = s.hasRules || certain != nil
	}
	if s.targets != nil {
		s.targets = withAliases(s.targets, &s.before.Site, &s.after.Site)
		w.sites = append(w.sites, s)
	}
}

// changesConfiguration reports whether an edit changes what the web server, the site's own Apache or its programs get.
func (s *watched) changesConfiguration(root string) bool {
	before, after := vhost.FieldsOf(root, &s.before.Site), vhost.FieldsOf(root, &s.after.Site)
	changesOwnApache := s.after.HasOwnApache() && !reflect.DeepEqual(withoutNames(before), withoutNames(after))
	return s.before.VHost != s.after.VHost || changesOwnApache || s.changesPrograms()
}

// withoutNames returns the fields that an own Apache uses, in a form that can be compared. A stored site has nil for
// each empty list.
func withoutNames(f vhost.Fields) vhost.Fields {
	f.Aliases, f.Names, f.Closed, f.Challenges = nil, nil, nil, ""
	f.Index = append([]string(nil), f.Index...)
	return f
}

// changesPrograms reports whether an edit changes the configuration of PHP or of the web application.
func (s *watched) changesPrograms() bool {
	before, after := s.before, s.after
	return before.Pool != after.Pool || before.Localhost != after.Localhost ||
		!slices.Equal(before.PHPSettings, after.PHPSettings) || undoApplication(&before.Site, &after.Site) != nil
}

// mayChangePrograms reports whether the real programs may answer differently after an edit that has been rehearsed.
func (s *watched) mayChangePrograms() bool {
	losesName := slices.ContainsFunc(s.before.Aliases, func(name string) bool { return !slices.Contains(s.after.Aliases, name) })
	if s.changesPrograms() || s.before.Proxy != s.after.Proxy || losesName { // A program may redirect to that name.
		return true
	}
	front := s.targets[0]
	was, is := front.was, front.is
	return front.kind == frontPage && (was.status != is.status || was.last != is.last || was.program != is.program)
}

// AsLastServed returns the version of a site that visitors got last, which for a parked one is from before that.
func AsLastServed(server *local.Server, stored *site.Spec) *site.Spec {
	last := stored.LastServed
	if !stored.IsParked() || last == nil || last.VHost == "" {
		return asResumed(server, stored)
	}
	served := *stored
	served.Domain, served.Aliases, served.Certificate = last.Domain, last.Aliases, last.Certificate
	served.Settings, served.VHost = last.Settings, last.VHost
	return &served
}

// asResumed returns a site as it is served once it is not suspended.
func asResumed(server *local.Server, stored *site.Spec) *site.Spec {
	if !stored.Suspended {
		spec := *stored
		return &spec
	}
	spec := rendered(server, stored.Site)
	spec.Pool = stored.Pool
	return spec
}

// rendered returns a site with the virtual host that it has while it is not suspended.
func rendered(server *local.Server, s site.Site) *site.Spec {
	s.Suspended = false
	text, _ := render.VHost(server, render.WebServer(server), &s) // Without a text, the rehearsal fails.
	return &site.Spec{Site: s, VHost: text}
}

// ServedDirectory returns the real path of a site's document root, or "" if that does not exist.
func ServedDirectory(root string, s *site.Site) string { return realPath(root, s, s.RelativeRoot()) }

// Overlap reports whether two results of ServedDirectory have files in common.
func Overlap(a, b string) bool { return a != "" && b != "" && (host.Within(a, b) || host.Within(b, a)) }
