// Package answers judges a change of sites by what their visitors get. It requests URLs before and after the change, and
// reports what the change opens or breaks.
//
// One rule decides when: whenever a site's rendered configuration or its files are about to be replaced, or a suspended
// site or a new name begins to serve existing files.
//
// The first comparison is a rehearsal, in which a second web server serves the real files and runs none of the site's
// scripts. It needs no visitor to see the change. The running web server is then asked what only the real programs can
// tell, such as whether the front page works. It gets all requests if no rehearsal is possible.
//
// The text of .htaccess and of templates only suggests which URLs to request, and the web server's answers decide. A URL
// that fails before the change says nothing about the change.
package answers

import (
	"context"
	"net/netip"
	"slices"

	"iwx/lib/local"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Watch has the answers from before a change. A nil Watch compares nothing.
type Watch struct {
	server *local.Server
	sites  []*watched
	asked  bool // the running web server got requests before the change
}

// watched is one site of a Watch. Its versions are as visitors would get them, even if it is suspended.
type watched struct {
	before, after *site.Spec // after is nil until the change is known
	domain        string     // of the site after the change
	isEdit        bool       // its files stay the same
	isNewName     bool       // before is another site
	source        string     // the domain of that site, if its files replace those of an existing one
	imported      *Import    // nil unless it replaces an existing virtual host
	wasSuspended  bool
	hasRules      bool                     // it seems to protect something
	rules         map[ruleKey]webconf.Rule // of its files before they were replaced

	targets     []*target // with the replies of the rehearsal; the front page comes first
	unrehearsed error     // why those replies do not count

	live     []*target // with the replies of the running web server
	obstacle error     // why that cannot be asked
	failure  string    // why its web application has not passed its trial after the change
}

// setTargets finds what to request of a site that will be like after.
func (s *watched) setTargets(ctx context.Context, server *local.Server, after *site.Site) {
	template := rulesOfTemplate(server, s.before)
	s.targets = findTargets(ctx, server.Root, &s.before.Site, after, template)
	s.hasRules = template.restricts || slices.ContainsFunc(s.targets[1:], func(t *target) bool { return !t.speculative })
}

// mustLookSame reports whether another front page would mean that the site is broken, even if that page works.
func (s *watched) mustLookSame() bool { return s.imported != nil && !s.imported.MayMove }

// setAfter sets the version of a site after its files have been replaced.
func (s *watched) setAfter(server *local.Server, stored *site.Spec) {
	s.after = asResumed(server, stored)
	if s.obstacle == nil {
		s.obstacle = whyNotAsked(&stored.Site)
	}
}

// WatchFiles asks before an operation that replaces files or databases of sites.
func WatchFiles(ctx context.Context, server *local.Server, list ...*site.Site) *Watch {
	w := &Watch{server: server}
	for _, s := range list {
		if stored := w.stored(ctx, s.Domain); stored != nil {
			w.watchFiles(ctx, stored)
		}
	}
	w.begin(ctx)
	return w
}

// WatchCopy asks before a site is copied to a new domain, since its rules may depend on its name.
func WatchCopy(ctx context.Context, server *local.Server, original *site.Site, domain string) *Watch {
	w := &Watch{server: server}
	stored := w.stored(ctx, original.Domain)
	if stored == nil {
		return nil
	}
	s := w.watchFiles(ctx, stored)
	if s == nil || !s.hasRules {
		return nil
	}
	s.domain, s.isNewName, s.wasSuspended = domain, true, false
	w.begin(ctx)
	return w
}

// watchFiles adds a site whose files will be replaced. It returns nil if nothing serves sites.
func (w *Watch) watchFiles(ctx context.Context, stored *site.Spec) *watched {
	if render.WebServer(w.server) == nil {
		return nil
	}
	s := &watched{before: AsLastServed(w.server, stored), domain: stored.Domain, wasSuspended: stored.Suspended}
	s.obstacle = whyNotAsked(&stored.Site)
	s.setTargets(ctx, w.server, &s.before.Site)
	s.rules, _ = contentOf(w.server.Root, &s.before.Site)
	w.sites = append(w.sites, s)
	return s
}

// begin makes the requests before files are replaced.
func (w *Watch) begin(ctx context.Context) {
	_, stopped := runningWebServer(w.server)
	for _, s := range w.sites {
		if stopped != nil && !s.hasRules {
			s.unrehearsed = stopped
		}
	}
	w.rehearse(ctx, beforehand)
	w.AskBefore(ctx)
}

// stored returns the site with a domain, or nil if it is gone.
func (w *Watch) stored(ctx context.Context, domain string) *site.Spec {
	row, err := w.server.Store.SiteNamed(context.WithoutCancel(ctx), domain)
	if err != nil {
		w.server.Warnf("site %s: cannot compare its answers: %s", domain, fault.Message(err))
	}
	if row == nil || row.Deleted {
		return nil
	}
	return &row.Spec
}

// side is one of the two versions in a comparison.
type side bool

const (
	beforehand side = false
	afterwards side = true
)

// inquiry returns the questions for one version of the site, whose replies go into the targets.
func (s *watched) inquiry(version side, targets []*target) *inquiry {
	if version == beforehand {
		in := &inquiry{spec: s.before, names: s.before.Names()}
		for _, t := range targets {
			if t.oldPath != "" {
				q := question{path: t.oldPath, file: t.isFile(), title: s.mustLookSame(), reply: &t.was}
				in.questions = append(in.questions, q)
			}
		}
		return in
	}
	// A redirect may still lead to an alias that was removed. The names of another site stay with that.
	in := &inquiry{spec: s.after, names: s.after.Names()}
	if !s.isNewName {
		in.names = slices.Concat(s.before.Names(), in.names)
	}
	for i, t := range targets {
		if i == 0 || t.wasProtected() {
			q := question{name: t.name, path: t.newPath, file: t.isFile(), title: s.mustLookSame(), reply: &t.is}
			in.questions = append(in.questions, q)
		}
	}
	return in
}

// rehearse has a second web server answer for one version of the sites.
func (w *Watch) rehearse(ctx context.Context, version side) {
	var inquiries []*inquiry
	sites := map[*inquiry]*watched{}
	for _, s := range w.sites {
		if s.unrehearsed != nil {
			continue
		}
		if in := s.inquiry(version, s.targets); len(in.questions) > 0 {
			inquiries = append(inquiries, in)
			sites[in] = s
		}
	}
	for in, err := range rehearse(ctx, w.server, inquiries) {
		sites[in].unrehearsed = err
	}
}

// AskBefore asks the running web server what a rehearsal cannot tell. After WatchEdits, call it before the change.
func (w *Watch) AskBefore(ctx context.Context) {
	if w == nil {
		return
	}
	var inquiries []*inquiry
	for _, s := range w.sites {
		s.live = s.liveTargets()
		in := s.inquiry(beforehand, s.live)
		if s.imported != nil {
			in.at = s.imported.At
		}
		if s.obstacle == nil && len(in.questions) > 0 {
			inquiries = append(inquiries, in)
		}
	}
	w.asked = len(inquiries) > 0
	ask(ctx, w.server, inquiries, false)
}

// liveTargets returns copies of the targets that the running web server has to answer for.
func (s *watched) liveTargets() (live []*target) {
	rehearsed := s.unrehearsed == nil
	if rehearsed && (s.isNewName || s.isEdit && !s.mayChangePrograms()) {
		return nil
	}
	for i, t := range s.targets {
		reachesProgram := t.was.program != "" || t.is.program != ""
		if t.mustNotRun {
			continue
		}
		if rehearsed && i > 0 && (!reachesProgram || t.name != "" || t.speculative && t.kind != valuableFile) {
			continue
		}
		again := *t
		if !t.recorded {
			again.was = reply{}
		}
		again.is = reply{}
		live = append(live, &again)
	}
	return live
}

// askAfter asks the running web server for the URLs that were protected or working.
func (w *Watch) askAfter(ctx context.Context) {
	var inquiries []*inquiry
	sites := map[*inquiry]*watched{}
	for _, s := range w.sites {
		telling := lists.Filter(s.live, func(t *target) bool { return t.wasProtected() || t.wasWorking() })
		if s.obstacle == nil && len(telling) > 0 {
			in := s.inquiry(afterwards, telling)
			inquiries = append(inquiries, in)
			sites[in] = s
		}
	}
	if w.asked && len(inquiries) == 0 {
		// The first round may have used up the reload that this change would have shared. After an error, the daemon reloads.
		_ = AwaitReload(ctx, w.server)
	}
	ask(ctx, w.server, inquiries, true)
	for in, s := range sites {
		s.failure = in.failure
	}
}

// Compare asks again once the manager has the change. After WatchFiles, it reads the sites from the state.
func (w *Watch) Compare(ctx context.Context) Result {
	if w == nil {
		return Result{}
	}
	w.sites = lists.Filter(w.sites, func(s *watched) bool { return s.isEdit || w.findAfter(ctx, s) })
	replaced := &Watch{server: w.server, sites: lists.Filter(w.sites, func(s *watched) bool { return !s.isEdit })}
	replaced.rehearse(context.WithoutCancel(ctx), afterwards) // An interrupt does not bring the old files back.
	began := w.server.Now()
	w.askAfter(ctx)
	return w.judge(ctx, began)
}

// findAfter reads a site whose files have been replaced from the state, and reports whether it still exists.
func (w *Watch) findAfter(ctx context.Context, s *watched) bool {
	stored := w.stored(ctx, s.domain)
	if stored == nil {
		return false
	}
	s.setAfter(w.server, stored)
	for _, t := range slices.Concat(newVariables(w.server.Root, &s.before.Site, &s.after.Site), s.arrivals(w.server.Root)) {
		s.targets = append(s.targets, t)
		if s.unrehearsed != nil {
			s.live = append(s.live, new(*t))
		}
	}
	return true
}

// Opens returns what a successor of the site in WatchFiles would open, as far as a rehearsal can tell. Its files must be
// in place.
func (w *Watch) Opens(ctx context.Context, successor site.Site) []Finding {
	if w == nil || len(w.sites) == 0 {
		return nil
	}
	s := *w.sites[0]
	s.after = rendered(w.server, successor)
	trial := &Watch{server: w.server, sites: []*watched{&s}}
	trial.rehearse(ctx, afterwards)
	return trial.Foreseen().Opened
}

// Import is a site that replaces a virtual host which iwx has not made.
type Import struct {
	Site    *site.Spec
	At      netip.Addr // the address that the old virtual host is bound to, if any
	MayMove bool       // the administrator has accepted that the front page changes
}

// PublicVariables returns the URLs at which visitors can download the variables files of a site's programs.
func PublicVariables(ctx context.Context, server *local.Server, s *site.Site) (urls []string) {
	targets := newVariables(server.Root, &site.Site{}, s)
	if whyNotAsked(s) != nil || len(targets) == 0 {
		return nil
	}
	in := &inquiry{spec: &site.Spec{Site: *s}, names: s.Names()}
	for _, t := range targets {
		in.questions = append(in.questions, question{path: t.newPath, file: true, reply: &t.is})
	}
	_ = in.sendLive(ctx, server) // A web server that is down publishes nothing.
	for _, t := range targets {
		if t.isOpened() {
			urls = append(urls, t.is.asked)
		}
	}
	return urls
}
