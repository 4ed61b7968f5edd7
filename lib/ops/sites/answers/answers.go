// Package answers judges a change of sites by what their visitors get. It requests a few URLs from the manager's web server
// before and after the change, and reports what the change has opened or broken.
//
// The text of .htaccess only suggests which URLs to request, and the web server's answers decide. A URL that fails before
// the change says nothing about the change.
package answers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// maxSites limits a comparison, since each request may start the programs of a site.
const maxSites = 20

var errTooMany = fmt.Errorf("one command compares at most %d sites", maxSites)

// Watch has the answers from before a change. A nil Watch compares nothing.
type Watch struct {
	server *local.Server
	sites  []*watched
	asked  bool // there were requests before the change
}

// watched is one site of a Watch.
type watched struct {
	before, after *site.Site // after is nil until the change is known
	undo          string     // the command that takes a change of settings back
	targets       []*target  // the front page comes first, unless the change cannot affect it
	obstacle      error      // why the answers cannot be compared
	failure       string     // why its web application has not passed its trial after the change
}

// Finding is a sentence about a site, which names a URL.
type Finding struct {
	Domain, Text string
	undo         string
}

// String returns the finding as a message.
func (f Finding) String() string { return "site " + f.Domain + ": " + f.Text }

// Result is what a change has done to visitors.
type Result struct {
	Opened []Finding // something that was protected is served; at most one for each site
	Broken []Finding // the front page has stopped working
	Doubts []Finding // the answers are not conclusive
}

// WatchFiles asks before an operation that replaces files or databases of sites.
func WatchFiles(ctx context.Context, server *local.Server, list ...*site.Site) *Watch {
	w := &Watch{server: server}
	for _, s := range list {
		before := *s
		w.sites = append(w.sites, &watched{before: &before, targets: findTargets(ctx, server.Root, s, s)})
	}
	w.askBefore(ctx)
	return w
}

// Edit is a site before and after a change of its settings.
type Edit struct{ Before, After *site.Site }

// WatchEdits asks before a change of settings. It makes no request for an edit that cannot affect the answers.
func WatchEdits(ctx context.Context, server *local.Server, edits []Edit) *Watch {
	w := &Watch{server: server}
	for _, e := range edits {
		s := &watched{before: e.Before, after: e.After, undo: undoCommands(e.Before, e.After)}
		if s.undo != "" && e.After.Redirect == "" {
			s.targets = findTargets(ctx, server.Root, e.Before, e.After)
		}
		w.sites = append(w.sites, s)
	}
	w.askBefore(ctx)
	return w
}

func (w *Watch) askBefore(ctx context.Context) {
	var questions []question
	asked := 0
	for _, s := range w.sites {
		if len(s.targets) == 0 {
			continue
		}
		s.obstacle = whyNotAsked(s.before)
		if s.after != nil && s.obstacle == nil {
			s.obstacle = whyNotAsked(s.after)
		}
		if s.obstacle == nil && asked == maxSites {
			s.obstacle = errTooMany
		}
		if s.obstacle != nil {
			continue
		}
		asked++
		for _, t := range s.targets {
			questions = append(questions, question{site: s.before, names: s.before.Names(), path: t.oldPath, file: t.isFile(), reply: &t.was})
		}
	}
	w.asked = len(questions) > 0
	ask(ctx, w.server, questions, false)
}

// Compare asks again once the manager has the change. After WatchFiles, it reads the sites from the state.
func (w *Watch) Compare(ctx context.Context) Result {
	if w == nil {
		return Result{}
	}
	for _, s := range w.sites {
		if s.after == nil {
			s.after = w.stored(ctx, s.before.Domain)
		}
	}
	w.sites = lists.Filter(w.sites, func(s *watched) bool { return s.after != nil })
	for _, s := range w.sites {
		s.targets = slices.DeleteFunc(s.targets, func(t *target) bool { return t.isStandIn(w.server.Root, s.after) })
		s.targets = append(s.targets, newVariables(w.server.Root, s.before, s.after)...)
	}
	began := w.server.Now()
	w.askAfter(ctx)
	return w.judge(ctx, began)
}

// Predict describes what would be opened if a site got the files of another, or returns "". It goes by that site's answers.
func Predict(ctx context.Context, server *local.Server, s, source *site.Site) string {
	own := *s
	own.Closed = nil // These patterns do not depend on its files.
	w := WatchFiles(ctx, server, &own)
	w.sites[0].after = source
	w.askAfter(ctx)
	for _, t := range w.sites[0].targets {
		if t.isOpened() && !t.isStandIn(server.Root, source) {
			return fmt.Sprintf("%s is protected (status %d), but %s is not", t.was.asked, t.was.status, t.is.asked)
		}
	}
	return ""
}

// stored returns the site with a domain, or nil if it is gone.
func (w *Watch) stored(ctx context.Context, domain string) *site.Site {
	row, err := w.server.Store.SiteNamed(context.WithoutCancel(ctx), domain)
	if err != nil {
		w.server.Warnf("site %s: cannot compare its answers: %s", domain, fault.Message(err))
	}
	if row == nil || row.Deleted {
		return nil
	}
	return &row.Site
}

// askAfter requests the URLs that were protected or working.
func (w *Watch) askAfter(ctx context.Context) {
	var questions []question
	for _, s := range w.sites {
		if s.obstacle == nil {
			s.obstacle = whyNotAsked(s.after)
		}
		if s.obstacle != nil {
			continue
		}
		names := slices.Concat(s.before.Names(), s.after.Names()) // A redirect may still lead to an alias that was removed.
		for _, t := range s.targets {
			if t.wasProtected() || t.wasWorking() {
				questions = append(questions, question{site: s.after, names: names, path: t.newPath, file: t.isFile(), reply: &t.is})
			}
		}
	}
	if w.asked && len(questions) == 0 {
		// The first round may have used up the reload that this change would have shared. After an error, the daemon reloads.
		_ = AwaitReload(ctx, w.server)
	}
	failures := ask(ctx, w.server, questions, true)
	for _, s := range w.sites {
		s.failure = failures[s.after.Domain]
	}
}

// judge compares the replies. The second round of requests has begun at that time.
func (w *Watch) judge(ctx context.Context, began time.Time) (result Result) {
	for _, s := range w.sites {
		add := func(list *[]Finding, text string) {
			if text != "" {
				*list = append(*list, Finding{Domain: s.before.Domain, Text: text, undo: s.undo})
			}
		}
		opened := s.opened()
		add(&result.Opened, opened)
		if opened == "" {
			add(&result.Doubts, s.doubt())
		}
		if broken := s.broken(); broken != "" {
			add(&result.Broken, broken+"; "+w.lastError(ctx, s, began))
		} else if s.undo != "" && undoApplication(s.before, s.after) != nil {
			add(&result.Broken, s.failure) // The previous release hides this, but only until it stops.
		}
	}
	return result
}

// opened describes the first URL that the change has opened, or returns "".
func (s *watched) opened() string {
	i := slices.IndexFunc(s.targets, (*target).isOpened)
	if i < 0 {
		return ""
	}
	t := s.targets[i]
	if t.kind == newSecret {
		return "visitors can download the variables file at " + t.is.asked
	}
	return fmt.Sprintf("%s was protected (status %d), but is served after this change", t.is.asked, t.was.status)
}

// doubt says why something may have been opened or broken although no answer shows that, or returns "".
func (s *watched) doubt() string {
	for _, t := range s.targets {
		if t.was.status == http.StatusUnauthorized && t.is.status/100 < 5 && t.is.status != 0 && t.is.status != http.StatusUnauthorized {
			return fmt.Sprintf("%s no longer asks for a password, and answers with status %d", t.is.asked, t.is.status)
		}
		if (t.kind == frontPage || t.kind == valuableFile) && !t.wasProtected() {
			continue
		}
		if t.admitsLocal && t.was.works() && s.mayLoseRules() {
			return fmt.Sprintf("cannot check that %s is still protected: \"Require local\" has let this server in", t.was.asked)
		}
		if why := cmp.Or(s.obstacle, t.whyUnknown()); why != nil {
			return fmt.Sprintf("cannot check that %s is still protected: %s", urlOf(s.after, t.newPath), fault.Message(why))
		}
	}
	for _, t := range s.targets {
		missed, was := errors.AsType[notAsked](cmp.Or(t.was.err, t.is.err))
		if was && !missed.serverIsOff {
			return fmt.Sprintf("cannot check that %s still works: %s", urlOf(s.after, t.newPath), fault.Message(missed.error))
		}
	}
	return ""
}

// mayLoseRules reports whether the change can replace the site's .htaccess files, or how they are read.
func (s *watched) mayLoseRules() bool {
	isEdit := s.undo != ""
	return !isEdit || s.before.Htaccess != s.after.Htaccess || s.before.Docroot != s.after.Docroot || !s.after.ServesFiles()
}

// broken describes a front page that has stopped working, or returns "".
func (s *watched) broken() string {
	if len(s.targets) == 0 || s.obstacle != nil || !s.targets[0].wasWorking() {
		return ""
	}
	if application := s.after.WebApplication(); application != nil && application.Stopped {
		return ""
	}
	was, is := s.targets[0].was, s.targets[0].is
	if is.works() || errors.As(is.err, new(notAsked)) {
		return ""
	}
	now := fmt.Sprintf("answers with %d", is.status)
	if is.err != nil {
		now = "fails: " + fault.Message(is.err)
	}
	if is.last != is.asked {
		now = "leads to " + fault.Shorten(is.last, 200) + ", which " + now
	}
	return fmt.Sprintf("%s answered with status %d, and now %s", is.asked, was.status, now)
}

// lastError describes the last error that a site has logged on this server since a time.
func (w *Watch) lastError(ctx context.Context, s *watched, since time.Time) string {
	var denied []string // The web server logs the comparison's own requests for these.
	for _, t := range s.targets[1:] {
		if t.newPath != "/" && t.is.status == http.StatusForbidden {
			denied = append(denied, t.newPath)
		}
	}
	line := weblog.LastError(ctx, w.server.Root, s.after, since, denied)
	if line == "" {
		return "it has logged no error"
	}
	return "its last error is: " + fault.Shorten(line, 400)
}

// Warn prints all findings as warnings. wayBack says how to undo an operation on files; an edit knows that itself.
func (r Result) Warn(server *local.Server, wayBack string) {
	for _, f := range r.Doubts {
		server.Warnf("%s", f)
	}
	for _, f := range r.Opened {
		server.Warnf("%s", f)
	}
	for _, f := range r.Broken {
		server.Warnf("%s", f)
		if f.undo != "" {
			server.Hint("to go back: " + f.undo)
		}
	}
	if wayBack != "" && len(r.Opened)+len(r.Broken) > 0 {
		server.Hint(wayBack)
	}
}

// PublicVariables returns the URLs at which visitors can download the variables files of a site's programs.
func PublicVariables(ctx context.Context, server *local.Server, s *site.Site) (urls []string) {
	if whyNotAsked(s) != nil {
		return nil
	}
	targets := newVariables(server.Root, &site.Site{}, s)
	questions := lists.Map(targets, func(t *target) question {
		return question{site: s, names: s.Names(), path: t.newPath, file: true, reply: &t.is}
	})
	send(ctx, server, questions)
	for _, t := range targets {
		if t.isOpened() {
			urls = append(urls, t.is.asked)
		}
	}
	return urls
}
