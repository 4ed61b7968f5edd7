package webconf

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
)

// Rule is a directive that closes something, or that has a password asked for it.
type Rule struct {
	Text    string // as written
	Name    string // in lower case
	File    string // with its directive
	Line    int
	Pattern string // regular expression of the paths that it closes, "" if that depends on something else
}

// String returns the rule with its place: "Deny from all (data/.htaccess:1)".
func (r Rule) String() string { return fmt.Sprintf("%s (%s:%d)", r.Text, r.File, r.Line) }

// Rules returns what files such as .htaccess close: settings has their texts, by name relative to the document root. It
// does not know whether a web server reads them.
func Rules(settings map[string]string) (list []Rule) {
	for name, text := range settings {
		if path.Base(name) != ".htaccess" {
			continue
		}
		directives, err := parseApache(text)
		if err != nil {
			continue
		}
		in := path.Join("/", path.Dir(name))
		for _, r := range closingRules(in, directives) {
			r.File = name
			list = append(list, r)
		}
	}
	slices.SortFunc(list, func(a, b Rule) int { return cmp.Or(strings.Compare(a.File, b.File), a.Line-b.Line) })
	return list
}

// InForce reports whether a site with this virtual host closes what the rule does: Apache heeds the directive, or the
// virtual host has the same pattern, or it is about hidden files, which all sites close.
func (r *Rule) InForce(vhost string) bool {
	for line := range strings.Lines(strings.ReplaceAll(vhost, "\\\n", " ")) {
		words := strings.Fields(strings.ToLower(line))
		if slices.Equal(words, []string{"allowoverride", "all"}) || len(words) > 0 && words[0] == "allowoverridelist" && slices.Contains(words, r.Name) {
			return true
		}
	}
	shown := func(path string) bool { return !strings.Contains(path, "/.") }
	return r.Pattern != "" && (strings.Contains(vhost, `"`+r.Pattern+`"`) || !slices.ContainsFunc(examplesMatching(r.Pattern), shown))
}

// closingRules returns the rules among the directives that apply in a directory of URLs.
func closingRules(in string, list []directive) (rules []Rule) {
	everything := "^" + regexp.QuoteMeta(strings.TrimSuffix(in, "/")) + "/"
	conditions := false // of the next RewriteRule
	// With one of these, Require and Deny may let some clients pass.
	admitsSome := slices.ContainsFunc(list, func(d directive) bool {
		return slices.Contains([]string{"allow", "satisfy", "auth_basic", "authtype"}, d.name)
	})
	for i := range list {
		d := &list[i]
		last := ""
		if len(d.args) > 0 {
			last = d.args[len(d.args)-1]
		}
		pattern, inner, closes := everything, "", d.forbids() // inner: what rules in a section close; "?": unknown
		switch d.name {
		case "require", "deny":
			if !slices.Contains([]string{"all", "denied"}, strings.ToLower(last)) || admitsSome {
				pattern = ""
			}
		case "rewritecond":
			conditions = true
			continue
		case "rewriterule":
			pattern = below(in, d.firstArg())
			if conditions {
				pattern = ""
			}
			conditions = false
		case "php_flag", "php_admin_flag":
			pattern = everything + `.*\.ph(p|tml|ar)(/|$)`
		case "redirect":
			pattern = "^" + regexp.QuoteMeta(last)
		case "redirectmatch":
			pattern = last
		case "files", "filesmatch":
			if inner = last; d.name == "files" && len(d.args) == 1 {
				inner = "^" + strings.NewReplacer(`\*`, "[^/]*", `\?`, "[^/]").Replace(regexp.QuoteMeta(last)) + "$"
			}
			inner = everything + "(.*/)?" + within(inner)
		case "location", "locationmatch":
			inner = located(d)
		case "if", "elseif", "else", "limit", "limitexcept", "limit_except", "directory", "directorymatch":
			inner = "?"
		case "requireall", "requireany", "requirenone":
			inner = "?"
		}
		if closes {
			rules = append(rules, Rule{Text: d.text, Name: d.name, Line: d.line, Pattern: pattern})
		}
		for _, r := range closingRules(in, d.body) {
			if inner == "?" {
				r.Pattern = ""
			} else if inner != "" && r.Pattern == everything {
				r.Pattern = inner
			}
			rules = append(rules, r)
		}
	}
	return rules
}

// forbids reports whether a directive closes what it applies to, or asks for a password.
func (d *directive) forbids() bool {
	words := strings.ToLower(strings.Join(d.args, " "))
	last := ""
	if len(d.args) > 0 {
		last = strings.ToUpper(d.args[len(d.args)-1])
	}
	switch d.name {
	case "require":
		return words != "all granted"
	case "deny": // of both servers
		return true
	case "internal":
		return true
	case "return", "redirect", "redirectmatch":
		return slices.Contains([]string{"401", "403", "404", "410", "444", "gone"}, strings.ToLower(d.firstArg()))
	case "rewriterule":
		return slices.ContainsFunc(strings.Split(strings.Trim(last, "[]"), ","), func(flag string) bool {
			flag = strings.TrimSpace(flag)
			return slices.Contains([]string{"F", "FORBIDDEN", "G", "GONE", "R=403", "R=404", "R=410"}, flag)
		})
	case "php_flag", "php_admin_flag":
		return words == "engine off" || words == "engine 0"
	}
	return false
}

// below returns a pattern of URLs for one that RewriteRule has in a directory. There, paths have no slash in front, but in a
// virtual host they do.
func below(in, pattern string) string {
	rest, anchored := strings.CutPrefix(pattern, "^")
	begin := "^" + regexp.QuoteMeta(strings.TrimSuffix(in, "/")) + "/"
	switch {
	case anchored:
		rest = strings.TrimPrefix(strings.TrimPrefix(rest, "/"), "?")
	case in == "/":
		return pattern
	default:
		begin += ".*"
	}
	return begin + grouped(rest)
}

// within returns a pattern of the last name of a URL for one of file names.
func within(pattern string) string {
	rest, anchored := strings.CutPrefix(pattern, "^")
	rest, ends := strings.CutSuffix(rest, "$")
	if rest = grouped(rest); !anchored {
		rest = "[^/]*" + rest
	}
	if !ends {
		rest += "[^/]*"
	}
	return rest + "$"
}

// grouped puts alternatives in parentheses.
func grouped(pattern string) string {
	if re, err := syntax.Parse(pattern, syntax.Perl); err != nil || re.Op == syntax.OpAlternate || strings.Contains(pattern, "|") {
		return "(?:" + pattern + ")"
	}
	return pattern
}

// located returns the pattern of URLs for a location of nginx or a section Location of apache, "?" if it cannot be
// written as one.
func located(d *directive) string {
	if len(d.args) == 0 {
		return "?"
	}
	last := d.args[len(d.args)-1]
	switch mark := d.firstArg(); {
	case d.name == "locationmatch" || mark == "~":
		return last
	case mark == "~*":
		return "(?i)" + last
	case mark == "=":
		return "^" + regexp.QuoteMeta(last) + "$"
	case strings.ContainsAny(last, "*?["):
		return "?"
	case len(d.args) == 1 && !strings.HasSuffix(last, "/"):
		return "^" + regexp.QuoteMeta(last) + "(/|$)"
	}
	return "^" + regexp.QuoteMeta(last)
}

// observable reports whether requests to the old and the new virtual host would show that the directive is missing in
// the new one: Served.Examples returns paths that such a directive concerns.
func (d *directive) observable() bool {
	const single = `rewrite rewriteengine rewritebase rewriteoptions redirect redirectmatch redirectpermanent redirecttemp
		allow deny order satisfy require requireall requireany requirenone internal return try_files expires etag log_not_found
		auth_basic auth_basic_user_file authtype authname authuserfile authbasicprovider
		error_page fastcgi_pass fastcgi_index fastcgi_split_path_info fastcgi_param fastcgi_intercept_errors set`
	examples := func(pattern string) bool { return len(examplesMatching(pattern)) > 0 }
	switch d.name {
	case "rewriterule", "rewrite":
		return examples(d.firstArg())
	case "rewritecond":
		return strings.Contains(d.firstArg(), "REQUEST_URI") || strings.Contains(d.firstArg(), "REQUEST_FILENAME")
	case "if":
		if condition := strings.Join(d.args, " "); !strings.Contains(condition, "uri") && !strings.Contains(condition, "request_filename") {
			return false
		}
	case "location", "locationmatch", "files", "filesmatch":
		if len(d.args) == 0 || (len(d.args) > 1 || strings.HasSuffix(d.name, "match")) && !examples(d.args[len(d.args)-1]) {
			return false
		}
	default:
		return slices.Contains(strings.Fields(single), d.name) || slices.Contains(strings.Fields(apacheQuiet+" "+nginxQuiet), d.name)
	}
	return !slices.ContainsFunc(d.body, func(inner directive) bool { return !inner.observable() })
}
