package answers

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// The limits of one site's list.
const (
	maxDirectories = 200
	maxFiles       = 200
	filesPerRule   = 2               // besides the valuable ones
	maxValuable    = 50              // files that no known rule denies
	maxInternal    = 5               // hidden files, and scripts whose source is requested
	maxRules       = 200             // that are matched against files
	maxCandidates  = 5000            // files that they are matched against
	maxPattern     = 2000            // bytes of a rule's regular expression
	matchLimit     = 2 * time.Second // for matching all rules
)

// kind says why a URL is requested.
type kind int

const (
	frontPage    kind = iota
	controlPage       // it only shows that the site answers
	guardedPage       // a directory with a password or an access rule, or a script with a password of its own
	guardedFile       // a rule may deny it, depending on the request
	valuableFile      // such as a dump or a log, which a template or any rewrite rule may hide
	deniedFile        // a rule denies it to everybody, or it has the variables of a program
	newSecret         // it has the variables of a program from now on
)

// target is something that is requested before and after a change. Its URL differs if the document root moves.
type target struct {
	kind             kind
	oldPath, newPath string
	name             string // a new alias to request it from after the change; "" for the site's domain
	was, is          reply

	speculative bool // no rule is known to protect it
	named       bool // a virtual host names this URL, which need not be that of a file
	recorded    bool // it was protected by files that are gone, so only its status is known of the time before
	closed      bool // the rule of this directory denies it to everybody
	admitsLocal bool // it lets in requests from the server itself, such as those of the comparison
}

func (t *target) isFile() bool { return t.kind >= guardedFile }

func (t *target) wasWorking() bool { return t.kind == frontPage && t.was.works() }

func (t *target) wasProtected() bool {
	if t.recorded {
		return true
	}
	switch t.kind {
	case controlPage:
		return false
	case newSecret:
		return true
	case frontPage: // Status 403 usually means that it has no index file.
		return t.was.status == http.StatusUnauthorized
	case valuableFile:
		if t.was.program != "" {
			return true
		}
		// A site without a certificate may redirect to HTTPS, where another host answers.
		isOwnAnswer := strings.HasPrefix(t.was.last, "https:") == strings.HasPrefix(t.was.asked, "https:")
		return isOwnAnswer && slices.Contains([]int{http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound}, t.was.status)
	case deniedFile:
		return t.was.status != 0 && t.was.status < http.StatusInternalServerError && !t.was.served
	}
	return t.was.status == http.StatusUnauthorized || t.was.status == http.StatusForbidden
}

func (t *target) isOpened() bool {
	if t.is.isFallback && t.was.status != http.StatusUnauthorized && !t.named {
		return false // Only the real program can tell whether it has anything there.
	}
	return t.wasProtected() && t.is.served
}

// whyUnknown returns an error if the replies do not show whether something has been opened.
func (t *target) whyUnknown() error {
	switch {
	case t.was.err != nil:
		return t.was.err
	case !t.wasProtected():
		return nil
	case t.is.status >= http.StatusInternalServerError:
		return fmt.Errorf("it answers with status %d", t.is.status)
	}
	return t.is.err
}

// mount is a directory whose files have URLs.
type mount struct {
	url, dir string // dir is a real path
}

// layout has the mounts of a site: its web application's static directories, and last its document root.
type layout []mount

func layoutOf(root string, s *site.Site) (l layout) {
	var served []site.Static
	if application := s.WebApplication(); application != nil {
		served = application.StaticDirectories()
	}
	for _, static := range append(served, site.Static{Path: "/", Directory: s.RelativeRoot()}) {
		if dir := realPath(root, s, static.Directory); dir != "" {
			l = append(l, mount{url: static.Path, dir: dir})
		}
	}
	return l
}

// realPath resolves the links in a path that is relative to a site's directory. It returns "" if they dangle or leave the site.
func realPath(root string, s *site.Site, name string) string {
	top, _ := filepath.EvalSymlinks(filepath.Join("/", root, s.Dir)) // If this fails, so does the next step.
	resolved, err := filepath.EvalSymlinks(filepath.Join("/", root, s.Dir, name))
	if err != nil || !host.Within(resolved, top) {
		return ""
	}
	return resolved
}

// pathOf returns the URL path of a file, or "" if it has none.
func (l layout) pathOf(file string) string {
	for _, m := range l {
		if host.Within(file, m.dir) {
			return path.Join(m.url, strings.TrimPrefix(file, m.dir))
		}
	}
	return ""
}

// fileAt returns the real path of the file that a URL path of a site stands for, or "".
func fileAt(root string, s *site.Site, urlPath string) string {
	if application := s.WebApplication(); application != nil {
		for _, static := range application.StaticDirectories() {
			if host.Within(urlPath, static.Path) {
				return realPath(root, s, path.Join(static.Directory, strings.TrimPrefix(urlPath, static.Path)))
			}
		}
	}
	return realPath(root, s, path.Join(s.RelativeRoot(), urlPath))
}

// variablesFiles returns the real paths of the variables files of a site's programs.
func variablesFiles(root string, s *site.Site) (files []string) {
	for _, p := range s.Programs {
		if p.EnvFile == "" {
			continue
		}
		if file := realPath(root, s, p.EnvFile); file != "" {
			files = lists.AppendNew(files, file)
		}
	}
	return files
}

// newVariables returns the variables files that have a URL, and that no program has used before.
func newVariables(root string, before, after *site.Site) (list []*target) {
	added := *after
	added.Programs = lists.Filter(after.Programs, func(p site.Program) bool {
		return !slices.ContainsFunc(before.Programs, func(old site.Program) bool { return old.EnvFile == p.EnvFile })
	})
	for _, file := range variablesFiles(root, &added) {
		if urlPath := layoutOf(root, after).pathOf(file); urlPath != "" {
			list = append(list, &target{kind: newSecret, newPath: urlPath})
		}
	}
	return list
}

// search collects the targets of a site.
type search struct {
	old, new layout
	newRoot  string           // the real path of the document root after the change; "" if it is not served
	served   bool             // visitors got the files of the document root before the change
	template templateRules    // of the virtual host before the change
	reopened []*regexp.Regexp // the patterns that the administrator has stopped closing
	seen     map[string]bool  // by URL path
	pages    []*target
	files    []*target
	guesses  []*target // the speculative ones
}

// findTargets returns the front page of a site, and a bounded list of what may be protected. before can be another site,
// which has served the same files.
func findTargets(ctx context.Context, root string, before, after *site.Site, template templateRules) []*target {
	s := &search{old: layoutOf(root, before), new: layoutOf(root, after), seen: map[string]bool{}}
	s.served, s.template = before.ServesFiles(), template
	if after.ServesFiles() {
		s.newRoot = realPath(root, after, after.RelativeRoot())
	}
	isSameSite := before.Domain == after.Domain
	var closed []*regexp.Regexp
	for _, pattern := range before.Closed {
		re := webconf.Compile(pattern)
		if re != nil && (!isSameSite || slices.Contains(after.Closed, pattern)) {
			closed = append(closed, re)
		} else if re != nil {
			s.reopened = append(s.reopened, re)
		}
	}
	for _, file := range variablesFiles(root, before) {
		s.add(&s.files, target{kind: deniedFile}, file, "")
	}
	var docroots []string
	for _, version := range []*site.Site{before, after} {
		docroot := realPath(root, version, version.RelativeRoot())
		if docroot != "" && version.ServesFiles() {
			docroots = lists.AppendNew(docroots, docroot)
		}
	}
	s.addNamed(root, before)
	for _, docroot := range docroots {
		s.scan(ctx, docroot, closed)
	}
	slices.SortStableFunc(s.pages, func(a, b *target) int { return cmp.Compare(len(a.newPath), len(b.newPath)) })
	return slices.Concat(s.frontPages(isSameSite), s.pages[:min(len(s.pages), maxDirectories)],
		s.files[:min(len(s.files), maxFiles)], s.guesses[:min(len(s.guesses), maxDirectories)])
}

// frontPages returns the front page, and its former URL if the new document root was a subdirectory.
func (s *search) frontPages(isSameSite bool) []*target {
	front := &target{kind: frontPage, oldPath: "/", newPath: "/"}
	if s.newRoot == "" {
		return []*target{front}
	}
	formerPath := s.old.pathOf(s.newRoot)
	if formerPath == "" && !isSameSite {
		front.kind = controlPage
	}
	if formerPath == "" || formerPath == "/" {
		return []*target{front}
	}
	return []*target{front, {kind: frontPage, oldPath: formerPath + "/", newPath: "/", speculative: true}}
}

// withAliases adds a copy of the targets for each alias that is new, since a rule may depend on the name.
func withAliases(targets []*target, before, after *site.Site) []*target {
	all := slices.Clip(targets)
	for _, alias := range after.Aliases {
		if slices.Contains(before.Names(), alias) {
			continue
		}
		for _, t := range targets {
			again := *t
			again.name = strings.Replace(alias, "*", "iwx-comparison", 1)
			all = append(all, &again)
		}
	}
	return all
}

// recordedTargets returns what a suspended site protected before its files were replaced.
func recordedTargets(root string, suspended, resumed *site.Site) (list []*target) {
	if suspended.LastServed == nil {
		return nil
	}
	for _, protected := range suspended.LastServed.Protected {
		t := &target{kind: guardedPage, newPath: protected.Path, recorded: true, was: reply{status: protected.Status}}
		if protected.IsFile {
			t.kind = deniedFile
		}
		t.named = !protected.IsFile && fileAt(root, resumed, protected.Path) == "" && !strings.HasSuffix(protected.Path, "/")
		list = append(list, t)
	}
	return list
}

// add adds a file or a directory to a list, unless it has no URL after the change. suffix ends its URL path.
func (s *search) add(list *[]*target, t target, file, suffix string) {
	newPath := s.new.pathOf(file)
	if newPath == "" || s.seen[newPath] {
		return
	}
	s.seen[newPath] = true
	t.newPath = strings.TrimSuffix(newPath, suffix) + suffix
	t.oldPath = strings.TrimSuffix(cmp.Or(s.old.pathOf(file), newPath), suffix) + suffix
	if !slices.ContainsFunc(s.reopened, func(re *regexp.Regexp) bool { return re.MatchString(t.oldPath) }) {
		*list = append(*list, &t)
	}
}

// wasInReach reports whether only a rule could keep visitors from a file before the change.
func (s *search) wasInReach(file string) bool { return s.served && s.old.pathOf(file) != "" }

// isStandIn reports whether the answer for a directory cannot be its content, and is that of an application which answers
// any URL. That is so if the directory is gone, or if nobody was meant to visit it and the site no longer serves files.
func (t *target) isStandIn(root string, after *site.Site) bool {
	if t.kind != guardedPage || t.named {
		return false
	}
	if after.ServesFiles() {
		return fileAt(root, after, t.newPath) == ""
	}
	return t.closed
}

var (
	// valuable matches the files that are requested first.
	valuable = input.Pattern(`(?i)\.(sql|dump|zip|t?gz|tar|xz|bz2|zst|7z|rar|sqlite\d?|db|env|log|ini|conf|cfg|ya?ml|pem|key|csv)$`)

	// script matches the files that a request might run, which could have any effect.
	script = input.Pattern(`(?i)\.(ph(p\d*|tml|ar|t)|inc|f?cgi|p[lmy]|rb|sh|lua|shtml)(\.|$)`)

	// entrance matches the scripts that only show a form, such as wp-login.php and adminer.php.
	entrance = input.Pattern(`(?i)(login|adminer)[^/]*$`)

	// harmless matches the scripts that can be requested to see whether their source is sent.
	harmless = input.Pattern(`^/(index|(wp-)?config)\.php$`)
)

// scan adds what the rules in a document root apply to. closed has the patterns of site.Settings.Closed.
func (s *search) scan(ctx context.Context, docroot string, closed []*regexp.Regexp) {
	settings, names, err := account.Overview(docroot)
	if err != nil {
		return // The front page shows that.
	}
	var candidates, scripts, hidden []string
	for _, name := range names {
		switch {
		case s.new.pathOf(path.Join(docroot, name)) == "":
		case strings.Contains("/"+name, "/."):
			hidden = append(hidden, "/"+name)
		case script().MatchString(name):
			scripts = append(scripts, "/"+name)
		default:
			candidates = append(candidates, "/"+name)
		}
	}
	candidates = valuableFirst(candidates, func(name string) string { return name })
	candidates = candidates[:min(len(candidates), maxCandidates)]
	scripts = scripts[:min(len(scripts), maxCandidates)]

	known := len(s.files)
	for _, re := range closed {
		s.addSamples(deniedFile, docroot, candidates, re)
	}
	rules := lists.Filter(webconf.Rules(settings), func(r webconf.Rule) bool { return !strings.HasPrefix(r.Name, "php_") })
	slices.SortStableFunc(rules, func(a, b webconf.Rule) int { return strings.Count(a.File, "/") - strings.Count(b.File, "/") })
	local := map[string]bool{} // by file
	for _, rule := range rules {
		local[rule.File] = local[rule.File] || rule.CoversDirectory() && rule.AdmitsLocal()
	}
	ctx, cancel := context.WithTimeout(ctx, matchLimit)
	defer cancel()
	for i, rule := range rules {
		if rule.CoversDirectory() {
			page := target{kind: guardedPage, closed: rule.Pattern != "", admitsLocal: local[rule.File]}
			dir := path.Join(docroot, path.Dir(rule.File))
			if s.newRoot != "" && host.Within(s.newRoot, dir) { // The rule stays behind above the new document root.
				dir = s.newRoot
			}
			s.add(&s.pages, page, dir, "/")
		}
		if i >= maxRules || len(rule.Scope)+len(rule.Hint) > maxPattern || ctx.Err() != nil {
			continue
		}
		scope := webconf.Compile(rule.Scope)
		if scope == nil {
			continue
		}
		if rule.Pattern != "" {
			s.addSamples(deniedFile, docroot, candidates, scope)
			continue
		}
		s.addSamples(guardedFile, docroot, narrow(candidates, rule.Hint), scope)
		if !rule.CoversDirectory() {
			s.addScript(docroot, lists.Filter(narrow(scripts, rule.Hint), scope.MatchString), rule)
		}
	}
	s.addMatched(docroot, candidates, scripts)
	s.addValuable(docroot, candidates)
	copy(s.files[known:], valuableFirst(s.files[known:], func(t *target) string { return t.newPath }))
	s.addInternal(docroot, hidden, scripts)
}

// addInternal adds a few of the files that every virtual host is expected to keep to itself.
func (s *search) addInternal(docroot string, hidden, scripts []string) {
	hidden = lists.Filter(hidden, func(name string) bool {
		return !strings.HasPrefix(name, "/.well-known/") && !script().MatchString(name)
	})
	for _, names := range [][]string{hidden, lists.Filter(scripts, harmless().MatchString)} {
		for _, name := range names[:min(len(names), maxInternal)] {
			if file := path.Join(docroot, name); s.wasInReach(file) {
				s.add(&s.guesses, target{kind: deniedFile, speculative: true}, file, "")
			}
		}
	}
}

// narrow returns the names that match a pattern, or all if none does.
func narrow(names []string, pattern string) []string {
	re := webconf.Compile(pattern)
	if pattern == "" || re == nil {
		return names
	}
	matching := lists.Filter(names, re.MatchString)
	if len(matching) == 0 {
		return names
	}
	return matching
}

// addSamples adds the valuable files that match, and the first few others, each with another extension.
func (s *search) addSamples(k kind, docroot string, candidates []string, scope *regexp.Regexp) {
	samples := map[string]string{}
	var names []string
	for _, name := range candidates { // The valuable ones come first.
		isValuable := valuable().MatchString(path.Ext(name))
		if len(samples) >= filesPerRule && !isValuable || len(names) == maxFiles {
			break
		}
		if (isValuable || samples[path.Ext(name)] == "") && scope.MatchString(name) {
			samples[path.Ext(name)] = name
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for _, name := range names {
		file := path.Join(docroot, name)
		sample := target{kind: k}
		if !s.wasInReach(file) && !valuable().MatchString(name) {
			sample.kind = guardedFile // Its absence was no protection, and the rule may have exceptions.
		}
		s.add(&s.files, sample, file, "")
	}
}

// addValuable adds the first valuable files that are not listed yet.
func (s *search) addValuable(docroot string, candidates []string) {
	added := 0
	for _, name := range candidates {
		if added == maxValuable || !valuable().MatchString(name) {
			return
		}
		file := path.Join(docroot, name)
		if s.wasInReach(file) && !s.seen[s.new.pathOf(file)] {
			added++
			s.add(&s.files, target{kind: valuableFile, speculative: true}, file, "")
		}
	}
}

// addScript adds the script that a rule is about, if there is only one and it is meant for people.
func (s *search) addScript(docroot string, matching []string, rule webconf.Rule) {
	if len(matching) == 1 && (rule.AsksForPassword() || entrance().MatchString(matching[0])) {
		s.add(&s.pages, target{kind: guardedPage}, path.Join(docroot, matching[0]), "")
	}
}

func valuableFirst[T any](list []T, nameOf func(T) string) []T {
	groups := lists.Group(list, func(item T) bool { return valuable().MatchString(path.Ext(nameOf(item))) })
	return slices.Concat(groups[true], groups[false])
}
