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
	"iwx/lib/site/webconf"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// The limits of one site's list.
const (
	maxDirectories = 200
	maxFiles       = 200
	filesPerRule   = 2               // besides the valuable ones
	scriptsPerRule = 5               // which only a rehearsal gets
	maxValuable    = 50              // files that no known rule denies
	maxInternal    = 5               // hidden files, and scripts whose source is requested
	maxRules       = 200             // that are matched against files
	maxCandidates  = 5000            // files that each of them is matched against
	maxPattern     = 2000            // bytes of a rule's regular expression
	matchLimit     = 2 * time.Second // for matching all rules
)

// absentPath is a URL that no site has, so only a rule over the whole site denies it.
const absentPath = "/iwx-comparison-absent"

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
	absent           *target // of the front page: the request for absentPath; may be nil

	speculative bool // no rule is known to protect it
	named       bool // a virtual host names this URL, which need not be that of a file
	recorded    bool // it was protected by files that are gone, so only its status is known of the time before
	closed      bool // the rule of this directory denies it to everybody
	admitsLocal bool // it lets in requests from the server itself, such as those of the comparison
	mustNotRun  bool // it is a script that could have any effect, so only a rehearsal requests it
	wasAbove    bool // it was above the document root, which has moved up
}

func (t *target) isFile() bool { return t.kind >= guardedFile }

func (t *target) wasWorking() bool { return t.kind == frontPage && t.was.works() }

// isWalled reports whether this is the front page of a site that turned the visitor away from every URL.
func (t *target) isWalled() bool {
	isRefused := t.was.status == http.StatusUnauthorized || t.was.status == http.StatusForbidden
	return isRefused && t.absent != nil && t.absent.was.status == t.was.status
}

func (t *target) wasProtected() bool {
	if t.recorded {
		return true
	}
	switch t.kind {
	case controlPage:
		return false
	case newSecret:
		return true
	case frontPage: // On its own, status 403 usually means that it has no index file.
		return t.was.status == http.StatusUnauthorized || t.isWalled()
	case valuableFile:
		if t.was.program != "" {
			return true
		}
		// A site without a certificate may redirect to HTTPS, where another host answers.
		isOwnAnswer := t.was.offloaded || strings.HasPrefix(t.was.last, "https:") == strings.HasPrefix(t.was.asked, "https:")
		return isOwnAnswer && slices.Contains([]int{http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound}, t.was.status)
	case deniedFile:
		return t.was.status != 0 && t.was.status < http.StatusInternalServerError && !t.was.served
	}
	return t.was.status == http.StatusUnauthorized || t.was.status == http.StatusForbidden
}

func (t *target) isOpened() bool {
	if t.is.isFallback && t.was.status != http.StatusUnauthorized && !t.named && !t.isWalled() {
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
	movesUp  bool             // the new document root contains the old one
	template templateRules    // of the virtual host before the change
	reopened []*regexp.Regexp // the patterns that the administrator has stopped closing
	isShut   bool             // a rule denies the whole document root to everybody
	seen     map[string]bool  // by URL path
	pages    []*target
	files    []*target
	scripts  []*target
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
	oldRoot := realPath(root, before, before.RelativeRoot())
	s.movesUp = s.served && oldRoot != "" && s.newRoot != "" && oldRoot != s.newRoot && host.Within(oldRoot, s.newRoot)
	isSameSite := before.Domain == after.Domain
	var closed []*regexp.Regexp
	for _, pattern := range before.Closed {
		re := webconf.Compile(pattern)
		isForOthers := !isSameSite && !site.IsNestedPattern(pattern) // An inner site answers for its own files.
		if re != nil && (isForOthers || slices.Contains(after.Closed, pattern)) {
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
		s.files[:min(len(s.files), maxFiles)], s.scripts[:min(len(s.scripts), maxFiles)],
		s.guesses[:min(len(s.guesses), maxDirectories)])
}

// frontPages returns the front page, and its former URL if the new document root was a subdirectory.
func (s *search) frontPages(isSameSite bool) []*target {
	front := &target{kind: frontPage, oldPath: "/", newPath: "/"}
	front.closed = s.isShut
	list := s.withAbsent(front)
	if s.newRoot == "" {
		return list
	}
	formerPath := s.old.pathOf(s.newRoot)
	if formerPath == "" && !isSameSite {
		front.kind = controlPage
	}
	if formerPath == "" || formerPath == "/" {
		return list
	}
	return append(list, s.withAbsent(&target{kind: frontPage, oldPath: formerPath + "/", newPath: "/", speculative: true})...)
}

// withAbsent returns a front page and the request that tells whether a rule covers all URLs below it.
func (s *search) withAbsent(front *target) []*target {
	if s.isReopened(front.oldPath) {
		return []*target{front}
	}
	front.absent = &target{kind: controlPage, speculative: true, mustNotRun: true}
	front.absent.oldPath, front.absent.newPath = path.Join(front.oldPath, absentPath), absentPath
	return []*target{front, front.absent}
}

// isReopened reports whether the administrator has stopped closing a URL path.
func (s *search) isReopened(urlPath string) bool {
	return slices.ContainsFunc(s.reopened, func(re *regexp.Regexp) bool { return re.MatchString(urlPath) })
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
	if !s.isReopened(t.oldPath) {
		*list = append(*list, &t)
	}
}

// wasInReach reports whether only a rule could keep visitors from a file before the change.
func (s *search) wasInReach(file string) bool { return s.served && s.old.pathOf(file) != "" }

// isStandIn reports whether the answer for a directory cannot be its content, and is that of an application which answers
// any URL. That is so if the directory is gone, or if nobody was meant to visit it and the site no longer serves files.
func (t *target) isStandIn(root string, after *site.Site) bool {
	if t.kind == frontPage {
		return t.closed && !after.ServesFiles()
	}
	if t.kind != guardedPage || t.named {
		return false
	}
	if after.ServesFiles() {
		return fileAt(root, after, t.newPath) == ""
	}
	return t.closed
}
