package answers

import (
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/site/webconf"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// maxSingleFiles is how many files a rule may deny for all of them to be requested, and how many can be closed by name.
const maxSingleFiles = 20

// plainFile matches the URL paths that a closed pattern can name without quoting more than a dot.
var plainFile = input.Pattern(`^[\w./-]{1,400}$`)

// patternsOf returns the patterns of those rules that deny paths to everybody.
func patternsOf(rules []webconf.Rule) (patterns []*regexp.Regexp) {
	for _, rule := range rules {
		if rule.Pattern == "" || len(rule.Pattern) > maxPattern || len(patterns) == maxRules {
			continue
		}
		if re := webconf.Compile(rule.Pattern); re != nil {
			patterns = append(patterns, re)
		}
	}
	return patterns
}

// fewMatches returns the names that match, or nil if there are more than maxSingleFiles.
func fewMatches(re *regexp.Regexp, names []string) (matching []string) {
	for _, name := range names {
		if !re.MatchString(name) {
			continue
		}
		if len(matching) == maxSingleFiles {
			return nil
		}
		matching = append(matching, name)
	}
	return matching
}

// opensSingleFiles reports whether the opened targets are all that the new files have opened, so that closing them by
// name protects as much as the lost rules did. That is so if the rules denied a few files to everybody, and each of those
// has been requested. Dumps and index files do not qualify, since they may have further URLs.
func (s *watched) opensSingleFiles(root string, opened []*target) bool {
	if len(s.rules) == 0 || len(opened) == 0 || len(opened) > maxSingleFiles {
		return false
	}
	kept, names := contentOf(root, &s.after.Site)
	var files []string
	for _, name := range names {
		if !strings.Contains("/"+name, "/.") {
			files = append(files, "/"+name)
		}
	}
	asked := lists.Set(lists.Map(s.targets, func(t *target) string { return t.newPath }))
	var covered []string
	for _, re := range patternsOf(lostRules(s.rules, kept)) {
		matching := fewMatches(re, files)
		if !slices.ContainsFunc(matching, func(name string) bool { return !asked[name] }) {
			covered = append(covered, matching...)
		}
	}
	for _, t := range opened {
		isOrdinary := plainFile().MatchString(t.newPath) && !valuable().MatchString(t.newPath) && !strings.HasPrefix(path.Base(t.newPath), "index.")
		if t.was.status != http.StatusForbidden || !isOrdinary || !slices.Contains(covered, t.newPath) {
			return false
		}
	}
	return true
}
