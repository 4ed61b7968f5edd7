package sitetool

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site"
	"iwx/lib/site/supervisor"
	"iwx/lib/site/vhost"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

type templateCheckVerb struct {
	cli.Output
	Names []string `arg:"" optional:"" name:"name" complete:"template" help:"Templates to test (default: all)."`
}

// Run has the web server test the virtual hosts that the templates make for sample sites and for
// the sites that use them, and attacks a sample. It touches nothing that the web server reads. The
// exit code is 3 when a test fails.
func (v *templateCheckVerb) Run(c *cli.Context, server *local.Server) error {
	list, err := vhost.Templates(server.Root)
	if err != nil {
		return err
	}
	for _, name := range v.Names {
		if slices.ContainsFunc(list, func(t vhost.Template) bool { return t.Name == name }) {
			continue
		}
		syntax := render.Syntax(server)
		if syntax == "" {
			syntax = vhost.Syntaxes()[0]
		}
		_, err := vhost.FindTemplate(server.Root, name, syntax) // its error lists the templates
		return err
	}
	if len(v.Names) > 0 {
		list = slices.DeleteFunc(list, func(t vhost.Template) bool { return !slices.Contains(v.Names, t.Name) })
	}
	lock, err := daemon.WaitLock(c, server.SiteLock, sites.LockWait, "changing sites")
	if err != nil {
		return err
	}
	defer lock.Close()
	k := &templateChecker{Server: server, ctx: c, webs: map[string]*vhost.Server{}}
	if k.rows, err = server.Store.Sites(c); err != nil {
		return err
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
		if err := web.TestConfig(c); err != nil {
			return fault.Hint(fmt.Errorf("cannot test templates: %s fails its own configuration test: %w", web.Name, err), "fix its configuration first")
		}
	}
	var results []templateTest
	for i := range list {
		more, err := k.check(&list[i])
		if err != nil {
			return err
		}
		results = append(results, more...)
	}
	return showResults(c, v.Output, results)
}

// templateTest is a test of a template with one kind of site.
type templateTest struct {
	template *vhost.Template
	of       string             // what it was rendered for
	state    condition.Severity // Warning: it does not protect the site or its neighbours; Unknown: there is no web server to test it
	message  string             // of the web server, or of the template
	hint     string             // of the error
}

// ended returns the test with its result: failed if there is an error, ok if a web server has tested the
// virtual host, and else unknown.
func (t templateTest) ended(err error, tested bool) templateTest {
	switch {
	case err != nil:
		t.state, t.message, t.hint = condition.Failed, oneLine(err), fault.HintOf(err)
	case tested:
		t.state = condition.OK
	default:
		t.state = condition.Unknown
	}
	return t
}

// oneLine returns the text of an error on one line.
func oneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }

// templateChecker tests templates.
type templateChecker struct {
	*local.Server
	ctx  *cli.Context
	rows []state.SiteRow
	webs map[string]*vhost.Server // that test, by the syntax of their templates
}

// check returns the results of testing one template: with a sample site of each kind, with attacks on a
// sample, and with all sites that use it. Without a web server for its syntax, it only renders the template.
func (k *templateChecker) check(t *vhost.Template) ([]templateTest, error) {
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
	samples, err := vhost.Samples(scratch, user, k.ctx.Now())
	if err != nil {
		return nil, err
	}
	var results []templateTest
	for _, s := range samples {
		text, err := t.Render(s.Fields)
		if err == nil && web != nil {
			err = try(s.Name, []vhost.Change{{Domain: s.Domain, Text: text}})
		}
		results = append(results, templateTest{template: t, of: s.Name}.ended(err, web != nil))
	}
	// If all samples fail with the same message, report that once.
	first := results[0]
	if first.state == condition.Failed && !slices.ContainsFunc(results, func(t templateTest) bool { return t.state != first.state || t.message != first.message }) {
		first.of = "any site"
		return []templateTest{first}, k.ctx.Err()
	}

	// Attack a sample site, to find out what the template leaves open.
	if web != nil && !slices.ContainsFunc(results, func(t templateTest) bool { return t.state == condition.Failed }) {
		attacked := func(of string, open []string, err error) {
			one := templateTest{template: t, of: of, state: condition.OK}
			if err != nil {
				one.state, one.message, one.hint = condition.Unknown, oneLine(err), fault.HintOf(err)
			} else if len(open) > 0 {
				one.state, one.message = condition.Warning, "it exposes "+strings.Join(open, "; ")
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
	rows := sitesUsing(k.rows, t.Name)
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
	sites := templateTest{template: t, of: human.Count(len(rows), "site", "sites")}
	return append(results, sites.ended(err, true)), k.ctx.Err()
}

// usesOwn reports whether the template serves sites with --htaccess own, or would serve new ones.
func (k *templateChecker) usesOwn(t *vhost.Template) bool {
	hasOwn := slices.ContainsFunc(sitesUsing(k.rows, t.Name), func(s state.SiteRow) bool { return s.HasOwnApache() })
	return t.Syntax == render.Syntax(k.Server) && strings.Contains(t.Text, ".Own") && (hasOwn || k.Config.Site.Htaccess == site.OwnHtaccess)
}

// trial is a result as an earlier version had it in JSON.
type trial struct {
	Template string `json:"template"`
	Syntax   string `json:"syntax"`
	With     string `json:"with"`
	State    string `json:"state"`
	Error    string `json:"error"`
}

// trials converts the results for the JSON key "trials", which an earlier version printed and scripts may
// read. That version had other words for the states, and no warnings.
func trials(results []templateTest) []trial {
	words := map[condition.Severity]string{condition.OK: "fine", condition.Failed: "fails", condition.Unknown: "untested"}
	var list []trial
	for _, t := range results {
		if word := words[t.state]; word != "" {
			list = append(list, trial{t.template.Name, t.template.Syntax, t.of, word, t.message})
		}
	}
	return list
}

// showResults prints the results of template check as a table, for people below a line that sums them up.
// Their hints follow on standard error, each once. The exit code is 3 if a test has failed.
func showResults(c *cli.Context, o cli.Output, results []templateTest) error {
	templatesIn := func(state condition.Severity) (names []string) {
		for _, t := range results {
			if name := t.template.String(); t.state == state && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
		return names
	}
	failing, unprotected, untested := templatesIn(condition.Failed), templatesIn(condition.Warning), templatesIn(condition.Unknown)
	if o.Human() {
		verdict := "all templates passed"
		switch {
		case len(failing) > 0:
			verdict = fmt.Sprintf("the web server rejects the virtual hosts of %s", human.JoinAtMost(failing, 5))
		case len(unprotected) > 0:
			verdict = fmt.Sprintf("sites are not protected by %s", human.JoinAtMost(unprotected, 5))
		case len(untested) > 0:
			verdict = fmt.Sprintf("the templates passed, but these could not be tested here: %s", human.JoinAtMost(untested, 5))
		}
		c.Printf("%s\n", verdict)
	}
	levels := map[condition.Severity]human.Level{condition.OK: human.Good, condition.Failed: human.Bad, condition.Unknown: human.Warn, condition.Warning: human.Warn}
	table := cli.Table[templateTest]{Singular: "result", Plural: "results", LegacyFields: map[string]any{"trials": trials(results)}, Columns: []cli.Column[templateTest]{
		{Name: "template", Value: func(t templateTest) any { return t.template.Name }},
		{Name: "syntax", Value: func(t templateTest) any { return t.template.Syntax }},
		{Name: "with", Value: func(t templateTest) any { return t.of }},
		{Name: "state", Value: func(t templateTest) any { return human.Mark{Text: t.state.String(), Level: levels[t.state]} }},
		{Name: "error", Value: func(t templateTest) any { return t.message }, OmitIfEmpty: true, Wrap: true},
	}}
	if err := table.Write(c, o, results); err != nil {
		return err
	}
	printed := map[string]bool{}
	for _, t := range results {
		if !printed[t.hint] {
			c.Hint(t.hint)
			printed[t.hint] = true
		}
	}
	if len(failing) == 0 {
		return nil
	}
	return cli.Exit(fault.Unhealthy)
}
