package answers

import (
	"context"
	"path"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/site/account"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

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

	known := len(s.files)
	var ruledScripts, singleFiles []string
	for _, re := range closed {
		s.addSamples(deniedFile, docroot, below("/", candidates), re)
		matching := lists.Filter(below("/", scripts), re.MatchString)
		ruledScripts = append(ruledScripts, matching[:min(len(matching), scriptsPerRule)]...)
	}
	rules := lists.Filter(webconf.Rules(settings), func(r webconf.Rule) bool { return !strings.HasPrefix(r.Name, "php_") })
	slices.SortStableFunc(rules, func(a, b webconf.Rule) int { return strings.Count(a.File, "/") - strings.Count(b.File, "/") })
	local, admitsSome := map[string]bool{}, map[string]bool{} // by file
	for _, rule := range rules {
		admitsSome[rule.File] = admitsSome[rule.File] || rule.CoversDirectory() && rule.Pattern == ""
		local[rule.File] = local[rule.File] || rule.CoversDirectory() && rule.AdmitsLocal()
	}
	ctx, cancel := context.WithTimeout(ctx, matchLimit)
	defer cancel()
	for i, rule := range rules {
		deniesAll := rule.Pattern != "" && !admitsSome[rule.File]
		if rule.CoversDirectory() {
			page := target{kind: guardedPage, closed: deniesAll, admitsLocal: local[rule.File]}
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
		s.isShut = s.isShut || deniesAll && scope.MatchString("/") && scope.MatchString(absentPath)
		dir := path.Dir("/" + rule.File)
		if rule.Pattern != "" {
			singleFiles = append(singleFiles, fewMatches(scope, slices.Concat(below(dir, candidates), below(dir, scripts)))...)
		} else if !rule.CoversDirectory() {
			s.addLimitedPage(rule)
		}
		ruledScripts = append(ruledScripts, s.addRuled(docroot, rule, scope, below(dir, candidates), below(dir, scripts))...)
	}
	s.addMatched(docroot, below("/", candidates), below("/", scripts))
	s.addValuable(docroot, candidates)
	copy(s.files[known:], valuableFirst(s.files[known:], func(t *target) string { return t.newPath }))
	s.addInternal(docroot, hidden, scripts)
	for _, name := range ruledScripts { // They come last, since some are already known to be safe to run.
		s.add(&s.scripts, target{kind: guardedPage, mustNotRun: true}, path.Join(docroot, name), "")
	}
	for _, name := range singleFiles {
		single := target{kind: guardedFile, mustNotRun: true}
		if script().MatchString(name) {
			single.kind = guardedPage
		}
		s.add(&s.scripts, single, path.Join(docroot, name), "")
	}
}

// addLimitedPage adds the URL at which a rewrite rule with conditions begins to apply. It need not be that of a file, and an
// application that takes over the site would answer there.
func (s *search) addLimitedPage(rule webconf.Rule) {
	if rule.Name != "rewriterule" || s.newRoot != "" {
		return
	}
	for _, pattern := range []string{rule.Scope, strings.TrimPrefix(rule.Hint, "(?i)")} {
		rest, isAnchored := strings.CutPrefix(pattern, "^")
		re := webconf.Compile(rest)
		if !isAnchored || re == nil {
			continue
		}
		if prefix, _ := re.LiteralPrefix(); len(prefix) > 1 && prefix[0] == '/' {
			page := &target{kind: frontPage, oldPath: prefix, newPath: prefix, speculative: true, mustNotRun: true}
			s.guesses = append(s.guesses, s.withAbsent(page)...)
		}
	}
}

// below returns the first of the names that are in a directory.
func below(dir string, names []string) (inside []string) {
	prefix := strings.TrimSuffix(dir, "/") + "/"
	for _, name := range names {
		if len(inside) == maxCandidates {
			break
		}
		if strings.HasPrefix(name, prefix) {
			inside = append(inside, name)
		}
	}
	return inside
}

// addRuled adds samples of the files that a rule applies to, and returns samples of the scripts.
func (s *search) addRuled(docroot string, rule webconf.Rule, scope *regexp.Regexp, candidates, scripts []string) []string {
	scripts = lists.Filter(narrow(scripts, rule.Hint), scope.MatchString)
	if rule.Pattern != "" {
		s.addSamples(deniedFile, docroot, candidates, scope)
	} else {
		s.addSamples(guardedFile, docroot, narrow(candidates, rule.Hint), scope)
	}
	if rule.Pattern == "" && !rule.CoversDirectory() {
		s.addScript(docroot, scripts, rule)
	}
	return scripts[:min(len(scripts), scriptsPerRule)]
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
		wasAbove := s.movesUp && !s.wasInReach(file)
		if (s.wasInReach(file) || wasAbove) && !s.seen[s.new.pathOf(file)] {
			added++
			s.add(&s.files, target{kind: valuableFile, speculative: true, wasAbove: wasAbove}, file, "")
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
