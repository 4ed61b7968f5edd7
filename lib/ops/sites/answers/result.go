package answers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Finding is a sentence about a site, which names a URL.
type Finding struct {
	Domain, Text string

	// These are only set for something that is opened.
	Protected    site.ProtectedPath
	WasSuspended bool // the site was offline before its files were replaced
	IsSingleFile bool // the site's new files open only a few such files, which can be closed by name

	undo string // the command that takes a change of the web application back
}

// String returns the finding as a message.
func (f Finding) String() string { return "site " + f.Domain + ": " + f.Text }

// Result is what a change does to visitors.
type Result struct {
	Opened    []Finding // a URL that was protected is served
	Unchecked []Finding // a site seems to protect something, and its answers could not be compared
	Broken    []Finding // the front page has stopped working
	Doubts    []Finding // an answer is not conclusive
}

// Foreseen returns what is known before the running web server has been asked.
func (w *Watch) Foreseen() (result Result) {
	if w == nil {
		return result
	}
	for _, s := range w.sites {
		result.addOpened(w.server.Root, s, s.opened(w.server.Root))
		s.report(&result.Unchecked, s.unchecked())
	}
	return result
}

// judge compares the replies. The second round of requests to the running web server has begun at that time.
func (w *Watch) judge(ctx context.Context, began time.Time) (result Result) {
	for _, s := range w.sites {
		opened, unchecked := s.opened(w.server.Root), s.unchecked()
		result.addOpened(w.server.Root, s, opened)
		s.report(&result.Unchecked, unchecked)
		if opened == nil && unchecked == "" {
			s.report(&result.Doubts, s.doubt())
		}
		if broken := s.broken(); broken != "" {
			s.report(&result.Broken, broken+"; "+w.lastError(ctx, s, began))
		} else if s.undoCommand() != "" {
			s.report(&result.Broken, s.failure) // The previous release hides this, but only until it stops.
		}
	}
	return result
}

// report adds a finding about the site to a list, unless its text is empty.
func (s *watched) report(list *[]Finding, text string) {
	if text != "" {
		*list = append(*list, Finding{Domain: s.domain, Text: text, undo: s.undoCommand()})
	}
}

func (r *Result) addOpened(root string, s *watched, opened []*target) {
	single := s.opensSingleFiles(root, opened)
	for _, t := range opened {
		text := fmt.Sprintf("%s was protected (status %d), but is served after this change", t.is.asked, t.was.status)
		if t.was.works() { // A program has answered in its place.
			text = t.is.asked + " was protected, but is served after this change"
		}
		if s.source != "" {
			text = fmt.Sprintf("%s is protected on %s, but %s is not", t.oldPath, s.source, t.is.asked)
		}
		if t.kind == newSecret {
			text = "visitors can download the variables file at " + t.is.asked
		}
		protected := site.ProtectedPath{Path: t.newPath, Status: t.was.status, IsFile: t.isFile()}
		finding := Finding{Domain: s.domain, Text: text, Protected: protected, WasSuspended: s.wasSuspended, IsSingleFile: single}
		r.Opened = append(r.Opened, finding)
	}
}

// undoCommand returns the command that restores the web application after an edit, or "" if that stays the same.
func (s *watched) undoCommand() string {
	if !s.isEdit || s.isNewName {
		return ""
	}
	return queue.Join(undoApplication(&s.before.Site, &s.after.Site))
}

// answered returns the targets whose replies count.
func (s *watched) answered() []*target {
	if s.unrehearsed != nil {
		return s.live
	}
	return slices.Concat(s.targets, s.live)
}

// opened returns a target for each URL that the change opens.
func (s *watched) opened(root string) (list []*target) {
	if s.imported != nil { // Its own rehearsal has decided that.
		return nil
	}
	seen := map[string]bool{}
	for _, t := range s.answered() {
		if t.isOpened() && !t.isStandIn(root, &s.after.Site) && !seen[t.is.asked] {
			seen[t.is.asked] = true
			list = append(list, t)
		}
	}
	return list
}

// unchecked says why the answers of a site that seems to protect something were not compared, or returns "".
func (s *watched) unchecked() string {
	if s.unrehearsed == nil || !s.hasRules {
		return ""
	}
	example := s.targets[0]
	if i := slices.IndexFunc(s.targets[1:], func(t *target) bool { return !t.speculative }); i >= 0 {
		example = s.targets[1+i]
	}
	describe := func(t *target, why error) string {
		address := urlOf(&s.after.Site, t.name, t.newPath)
		return fmt.Sprintf("cannot check that %s is still protected: %s", address, fault.Message(why))
	}
	if errors.As(s.obstacle, new(notAsked)) {
		return describe(example, s.obstacle)
	}
	// If the rehearsal has failed late, the running web server has only had the questions for programs.
	harmless := lists.Filter(s.targets, func(t *target) bool { return !t.mustNotRun })
	failedLate := !s.isEdit && len(s.live) < len(harmless)
	if s.obstacle != nil || failedLate {
		return describe(example, s.unrehearsed)
	}
	for _, t := range s.live {
		if why := cmp.Or(t.was.err, t.is.err); errors.As(why, new(notAsked)) {
			return describe(example, why)
		}
		if t.admitsLocal && t.was.works() && s.mayLoseRules() {
			return describe(t, errors.New(`"Require local" has let this server in`))
		}
	}
	return ""
}

// mayLoseRules reports whether the change can replace the site's .htaccess files, or how they are read.
func (s *watched) mayLoseRules() bool {
	return !s.isEdit || s.before.Htaccess != s.after.Htaccess || s.before.Docroot != s.after.Docroot || !s.after.ServesFiles()
}

// doubt says why something may have been opened or broken although no answer shows that, or returns "".
func (s *watched) doubt() string {
	for _, t := range s.answered() {
		if t.was.status == http.StatusUnauthorized && t.is.status/100 < 5 && t.is.status != 0 && t.is.status != http.StatusUnauthorized {
			return fmt.Sprintf("%s no longer asks for a password, and answers with status %d", t.is.asked, t.is.status)
		}
		if (t.kind == frontPage || t.kind == controlPage || t.speculative) && !t.wasProtected() {
			continue
		}
		if why := t.whyUnknown(); why != nil {
			address := urlOf(&s.after.Site, t.name, t.newPath)
			return fmt.Sprintf("cannot check that %s is still protected: %s", address, fault.Message(why))
		}
	}
	for _, t := range s.live {
		missed, was := errors.AsType[notAsked](cmp.Or(t.was.err, t.is.err))
		if was && !missed.serverIsOff {
			address := urlOf(&s.after.Site, t.name, t.newPath)
			return fmt.Sprintf("cannot check that %s still works: %s", address, fault.Message(missed.error))
		}
	}
	return ""
}

// broken describes a front page that has stopped working, or returns "".
func (s *watched) broken() string {
	if len(s.live) == 0 || s.obstacle != nil || s.isNewName || !s.live[0].wasWorking() {
		return ""
	}
	if application := s.after.WebApplication(); application != nil && application.Stopped {
		return ""
	}
	was, is := s.live[0].was, s.live[0].is
	if errors.As(is.err, new(notAsked)) {
		return ""
	}
	if is.works() && !s.hasMoved(was, is) {
		return changedTitle(was, is)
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

// changedTitle describes a page that has another title than before, or returns "". An installer or an error message often
// takes the place of the front page, with status 200. Numbers do not count, since they may be a date or a counter.
func changedTitle(was, is reply) string {
	words := func(title string) []string { return strings.FieldsFunc(title, unicode.IsDigit) }
	if slices.Equal(words(was.title), words(is.title)) {
		return ""
	}
	return fmt.Sprintf("%s had the title %.100q, and now has %.100q", is.asked, was.title, is.title)
}

// hasMoved reports whether the front page of an imported site ends at another path than before. An application that has
// lost its settings does that: it leads to its installer.
func (s *watched) hasMoved(was, is reply) bool {
	if !s.mustLookSame() {
		return false
	}
	old, oldErr := url.Parse(was.last)
	now, nowErr := url.Parse(is.last)
	if oldErr != nil || nowErr != nil {
		return true
	}
	getsQuery := old.RawQuery == "" && now.RawQuery != ""
	return old.Path != now.Path || getsQuery || was.status/100 != is.status/100
}

// lastError describes the last error that a site has logged on this server since a time.
func (w *Watch) lastError(ctx context.Context, s *watched, since time.Time) string {
	var denied []string // The web server logs the comparison's own requests for these.
	for _, t := range s.live[1:] {
		if t.newPath != "/" && t.is.status == http.StatusForbidden {
			denied = append(denied, t.newPath)
		}
	}
	line := weblog.LastError(ctx, w.server.Root, &s.after.Site, since, denied)
	if line == "" {
		return "it has logged no error"
	}
	return "its last error is: " + fault.Shorten(line, 400)
}

// Warn prints all findings as warnings. wayBack says how to undo an operation on files, and may be "".
func (r Result) Warn(server *local.Server, wayBack string) {
	for _, f := range slices.Concat(r.Doubts, r.Unchecked, r.Opened) {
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
