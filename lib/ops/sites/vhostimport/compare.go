package vhostimport

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/vhost"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// Before anything is taken over, two web servers beside the running one answer the same questions: one with the old
// virtual hosts, and one with the new, in which the old document roots are gone, as on a node. Both show a model of
// the site, with a file of each kind, and files that the rules of the old virtual host concern.

// probedPath is a path of a virtual host that both servers are asked for.
type probedPath struct {
	path string
	kind pageKind
	user bool // with a password
}

type pageKind int

const (
	real     pageKind = iota // a file or directory of the site
	possible                 // the site has no such file, and could get one
	missing                  // there is no such file, in the model either
)

// Difference is a page whose answer changes.
type Difference struct {
	Path   string `json:"path"`
	Before string `json:"before"`
	After  string `json:"after"`
	Opens  bool   `json:"opens"` // it was forbidden, or had a password
}

// Differences lists the answers that change, in one column.
type Differences []Difference

// String returns "/:/index.html:/index.php,/x:403:/x".
func (l Differences) String() string {
	return lists.Join(l, ",", func(d Difference) string { return d.Path + ":" + d.Before + ":" + d.After })
}

// compare records for each candidate which answers change if it becomes a site. If the test of several
// candidates fails, it tests each alone. A candidate that cannot be tested gets an obstacle or a warning;
// compare itself fails only when the context ends.
func (i *Importer) compare(p *plan.Plan, list []*Candidate) error {
	err := i.compareOldAndNew(p, list)
	switch {
	case err == nil || i.ctx.Err() != nil:
		return i.ctx.Err()
	case len(list) > 1:
		for _, cand := range list {
			if err := i.compare(p, []*Candidate{cand}); err != nil {
				return err
			}
		}
		return nil
	}
	cand := list[0]
	if errors.As(err, new(templateError)) {
		cand.addObstacle(err)
		return nil
	}
	if file := fileWithBOM(cand.Content.Access); file != "" && errors.Is(err, errNoPage) {
		cand.addObstacle(fault.Hint(fault.New(fault.Failed, "%s returns an error for its requests: %s is not plain UTF-8", i.editor.Web.Name, file), "save %s as UTF-8 without a byte order mark", filepath.Join(cand.Root, file)))
		return nil
	}

	// Without a comparison, --drop is not accepted: nobody knows what dropping the directives would open.
	if len(cand.Unsupported) > 0 && len(i.lostDirectives(cand)) == 0 { // --drop names them all
		cand.addObstacle(fmt.Errorf("cannot test what would be exposed without these directives: %s", oneLine(err)))
		return nil
	}
	i.editor.Warnf("%s: cannot compare its responses before and after: %s", cand.Subject(), oneLine(err))
	cand.Front = &sites.FrontPage{At: cand.Address()}
	i.findLost(cand, p.Change.Spec(cand.Site.Domain), cand.Content.Access)
	return nil
}

// fileWithBOM returns a file such as .htaccess of the document root that begins with a byte order mark, as
// editors on Windows write it; "" if there is none. access has the texts of such files.
func fileWithBOM(access map[string]string) string {
	for file, text := range access {
		begins := func(mark string) bool { return strings.HasPrefix(text, mark) }
		if filepath.Dir(file) == "." && slices.ContainsFunc([]string{"\xef\xbb\xbf", "\xff\xfe", "\xfe\xff"}, begins) {
			return file
		}
	}
	return ""
}

// compareOldAndNew serves models of the candidates from a temporary directory, first with the old virtual hosts and
// then with the new ones, and records the differences of the answers.
func (i *Importer) compareOldAndNew(p *plan.Plan, list []*Candidate) error {
	defer i.editor.AnnounceIfSlow("compare the responses before and after")()
	scratch, err := os.MkdirTemp("", "iwx-import-*")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	if err := os.Chmod(scratch, 0o711); err != nil {
		return err
	}
	models, before, err := i.askOld(list, scratch)
	if err != nil {
		return err
	}
	if err := i.askNew(p, models, before, scratch); err != nil {
		return err
	}
	for _, m := range models {
		i.compareAnswers(m)
	}
	return nil
}

// askOld builds a model of each candidate's document root in scratch, and requests its pages from a test web
// server with the old virtual hosts. It returns the models with these answers, and the setup of the test, for
// askNew.
func (i *Importer) askOld(list []*Candidate, scratch string) ([]*model, *vhost.Rehearsal, error) {
	var chosen []*webconf.Website
	before := &vhost.Rehearsal{Shown: map[string]string{}, Sockets: i.Existing.Sockets()}
	models := make([]*model, len(list))
	for n, cand := range list {
		wait.Report(i.ctx, "reading site %d of %d", n+1, len(list))
		m := &model{Candidate: cand, old: filepath.Clean(cand.Root), root: filepath.Join(scratch, fmt.Sprint("before-", n)), files: map[string]bool{}}
		if err := m.build(i.Existing); err != nil {
			return nil, nil, err
		}
		models[n], chosen = m, append(chosen, &cand.Website)
		before.Shown[m.old] = m.root
		before.Questions = append(before.Questions, m.questions()...)
	}
	// Hide the other virtual hosts, and replace the password files by one whose password the test knows.
	before.Hidden = i.Existing.Others(chosen)
	passwords := filepath.Join(scratch, "passwords")
	if err := os.WriteFile(passwords, []byte(vhost.Passwords()), 0o644); err != nil {
		return nil, nil, err
	}
	for _, file := range i.passwordFiles(list) {
		before.Shown[file] = passwords
	}
	answers, err := i.editor.Web.Rehearse(i.ctx, before)
	if err != nil {
		return nil, nil, err
	}
	for _, m := range models {
		m.oldAnswers, answers = answers[:len(m.pages)], answers[len(m.pages):]
	}
	return models, before, nil
}

// askNew asks a web server with the new virtual hosts for the same pages. It sees copies of the models, made as the
// import makes its copies.
func (i *Importer) askNew(p *plan.Plan, models []*model, before *vhost.Rehearsal, scratch string) error {
	uid, err := i.editor.Web.User()
	if err != nil {
		return err
	}
	_, gid, err := i.editor.Web.Group()
	if err != nil {
		return err
	}
	share := filepath.Join(i.editor.Root, sites.Share(i.editor.Server))
	homes := account.Homes{Root: filepath.Join(scratch, "after"), GID: gid}
	after := &vhost.Rehearsal{
		Hidden: before.Hidden, Questions: before.Questions, Sockets: before.Sockets, Shown: maps.Clone(before.Shown), Parent: i.editor.Config.Homes(),
		Shared: i.Existing.Shared(),
	}
	empty := filepath.Join(scratch, "empty")
	if err := os.Mkdir(empty, 0o755); err != nil {
		return err
	}
	for n, m := range models {
		wait.Report(i.ctx, "testing site %d of %d", n+1, len(models))
		spec, err := i.planModel(p, m)
		if err != nil {
			return err
		}
		if err := m.copy(i.ctx, homes, account.WebUser{UID: uid, GID: gid}, &spec.Site, i.editor.Root); err != nil {
			return err
		}
		// The old document root is gone, as on a node.
		after.Shown[m.old] = empty
		if host.Within(m.old, share) {
			delete(after.Shown, m.old) // with the whole share, which has only the copies
		}
		change, err := i.change(p, spec, m.Candidate, scratch)
		if err != nil {
			return err
		}
		after.Changes = append(after.Changes, change)
		if spec.PHP != "" {
			after.Sockets = append(after.Sockets, filepath.Join(i.editor.Root, spec.PHPSocket()))
		}
	}
	after.Shown[share] = filepath.Join(homes.Root, sites.Share(i.editor.Server))
	answers, err := i.editor.Web.Rehearse(i.ctx, after)
	if err != nil {
		return err
	}
	for _, m := range models {
		m.newAnswers, answers = answers[:len(m.pages)], answers[len(m.pages):]
	}
	return nil
}

var errNoPage = errors.New("does not serve any page")

// templateError is the error of a template that fails for a site. The site cannot be made with it.
type templateError struct{ error }

// planModel adjusts the planned site of a model so that it answers like the old virtual host, renders it
// again, and returns it. It fails with errNoPage if the old virtual host has served nothing of the model.
func (i *Importer) planModel(p *plan.Plan, m *model) (*site.Spec, error) {
	if !slices.ContainsFunc(m.oldAnswers, m.isOfSite) {
		return nil, fault.New(fault.Failed, "%s %w from %s", i.editor.Web.Name, errNoPage, m.old)
	}
	spec := p.Change.Spec(m.Site.Domain)
	m.keepAnswers(i.Existing.Index(&m.Website), spec.VHost)
	spec.Index, spec.NotFound, spec.Closed = m.request.Site.Index, m.request.Site.NotFound, m.request.Site.Closed
	var err error
	if spec.VHost, err = i.editor.Web.Render(spec.Template, vhost.FieldsOf(i.editor.Root, &spec.Site)); err != nil {
		return nil, templateError{err}
	}
	// A template of one's own may not know the rules that close paths.
	spec.Closed = slices.DeleteFunc(spec.Closed, func(pattern string) bool { return !strings.Contains(spec.VHost, pattern) })
	m.request.Site.Closed = spec.Closed
	return spec, nil
}

// compareAnswers sets the differences of a candidate. Unless a closed path opens without --open, it also
// removes from the lost directives (Unsupported) those whose effect the answers would have shown.
func (i *Importer) compareAnswers(m *model) {
	m.Differences = append(m.differences(), m.outsideFiles()...)
	if status := m.oldAnswers[slices.Index(m.pages, probedPath{path: "/", kind: real})].Status; status > 0 && status < 400 {
		moves := slices.ContainsFunc(m.Differences, func(d Difference) bool { return d.Path == "/" })
		m.Front = &sites.FrontPage{At: m.Address(), MayMove: moves}
	}
	opens := slices.ContainsFunc(m.Differences, func(d Difference) bool { return d.Opens && !listsPath(i.options.Open, d.Path) })
	if !opens {
		m.Unsupported = slices.DeleteFunc(slices.Clone(m.Unsupported), func(text string) bool { return slices.Contains(m.Observable, text) })
	}
}

// passwordFiles returns the existing password files that the web server's configuration or the candidates'
// settings files name, except those inside a candidate's document root.
func (i *Importer) passwordFiles(list []*Candidate) []string {
	files := i.Existing.PasswordFiles()
	for _, cand := range list {
		for _, text := range cand.Content.Settings {
			for line := range strings.Lines(text) {
				if found := namedFile().FindStringSubmatch(line); found != nil && !strings.HasSuffix(found[1], ".php") {
					files = append(files, found[1])
				}
			}
		}
	}
	return slices.DeleteFunc(lists.Unique(files), func(file string) bool {
		info, err := os.Stat(file)
		return err != nil || !info.Mode().IsRegular() || slices.ContainsFunc(list, func(cand *Candidate) bool { return host.Within(file, filepath.Clean(cand.Root)) })
	})
}

// change returns the new virtual host of a site for the test web server. A new certificate is not installed
// yet, so it writes that to scratch, and has the virtual host use this copy.
func (i *Importer) change(p *plan.Plan, spec *site.Spec, cand *Candidate, scratch string) (vhost.Change, error) {
	text := vhost.WithRoot(i.editor.Root, spec.VHost)
	if pem := p.Change.Certificates[spec.Certificate]; pem != nil {
		file := filepath.Join(scratch, spec.Certificate+".pem")
		if err := os.WriteFile(file, pem, 0o600); err != nil {
			return vhost.Change{}, err
		}
		text = strings.ReplaceAll(text, filepath.Join(i.editor.Certificates, spec.Certificate+".pem"), file)
	}
	return vhost.Change{Domain: spec.Domain, Text: text, Replaced: cand.Replaced}, nil
}

// questions returns the requests for all pages.
func (m *model) questions() []vhost.Question {
	return lists.Map(m.pages, func(one probedPath) vhost.Question {
		return vhost.Question{At: m.Address(), Host: m.Site.Domain, Path: (&url.URL{Path: one.path}).EscapedPath(), TLS: m.Certificate != "", User: one.user}
	})
}

// keepAnswers sets the start pages, closed paths and handling of missing pages of the new site so that it answers like the
// old virtual host. names are the files that may be start pages.
func (m *model) keepAnswers(names []string, virtualHost string) {
	// shown returns the name of the file with which the old virtual host answered a path, or else the status.
	shown := func(path string) string {
		n := slices.IndexFunc(m.pages, func(p probedPath) bool { return p.path == path })
		text := m.describe(m.oldAnswers[n])
		if text == programText {
			return "index.php" // which runs only in the document root
		}
		return text[strings.LastIndex(text, "/")+1:]
	}
	// The model has a directory for each name, and for each pair of them. Their answers show which names are start
	// pages, and which of two comes first.
	var order []int
	for n := range names {
		if shown("/"+pairName(n, n)+"/") == names[n] {
			order = append(order, n)
		}
	}
	slices.SortStableFunc(order, func(a, b int) int {
		if a == b {
			return 0
		}
		if shown("/"+pairName(min(a, b), max(a, b))+"/") == names[a] {
			return -1
		}
		return 1
	})
	m.request.Site.Index = lists.Map(order, func(n int) string { return names[n] })
	m.request.Site.Closed = m.closedPatterns(virtualHost)
	m.request.Site.NotFound = m.files["index.php"] && m.Site.PHP != "" && shown("/"+absentInside) == "404"
}

// closedPatterns returns the path patterns that the new site should close. They come from the old virtual
// host, and from the .htaccess rules that virtualHost, the new one, does not enforce. A pattern counts only
// if the old virtual host has refused all test pages that match it.
func (m *model) closedPatterns(virtualHost string) (patterns []string) {
	candidates := slices.Clone(m.Closed)
	for _, r := range webconf.Rules(m.Content.Settings) {
		if !r.InForce(virtualHost) {
			candidates = append(candidates, r.Pattern)
		}
	}
	for _, pattern := range candidates {
		re, err := regexp.Compile(pattern)
		if err != nil || site.CheckClosed(pattern) != nil || slices.Contains(patterns, pattern) {
			continue
		}
		matched, open := false, false
		for n, page := range m.pages {
			if re.MatchString(page.path) {
				status, text := m.oldAnswers[n].Status, m.describe(m.oldAnswers[n])
				matched = true
				open = open || status != 0 && status != 403 && status != 404 && status != 410 && text != runs+"index.php" // which can answer for it
			}
		}
		if matched && !open {
			patterns = append(patterns, pattern)
		}
	}
	return patterns
}

// The answers of programs, for people.
const (
	runs        = "runs /"
	programText = "text of a program"
)

// isOfSite reports whether an answer comes from the site: it has one of its files, or its rules have refused the request.
func (m *model) isOfSite(a vhost.Answer) bool {
	refused := a.Status == 0 || a.Status == 401 || a.Status == 403
	return refused || a.Status == 200 && a.Location == "" && m.describe(a) != "200"
}

// describe returns a short text for an answer, by which answers are also compared: "/NAME" for a file of the
// model, "runs /NAME" for a program, programText for its source, "301 to URL", "closed" for no answer, or
// else the status.
//
// The body tells which file has answered, and how. A plain file of the model contains fileText and its own
// name. A program is `<?php echo "NAME";` (vhost.Program): if it runs, the body is its name alone, and if the
// server sends it as a file, the body begins with "<?php echo ".
func (m *model) describe(a vhost.Answer) string {
	text := strings.TrimSpace(a.Text)
	name, isFile := strings.CutPrefix(text, fileText)
	switch {
	case a.Status == 0:
		return "closed"
	case a.Location != "":
		to, err := url.Parse(a.Location)
		if err == nil && strings.EqualFold(to.Hostname(), m.Site.Domain) {
			a.Location = to.RequestURI()
		}
		return fmt.Sprintf("%d to %s", a.Status, a.Location)
	case a.Status == 200 && strings.HasPrefix(text, "<?php echo "):
		return programText
	case a.Status == 200 && isFile:
		return "/" + name
	case a.Status == 200 && m.files[text]:
		return runs + text
	}
	return fmt.Sprint(a.Status)
}

// differences compares the old and the new answer for each page. It returns the pages that were closed and
// now open, and the other changes that matter: those of the site's own pages, and one example for each change
// of missing paths.
func (m *model) differences() (list Differences) {
	listed := map[[2]string]bool{} // answers for paths that do not exist, which are the same for many
	ranOnlyNamed := m.ranOnlyNamed()
	for n, page := range m.pages {
		old, current := m.oldAnswers[n], m.newAnswers[n]
		p := answerPair{probedPath: page, oldStatus: old.Status, newStatus: current.Status, before: m.describe(old), after: m.describe(current)}
		if p.fallsToIndex() {
			continue
		}
		answers := [2]string{p.before, p.after}
		if opens := p.opens(ranOnlyNamed); opens || p.matters() && !p.same() && !listed[answers] {
			list = append(list, Difference{Path: page.path, Before: p.before, After: p.after, Opens: opens})
			listed[answers] = page.kind == missing
		}
	}
	return list
}

// testProgram is the path of a program in the model that no rule of a site is likely to name.
const testProgram = "/x.php"

// ranOnlyNamed reports whether the old virtual host ran only some programs, by their names: it has sent the
// source of the test program.
func (m *model) ranOnlyNamed() bool {
	return slices.ContainsFunc(m.pages, func(page probedPath) bool {
		return page.path == testProgram && m.describe(m.oldAnswers[slices.Index(m.pages, page)]) == programText
	})
}

// answerPair is a page with the answers of the old and the new virtual host.
type answerPair struct {
	probedPath
	oldStatus, newStatus int    // 0 for no answer
	before, after        string // as describe returns them
}

// refuses reports whether a status keeps visitors from the page. 404 does so only if the file exists.
func (p probedPath) refuses(status int) bool {
	return status == 0 || status == 401 || status == 403 || status == 410 || status == 404 && p.kind != missing
}

// wasClosedToAll reports whether the page was refused, and no password would have opened it.
func (p answerPair) wasClosedToAll() bool { return p.refuses(p.oldStatus) && p.oldStatus != 401 }

// nowRuns reports whether a program runs whose source was sent before.
func (p answerPair) nowRuns() bool {
	return p.before == programText && strings.HasPrefix(p.after, runs)
}

// fallsToIndex reports whether index.php now answers for a directory without a start page, as it does for
// what is missing. That shows nothing of the directory.
func (p answerPair) fallsToIndex() bool {
	return strings.HasSuffix(p.path, "/") && p.wasClosedToAll() && p.after == runs+"index.php"
}

// opens reports whether visitors get something that the old virtual host kept from them.
func (p answerPair) opens(ranOnlyNamed bool) bool {
	switch {
	case p.refuses(p.oldStatus) && p.newStatus == 200:
		return true // a refused page is served
	case p.kind == missing && (p.oldStatus == 401 || p.oldStatus == 403) && p.newStatus == 404:
		return true // a rule is lost: a file at this path would be served
	case p.kind == real && strings.HasPrefix(p.before, runs) && p.after == p.path:
		return true // a program answered for the file, and now the file itself is sent
	case p.nowRuns() && !ranOnlyNamed:
		return true // a rule kept this program from running, such as php_flag engine off
	}
	return false
}

// same reports whether visitors get the same from both virtual hosts. One refusal is as good as another.
func (p answerPair) same() bool {
	return p.before == p.after || p.wasClosedToAll() && p.refuses(p.newStatus)
}

// matters reports whether a change of the answer is worth listing, even if it opens nothing.
func (p answerPair) matters() bool {
	switch {
	case p.nowRuns():
		return p.path == testProgram // it stands for all programs
	case p.oldStatus >= 500:
		return false // the page did not work before
	case p.kind == missing:
		return p.oldStatus != 404 && !p.refuses(p.oldStatus) // it had an answer of its own, such as a redirect
	}
	return p.kind == real // not a file that the site only could get
}

// namedFile matches a setting that names a file, which the web server or PHP reads for each page.
var namedFile = input.Pattern(`(?i)^\s*(?:Auth(?:User|Group)File|(?:php_(?:admin_)?value\s+)?auto_(?:prepend|append)_file)[\s=]+["']?(/[^"'\s]+)`)

// besideProgram matches a path in a program that begins at the program or its directory: dirname(__DIR__).'/vendor/autoload.php'.
var besideProgram = input.Pattern(`(?i)((?:dirname\s*\(\s*)*)__(DIR|FILE)__(?:\s*,\s*(\d))?[\s)]*\.\s*["'](/[^"'$]+)["']`)

// outsideFiles returns a difference for each existing file outside the document root that the site's settings
// or PHP programs refer to. Such files do not move with the site: nodes do not have them, and PHP must not
// read them.
func (m *model) outsideFiles() (list Differences) {
	note := func(name string, line int, file string) {
		if file = filepath.Clean(file); host.Within(file, m.old) || host.Within(file, "/usr/share/php") {
			return
		}
		if _, err := os.Stat(file); err == nil {
			list = append(list, Difference{Path: fmt.Sprintf("%s:%d", name, line), Before: file, After: "not with the site"})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(m.Content.Settings)) {
		for n, line := range strings.Split(m.Content.Settings[name], "\n") {
			if found := namedFile().FindStringSubmatch(line); found != nil {
				note(name, n+1, found[1])
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(m.Content.Programs)) {
		for n, line := range strings.Split(m.Content.Programs[name], "\n") {
			for _, found := range besideProgram().FindAllStringSubmatch(line, -1) {
				// Count how many directories the expression goes up from the program's file.
				levels, _ := strconv.Atoi(found[3]) // of the innermost dirname()
				levels = max(levels, 1) - 1 + strings.Count(strings.ToLower(found[1]), "dirname")
				if strings.EqualFold(found[2], "DIR") {
					levels++
				}
				note(name, n+1, filepath.Join(m.old, name, strings.Repeat("../", levels), found[4]))
			}
		}
	}
	return list
}

// listsPath reports whether a path is named in a list, by itself or with a directory above, which ends with a slash.
func listsPath(named []string, path string) bool {
	return slices.ContainsFunc(named, func(name string) bool {
		return name == path || strings.HasSuffix(name, "/") && strings.HasPrefix(path, name)
	})
}

// oneLine returns the text of an error on one line.
func oneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }
