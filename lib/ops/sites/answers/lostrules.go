package answers

import (
	"net/http"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/lists"
)

// ruleKey identifies a rule, wherever it stands in its file.
type ruleKey struct{ file, text, scope string }

// contentOf returns the rules and the files in a site's document root, or none if that cannot be read.
func contentOf(root string, s *site.Site) (rules map[ruleKey]webconf.Rule, files []string) {
	docroot := realPath(root, s, s.RelativeRoot())
	if docroot == "" {
		return nil, nil
	}
	settings, files, err := account.Overview(docroot)
	if err != nil {
		return nil, nil
	}
	rules = map[ruleKey]webconf.Rule{}
	for _, rule := range webconf.Rules(settings) {
		rules[ruleKey{rule.File, rule.Text, rule.Scope}] = rule
	}
	return rules, files
}

// lostRules returns the rules that are not among the kept ones, in the order of their places.
func lostRules(rules, kept map[ruleKey]webconf.Rule) (lost []webconf.Rule) {
	for key, rule := range rules {
		if _, isKept := kept[key]; !isKept {
			lost = append(lost, rule)
		}
	}
	slices.SortFunc(lost, func(a, b webconf.Rule) int { return strings.Compare(a.String(), b.String()) })
	return lost
}

// arrivals returns the valuable files that have come with the new files of a site, and that a lost rule would have kept
// from visitors. After a leak, people delete a dump and deny its kind, and a rollback undoes both. Nobody could request
// these files beforehand, so the rule has to stand in for that answer.
func (s *watched) arrivals(root string) (list []*target) {
	if len(s.rules) == 0 || !s.before.ServesFiles() {
		return nil
	}
	kept, files := contentOf(root, &s.after.Site)
	lost := lists.Filter(lostRules(s.rules, kept), func(rule webconf.Rule) bool {
		isCertain := rule.Pattern != "" || rule.AsksForPassword()
		return isCertain && len(rule.Scope) <= maxPattern && (s.before.HasOwnApache() || rule.InForce(s.before.VHost))
	})
	if len(lost) == 0 {
		return nil
	}
	seen := lists.Set(lists.Map(s.targets, func(t *target) string { return t.newPath }))
	files = lists.Filter(files, valuable().MatchString)
	for _, rule := range lost[:min(len(lost), maxRules)] {
		scope := webconf.Compile(rule.Scope)
		status := http.StatusForbidden
		if rule.AsksForPassword() {
			status = http.StatusUnauthorized
		}
		for _, name := range files[:min(len(files), maxCandidates)] {
			urlPath := "/" + name
			if scope == nil || len(list) == maxFiles || seen[urlPath] || !scope.MatchString(urlPath) {
				continue
			}
			seen[urlPath] = true
			list = append(list, &target{kind: deniedFile, newPath: urlPath, recorded: true, was: reply{status: status}})
		}
	}
	return list
}
