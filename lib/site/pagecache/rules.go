package pagecache

import (
	"cmp"
	_ "embed"
	"regexp"
	"slices"
	"strings"
	"sync"

	"iwx/lib/site"
	"iwx/lib/sys/input"
)

//go:embed ignored.txt
var ignoredText string

// builtin returns the names in ignored.txt, by kind.
var builtin = sync.OnceValue(func() map[string][]string {
	names := map[string][]string{}
	for line := range strings.Lines(ignoredText) {
		if words := strings.Fields(line); len(words) > 1 && words[0] != "#" {
			names[words[0]] = append(names[words[0]], words[1:]...)
		}
	}
	return names
})

// rules has the regular expressions for the names that a site ignores.
type rules struct {
	ID                       string
	Cookies, Headers, Params string
	SetCookies, Varies       string
	KeptCookies, KeptHeaders string // those that it must not ignore, which pass the shield
	Expiry                   bool
}

// rulesOf combines the built-in lists with a site's entries.
func rulesOf(id string, r site.CacheRules) rules {
	own := func(kind string, more ...string) string {
		return "(?!" + anyOf(r.Kept(kind)) + "(?:[=:;&, ]|$))" + anyOf(slices.Concat(more, r.Ignored(kind)))
	}
	ignored := func(kind string, more ...string) string { return own(kind, slices.Concat(builtin()[kind], more)...) }
	var consent []string
	if slices.Contains(r.CacheIgnore, site.IgnoreConsent) {
		consent = builtin()[site.IgnoreConsent]
	}
	return rules{
		ID: id, Cookies: ignored("cookie", consent...), Headers: ignored("header"), Params: ignored("param"),
		KeptCookies: anyOf(r.Kept("cookie")), KeptHeaders: anyOf(r.Kept("header")),
		SetCookies: own("cookie"), Varies: own("vary"), Expiry: slices.Contains(r.CacheIgnore, site.IgnoreExpiry),
	}
}

// anyOf returns a regular expression for one of the names, which never matches if there are none.
func anyOf(names []string) string {
	quoted := strings.ReplaceAll(regexp.QuoteMeta(strings.Join(names, " ")), " ", "|")
	return "(?:" + cmp.Or(strings.ReplaceAll(quoted, `\*`, `[^=:;&,\s]*`), "(?!)") + ")"
}

// Names of cookies, headers and parameters, by what they usually are.
var (
	personal = input.Pattern(`(?i)log(ged_?)?in|sess|sid$|auth|token|jwt|nonce|xsrf|csrf|key|user|member|customer|account|remember|` +
		`cart|basket|frontend|woocommerce|prestashop|postpass|^wordpress_|^wp-settings|[0-9a-f]{20}|` +
		`^(origin|range|if-.*|upgrade|content-.*|x-requested-with|x-forwarded-host)$`)
	choice   = input.Pattern(`(?i)lang|locale|currency|country`)
	tracking = input.Pattern(`(?i)cl(ic)?k?_?id$|campaign|^(ref|source|src)$|^(aff|trk|track|utm)`)
)

// IsPersonal reports whether a rule ignores something that usually identifies a visitor.
func IsPersonal(rule string) bool {
	kind, name, _ := strings.Cut(rule, ":")
	return kind != "vary" && personal().MatchString(name)
}

// Advice returns what would turn the requests that missed the cache for a reason into hits: flags of iwx-site edit, and
// on which condition. Both are empty if nothing would, or if it would probably break the site. The reasons are those of cache.vcl.
func Advice(reason string) (flags, condition string) {
	kind, name, _ := strings.Cut(reason, " ")
	isConsent, _ := regexp.MatchString("^"+anyOf(builtin()[site.IgnoreConsent])+"$", name) // The names are quoted.
	switch {
	case kind == "cookie" && isConsent:
		return "--cache-ignore " + site.IgnoreConsent, "only scripts in the browser read it"
	case kind == "expired":
		return "--cache-ignore " + site.IgnoreExpiry, "the expiry is only meant for browsers"
	case kind == "fetched", kind == "first-visit" && name == "":
		return "--cache TIME", "pages may be older"
	case kind == "first-visit" && tracking().MatchString(name):
		kind = "param"
	}
	rule := strings.TrimPrefix(kind, "set-") + ":" + name
	if _, err := site.ParseCacheRule(rule); err != nil || IsPersonal(rule) {
		return "", ""
	}
	if choice().MatchString(name) {
		return "--cache-ignore " + rule, "the URL alone chooses the language and currency"
	}
	return "--cache-ignore " + rule, "pages do not depend on it"
}
