package cpanel

import (
	"fmt"
	"path"
	"strings"

	"iwx/lib/site"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// noteRulesAbove reports the passwords and access rules of a .htaccess file that is above the document root of a site.
// cPanel's Apache applies them to that site too, but here it reads nothing above the root.
func (t *translator) noteRulesAbove(name, text string) {
	dir := site.HomeName + strings.TrimPrefix(path.Dir(name), home)
	for _, s := range t.account.Sites {
		below, isBelow := strings.CutPrefix(s.Docroot, dir+"/")
		if !isBelow {
			continue
		}
		rules := lists.Filter(webconf.Rules(map[string]string{".htaccess": text}), func(r webconf.Rule) bool {
			return r.MayApplyBelow("/" + below + "/")
		})
		if len(rules) == 0 {
			continue
		}
		t.skip("%.300q: these rules no longer protect %s, whose document root is below them: %s; copy them to %.300q",
			shown(name), s.Domain, human.JoinAtMost(lists.Map(rules, describeRule), 10), path.Join(shown(path.Dir(name)), below, ".htaccess"))
	}
}

func describeRule(r webconf.Rule) string {
	if r.Section != "" {
		return fmt.Sprintf("%.100s in <%.100s> (line %d)", r.Text, r.Section, r.Line)
	}
	return fmt.Sprintf("%.100s (line %d)", r.Text, r.Line)
}
