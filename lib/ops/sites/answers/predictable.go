package answers

import (
	"slices"

	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/webconf"
)

// IsPredictable reports whether a difference that Predict finds is due to the files. The sites have to be served in the same
// way, and the source has to lack one of the site's rules: a rule that both have may depend on the domain.
func IsPredictable(root string, s, source *site.Site) bool {
	if s.Template != source.Template || s.Htaccess != source.Htaccess || !s.ServesFiles() || !source.ServesFiles() {
		return false
	}
	for _, pattern := range s.Closed {
		if !slices.Contains(source.Closed, pattern) {
			return false
		}
	}
	kept := rulesOf(root, source)
	for rule := range rulesOf(root, s) {
		if !kept[rule] {
			return true
		}
	}
	return false
}

// ruleKey identifies a rule, wherever it stands in its file.
type ruleKey struct{ file, text, scope string }

// rulesOf returns the rules in a site's document root, or none if that cannot be read.
func rulesOf(root string, s *site.Site) map[ruleKey]bool {
	docroot := realPath(root, s, s.RelativeRoot())
	if docroot == "" {
		return nil
	}
	settings, _, err := account.Overview(docroot)
	if err != nil {
		return nil
	}
	rules := map[ruleKey]bool{}
	for _, rule := range webconf.Rules(settings) {
		rules[ruleKey{rule.File, rule.Text, rule.Scope}] = true
	}
	return rules
}
