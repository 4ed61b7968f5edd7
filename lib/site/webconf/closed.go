package webconf

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"

	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Rule is a directive that closes something, or that has a password asked for it.
type Rule struct {
	Text    string // as written
	Name    string // in lower case
	File    string // with its directive
	Line    int
	Pattern string // regular expression of the paths that it closes, "" if that depends on something else
	Scope   string // likewise, of the paths that it may close
	Section string // the <Files> or <Location> that narrows it, without the brackets
	Hint    string // regular expression of paths from a RewriteCond of the rule, or ""
	whole   bool   // it restricts access to its whole directory
}

// CoversDirectory reports whether a rule restricts who may visit the whole directory of its file.
func (r Rule) CoversDirectory() bool { return r.whole }

// AsksForPassword reports whether a rule admits only users who have logged in.
func (r Rule) AsksForPassword() bool {
	words := strings.Fields(strings.ToLower(r.Text))
	return r.Name == "require" && len(words) > 1 && slices.Contains([]string{"valid-user", "user", "group"}, words[1])
}

// AdmitsLocal reports whether a rule lets in all requests that come from the server itself.
func (r Rule) AdmitsLocal() bool {
	return slices.Equal(strings.Fields(strings.ToLower(r.Text)), []string{"require", "local"})
}

// MayApplyBelow reports whether a rule may close paths in a directory, which begins and ends with a slash.
func (r Rule) MayApplyBelow(dir string) bool {
	rest, anchored := strings.CutPrefix(r.Scope, "^")
	re := Compile(rest)
	if !anchored || re == nil || r.Name != "rewriterule" {
		return true
	}
	prefix, _ := re.LiteralPrefix()
	return strings.HasPrefix(dir, prefix) || strings.HasPrefix(prefix, dir)
}

// Compile returns an approximation of a web server's regular expression, which may match more, or nil if it has none.
func Compile(pattern string) *regexp.Regexp {
	re, _ := regexp.Compile(lookaround().ReplaceAllString(pattern, ""))
	return re
}

// String returns the rule with its place: "Deny from all (data/.htaccess:1)".
func (r Rule) String() string { return fmt.Sprintf("%s (%s:%d)", r.Text, r.File, r.Line) }

// Rules returns the directives in .htaccess files that deny access or ask for a password, sorted by file and
// line. settings has the texts of files by their paths relative to the document root. Rules does not know
// whether a web server reads them.
func Rules(settings map[string]string) (list []Rule) {
	for name, text := range settings {
		if path.Base(name) != ".htaccess" {
			continue
		}
		directives, err := parseApache(text)
		if err != nil {
			continue
		}
		dir := path.Join("/", path.Dir(name))
		for _, r := range closingRules(dir, directives) {
			r.File = name
			list = append(list, r)
		}
	}
	slices.SortFunc(list, func(a, b Rule) int { return cmp.Or(strings.Compare(a.File, b.File), a.Line-b.Line) })
	return list
}

// InForce reports whether a site with the virtual host vhost denies the paths that the rule denies. That is
// so if Apache accepts the directive in .htaccess, if the virtual host has the same pattern, or if the rule
// covers only hidden files, which all sites deny.
func (r *Rule) InForce(vhost string) bool {
	for line := range strings.Lines(strings.ReplaceAll(vhost, "\\\n", " ")) {
		words := strings.Fields(strings.ToLower(line))
		if slices.Equal(words, []string{"allowoverride", "all"}) || len(words) > 0 && words[0] == "allowoverridelist" && slices.Contains(words, r.Name) {
			return true
		}
	}
	shown := func(path string) bool { return !strings.Contains(path, "/.") }
	examples := examplesMatching(r.Pattern)
	onlyHidden := examples != nil && len(examples) < maxTexts && !slices.ContainsFunc(examples, shown)
	return r.Pattern != "" && (strings.Contains(vhost, `"`+r.Pattern+`"`) || onlyHidden)
}

// closingRules returns the directives in list that deny access or ask for a password, also those within
// sections. dir is the URL path of the directory in which they apply. Each rule has a regular expression of
// the paths that it denies, or "" if that depends on more than the path.
func closingRules(dir string, list []directive) (rules []Rule) {
	everything := "^" + regexp.QuoteMeta(strings.TrimSuffix(dir, "/")) + "/"
	hasConditions, hint := false, "" // of the next RewriteRule
	// With one of these, Require and Deny may let some clients pass.
	admitsSome := len(directivesNamed(list, "allow", "satisfy", "auth_basic", "authtype")) > 0
	for i := range list {
		d := &list[i]
		lastArg := d.lastArg()
		// pattern has the paths that d denies. If d is a section, sectionPattern has those to which the
		// rules in it apply; "?" if they are unknown.
		pattern, sectionPattern, closes := everything, "", d.forbids()
		scope := ""
		switch d.name {
		case "require", "deny":
			if !slices.Contains([]string{"all", "denied"}, strings.ToLower(lastArg)) || admitsSome {
				pattern = ""
			}
		case "rewritecond":
			hasConditions, hint = true, cmp.Or(d.pathCondition(), hint)
			continue
		case "rewriterule":
			pattern = lists.Join(alternatives(d.firstArg(), dir), "|", func(one string) string { return rewritePattern(dir, one) })
			if d.hasFlag("NC", "NOCASE") {
				pattern = "(?i)" + pattern
			}
			if strings.HasPrefix(d.firstArg(), "!") {
				pattern = ""
			} else if hasConditions {
				pattern, scope = "", pattern
			}
			hasConditions = false
		case "php_flag", "php_admin_flag":
			pattern = everything + `.*\.ph(p|tml|ar)(/|$)`
		case "redirect":
			pattern = "^" + regexp.QuoteMeta(lastArg)
		case "redirectmatch":
			pattern = lastArg
		case "files", "filesmatch":
			if sectionPattern = lastArg; d.name == "files" && len(d.args) == 1 {
				sectionPattern = "^" + strings.NewReplacer(`\*`, "[^/]*", `\?`, "[^/]").Replace(regexp.QuoteMeta(lastArg)) + "$"
			}
			sectionPattern = lists.Join(alternatives(sectionPattern, ""), "|", func(one string) string {
				return everything + "(.*/)?" + fileNamePattern(one)
			})
		case "location", "locationmatch":
			sectionPattern = locationPattern(d)
		case "if", "elseif", "else", "limit", "limitexcept", "limit_except", "directory", "directorymatch",
			"requireall", "requireany", "requirenone":
			sectionPattern = "?"
		}
		if closes {
			rule := Rule{Text: d.text, Name: d.name, Line: d.line, Pattern: pattern, Scope: cmp.Or(pattern, scope, everything)}
			rule.whole = d.name == "require" || d.name == "deny"
			if d.name == "rewriterule" {
				rule.Hint = hint
			}
			rules = append(rules, rule)
		}
		if d.name == "rewriterule" {
			hint = ""
		}
		for _, r := range closingRules(dir, d.body) {
			if sectionPattern != "" && sectionPattern != "?" && r.Scope == everything {
				r.Scope, r.Section, r.whole = sectionPattern, d.text, false
			}
			if sectionPattern == "?" {
				r.Pattern = ""
			} else if sectionPattern != "" && r.Pattern == everything {
				r.Pattern = sectionPattern
			}
			rules = append(rules, r)
		}
	}
	return rules
}

// forbids reports whether a directive of Apache or nginx denies access to the paths that it applies to, asks
// for a password, or turns PHP off.
func (d *directive) forbids() bool {
	words := strings.ToLower(strings.Join(d.args, " "))
	switch d.name {
	case "require":
		return words != "all granted"
	case "deny", "internal":
		return true
	case "return", "redirect", "redirectmatch":
		return slices.Contains([]string{"401", "403", "404", "410", "444", "gone"}, strings.ToLower(d.firstArg()))
	case "rewriterule":
		return d.hasFlag("F", "FORBIDDEN", "G", "GONE", "R=403", "R=404", "R=410")
	case "php_flag", "php_admin_flag":
		return words == "engine off" || words == "engine 0"
	}
	return false
}

// pathCondition returns the pattern of a RewriteCond that the requested path has to match, or "".
func (d *directive) pathCondition() string {
	isAboutPath := slices.Contains([]string{"%{REQUEST_URI}", "%{REQUEST_FILENAME}"}, d.firstArg())
	if !isAboutPath || len(d.args) < 2 || strings.HasPrefix(d.args[1], "!") || strings.HasPrefix(d.args[1], "-") {
		return ""
	}
	return "(?i)" + d.args[1]
}

// hasFlag reports whether a RewriteRule has one of the flags.
func (d *directive) hasFlag(flags ...string) bool {
	given := strings.Split(strings.Trim(strings.ToUpper(d.lastArg()), "[]"), ",")
	return slices.ContainsFunc(given, func(flag string) bool { return slices.Contains(flags, strings.TrimSpace(flag)) })
}

// rewritePattern converts the pattern of a RewriteRule in the directory dir to a regular expression of whole
// URL paths. In a directory, the pattern matches a relative path; in a virtual host, it may begin with a
// slash.
func rewritePattern(dir, pattern string) string {
	rest, anchored := strings.CutPrefix(pattern, "^")
	begin := "^" + regexp.QuoteMeta(strings.TrimSuffix(dir, "/")) + "/"
	switch {
	case anchored:
		rest = strings.TrimPrefix(strings.TrimPrefix(rest, "/"), "?")
	case dir == "/":
		return pattern
	default:
		begin += ".*"
	}
	return begin + grouped(rest)
}

// fileNamePattern converts a regular expression of file names, as in <FilesMatch>, to one that matches the
// whole last part of a URL path.
func fileNamePattern(pattern string) string {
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

// regexpToken matches an escape, a character class, or any other character of a regular expression.
var regexpToken = input.Pattern(`\\.|\[\^?\]?(\\.|[^]])*\]|.`)

// alternatives splits a pattern such as ^a$|^b$, whose anchors have to be converted one by one. A ^ that is
// not at the start of a part never matches within a path, so the part is then repeated with its anchor in front. Only
// if the directory dir of a RewriteRule is the document root does (^|/) work as it is.
func alternatives(pattern, dir string) (list []string) {
	start, depth, anchored := 0, 0, strings.Contains("|"+pattern, "|^")
	for _, at := range regexpToken().FindAllStringIndex(pattern, -1) {
		switch token := pattern[at[0]]; {
		case token == '(':
			depth++
		case token == ')':
			depth--
		case token == '|' && depth == 0 && anchored:
			list, start = append(list, pattern[start:at[0]]), at[1]
		}
	}
	list = append(list, pattern[start:])
	for _, part := range list {
		if dir == "/" {
			part = strings.ReplaceAll(part, "(^|/)", "/")
		}
		plain := regexpToken().ReplaceAllStringFunc(part, func(token string) string { return strings.TrimPrefix(token, "^") })
		if plain != strings.TrimPrefix(part, "^") {
			list = append(list, "^"+plain)
		}
	}
	return list
}

// grouped puts alternatives in parentheses.
func grouped(pattern string) string {
	if re, err := syntax.Parse(pattern, syntax.Perl); err != nil || re.Op == syntax.OpAlternate || strings.Contains(pattern, "|") {
		return "(?:" + pattern + ")"
	}
	return pattern
}

// locationPattern returns a regular expression of the URL paths to which a location of nginx or a <Location> of
// Apache applies, or "?" if it cannot be written as one.
func locationPattern(d *directive) string {
	if len(d.args) == 0 {
		return "?"
	}
	last := d.lastArg()
	switch modifier := d.firstArg(); {
	case d.name == "locationmatch" || modifier == "~":
		return last
	case modifier == "~*":
		return "(?i)" + last
	case modifier == "=":
		return "^" + regexp.QuoteMeta(last) + "$"
	case strings.ContainsAny(last, "*?["):
		return "?"
	case len(d.args) == 1 && !strings.HasSuffix(last, "/"):
		return "^" + regexp.QuoteMeta(last) + "(/|$)"
	}
	return "^" + regexp.QuoteMeta(last)
}

// observable reports whether the effect of a directive shows in the answers for the paths of
// Served.Examples. If so, comparing the answers of the old and the new virtual host reveals whether the new
// one needs it. A section is observable if its paths have examples and all its directives are observable.
func (d *directive) observable() bool {
	const simple = `rewrite rewriteengine rewritebase rewriteoptions redirect redirectmatch redirectpermanent redirecttemp
		allow deny order satisfy require requireall requireany requirenone internal return try_files expires etag log_not_found
		auth_basic auth_basic_user_file authtype authname authuserfile authbasicprovider
		error_page fastcgi_pass fastcgi_index fastcgi_split_path_info fastcgi_param fastcgi_intercept_errors set`
	hasExamples := func(pattern string) bool { return len(examplesMatching(pattern)) > 0 }
	switch d.name {
	case "rewriterule", "rewrite":
		return hasExamples(d.firstArg())
	case "rewritecond":
		return strings.Contains(d.firstArg(), "REQUEST_URI") || strings.Contains(d.firstArg(), "REQUEST_FILENAME")
	case "if":
		if condition := strings.Join(d.args, " "); !strings.Contains(condition, "uri") && !strings.Contains(condition, "request_filename") {
			return false
		}
	case "location", "locationmatch", "files", "filesmatch":
		if len(d.args) == 0 || (len(d.args) > 1 || strings.HasSuffix(d.name, "match")) && !hasExamples(d.lastArg()) {
			return false
		}
	default:
		return slices.Contains(strings.Fields(simple), d.name) || slices.Contains(strings.Fields(apacheQuiet+" "+nginxQuiet), d.name)
	}
	return !slices.ContainsFunc(d.body, func(inner directive) bool { return !inner.observable() })
}
