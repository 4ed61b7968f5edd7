// Package templatecheck has the web server test virtual host templates, without touching its configuration.
package templatecheck

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site/supervisor"
	"iwx/lib/site/vhost"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// Run tests the named templates, or all of them if there are no names.
func Run(ctx context.Context, server *local.Server, names []string) ([]Result, error) {
	list, err := vhost.Templates(server.Root)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if slices.ContainsFunc(list, func(t vhost.Template) bool { return t.Name == name }) {
			continue
		}
		syntax := cmp.Or(render.Syntax(server), vhost.Syntaxes()[0])
		_, err := vhost.FindTemplate(server.Root, name, syntax) // its error lists the templates
		return nil, err
	}
	if len(names) > 0 {
		list = slices.DeleteFunc(list, func(t vhost.Template) bool { return !slices.Contains(names, t.Name) })
	}
	lock, err := daemon.WaitLock(ctx, server.SiteLock, sites.LockWait, "changing sites")
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	k := &checker{Server: server, ctx: ctx, webs: map[string]*vhost.Server{}}
	if k.rows, err = server.Store.Sites(ctx); err != nil {
		return nil, err
	}

	// Choose a web server for each syntax, preferably the one that serves the sites. Its own configuration
	// must be valid, or it cannot test anything.
	webs := vhost.Find(server.Root)
	if configured := render.WebServer(server); configured != nil {
		webs = slices.Insert(webs, 0, configured)
	}
	for _, web := range webs {
		if k.webs[web.Syntax] != nil || !slices.ContainsFunc(list, func(t vhost.Template) bool { return t.Syntax == web.Syntax }) {
			continue
		}
		k.webs[web.Syntax] = web
		if err := web.TestConfig(ctx); err != nil {
			return nil, fault.Hint(fmt.Errorf("cannot test templates: %s fails its own configuration test: %w", web.Name, err), "fix its configuration first")
		}
	}
	var results []Result
	for i := range list {
		more, err := k.check(&list[i])
		if err != nil {
			return nil, err
		}
		results = append(results, more...)
	}
	return results, nil
}

// Result is a test of a template with one kind of site.
type Result struct {
	Template *vhost.Template
	Of       string             // what it was rendered for
	State    condition.Severity // Warning: it does not protect the site or its neighbours; Unknown: there is no web server to test it
	Message  string             // of the web server, or of the template
	Hint     string             // of the error
}

// ended returns the test with its result: failed if there is an error, ok if a web server has tested the
// virtual host, and else unknown.
func (t Result) ended(err error, tested bool) Result {
	switch {
	case err != nil:
		t.State, t.Message, t.Hint = condition.Failed, oneLine(err), fault.HintOf(err)
	case tested:
		t.State = condition.OK
	default:
		t.State = condition.Unknown
	}
	return t
}

// oneLine returns the text of an error on one line.
func oneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }

// checker tests templates.
type checker struct {
	*local.Server
	ctx  context.Context
	rows []state.SiteRow
	webs map[string]*vhost.Server // that test, by the syntax of their templates
}

// check returns the results of testing one template: with a sample site of each kind, with attacks on a
// sample, and with all sites that use it. Without a web server for its syntax, it only renders the template.
func (k *checker) check(t *vhost.Template) ([]Result, error) {
	web := k.webs[t.Syntax]
	if err := atomicfile.MkdirAll(k.Run, 0o700); err != nil {
		return nil, err
	}
	scratch, err := os.MkdirTemp(k.Run, "template-*")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(scratch)
	try := func(name string, changes []vhost.Change) error {
		dir := filepath.Join(scratch, "of-"+name)
		if err := os.Mkdir(dir, 0o700); err != nil {
			return err
		}
		return web.TestChanges(k.ctx, dir, changes)
	}

	user := "nobody"
	if web != nil { // the user of its workers exists
		if user, _, err = web.Group(); err != nil {
			return nil, err
		}
	}
	samples, err := vhost.Samples(scratch, user, k.Now())
	if err != nil {
		return nil, err
	}
	var results []Result
	for _, s := range samples {
		text, err := t.Render(s.Fields)
		if err == nil && web != nil {
			err = try(s.Name, []vhost.Change{{Domain: s.Domain, Text: text}})
		}
		results = append(results, Result{Template: t, Of: s.Name}.ended(err, web != nil))
	}
	// If all samples fail with the same message, report that once.
	first := results[0]
	if first.State == condition.Failed && !slices.ContainsFunc(results, func(t Result) bool { return t.State != first.State || t.Message != first.Message }) {
		first.Of = "any site"
		return []Result{first}, k.ctx.Err()
	}

	// Attack a sample site, to find out what the template leaves open.
	if web != nil && !slices.ContainsFunc(results, func(t Result) bool { return t.State == condition.Failed }) {
		attacked := func(of string, open []string, err error) {
			one := Result{Template: t, Of: of, State: condition.OK}
			if err != nil {
				one.State, one.Message, one.Hint = condition.Unknown, oneLine(err), fault.HintOf(err)
			} else if len(open) > 0 {
				one.State, one.Message = condition.Warning, "it exposes "+strings.Join(open, "; ")
			}
			results = append(results, one)
		}
		open, err := web.Exposures(k.ctx, t)
		attacked("attacks", open, err)
		if k.usesOwn(t) {
			open, err := web.OwnExposures(k.ctx, t, supervisor.TryApache)
			attacked("attacks, own Apache", open, err)
		}
	}

	// Test it with all sites that use it.
	rows := SitesUsing(k.rows, t.Name)
	if t.Syntax != render.Syntax(k.Server) || len(rows) == 0 {
		return results, k.ctx.Err()
	}
	var changes []vhost.Change
	for i := range rows {
		text, failed := t.Render(vhost.FieldsOf(k.Root, &rows[i].Site))
		if failed != nil {
			err = fmt.Errorf("site %s: %w", rows[i].Domain, failed)
			break
		}
		changes = append(changes, vhost.Change{Domain: rows[i].Domain, Text: text})
	}
	if err == nil {
		err = try("sites", changes)
	}
	sites := Result{Template: t, Of: human.Count(len(rows), "site", "sites")}
	return append(results, sites.ended(err, true)), k.ctx.Err()
}

// usesOwn reports whether the template serves sites with --htaccess own, or would serve new ones.
func (k *checker) usesOwn(t *vhost.Template) bool {
	hasOwn := slices.ContainsFunc(SitesUsing(k.rows, t.Name), func(s state.SiteRow) bool { return s.HasOwnApache() })
	forNew := render.DefaultsToOwn(k.Server, render.WebServer(k.Server), t.Name)
	return t.Syntax == render.Syntax(k.Server) && strings.Contains(t.Text, ".Own") && (hasOwn || forNew)
}

// SitesUsing returns the sites that use a template, without those that are being deleted.
func SitesUsing(rows []state.SiteRow, template string) []state.SiteRow {
	return slices.DeleteFunc(slices.Clone(rows), func(s state.SiteRow) bool { return s.Deleted || s.Template != template })
}
