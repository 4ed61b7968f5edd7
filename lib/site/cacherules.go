package site

import (
	"slices"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// CacheRules are a site's changes to what the page cache ignores. Each rule is KIND:NAME, where the name may end in *,
// or one of the words below. Both lists are sorted.
type CacheRules struct {
	CacheIgnore []string `json:"cache_ignore,omitempty"`
	CacheKeep   []string `json:"cache_keep,omitempty"` // exceptions from the built-in lists
}

// The rules without a name.
const (
	IgnoreConsent = "consent" // the cookies of consent banners
	IgnoreExpiry  = "expiry"  // that a response has already expired
)

// MaxCacheRules limits each of the lists.
const MaxCacheRules = 50

var cacheRule = input.Pattern(`^(cookie|header|param|vary):([\w.~%@-]{1,60}|[\w.~%@-]{2,60}\*)$`)

// ParseCacheRule validates a rule, and returns it with the name of a header in lower case.
func ParseCacheRule(text string) (string, error) {
	if text == IgnoreConsent || text == IgnoreExpiry {
		return text, nil
	}
	found := cacheRule().FindStringSubmatch(text)
	if found == nil {
		return "", fault.Hint(fault.New(fault.Usage, "cache rule %.80q is not cookie:NAME, header:NAME, param:NAME, vary:NAME, consent or expiry", text),
			"for example: --cache-ignore 'cookie:pum-*'")
	}
	if found[1] == "cookie" || found[1] == "param" {
		return text, nil
	}
	prefix, isPrefix := strings.CutSuffix(strings.ToLower(found[2]), "*")
	for _, name := range []string{"authorization", "cookie", "range", "upgrade", "content-length", "transfer-encoding", "x-iwx-"} {
		if prefix == name || isPrefix && strings.HasPrefix(name, prefix) || strings.HasPrefix(prefix, "x-iwx-") {
			return "", fault.New(fault.Usage, "the page cache cannot ignore the header %s", found[2])
		}
	}
	return strings.ToLower(text), nil
}

// Change applies --cache-ignore and --cache-keep, each of which undoes the other. "default" forgets the earlier rules.
func (r *CacheRules) Change(ignore, keep []string) error {
	r.CacheIgnore, r.CacheKeep = slices.Clone(r.CacheIgnore), slices.Clone(r.CacheKeep)
	move := func(texts []string, to, from *[]string) error {
		for _, text := range texts {
			if text == "default" {
				*r = CacheRules{CacheIgnore: []string{IgnoreConsent}}
				continue
			}
			rule, err := ParseCacheRule(text)
			if err != nil {
				return err
			}
			*from = slices.DeleteFunc(*from, func(other string) bool { return other == rule })
			*to = lists.Unique(append(*to, rule))
		}
		return nil
	}
	if err := move(ignore, &r.CacheIgnore, &r.CacheKeep); err != nil {
		return err
	}
	return move(keep, &r.CacheKeep, &r.CacheIgnore)
}

func (r *CacheRules) check() error {
	if max(len(r.CacheIgnore), len(r.CacheKeep)) > MaxCacheRules {
		return fault.Hint(fault.New(fault.Usage, "too many cache rules; the limit is %d", MaxCacheRules), "a name that ends in * covers many")
	}
	for _, rule := range slices.Concat(r.CacheIgnore, r.CacheKeep) {
		if _, err := ParseCacheRule(rule); err != nil {
			return err
		}
	}
	return nil
}

// Ignored returns the names of one kind that the site adds to the built-in list.
func (r CacheRules) Ignored(kind string) []string { return lists.CutPrefix(r.CacheIgnore, kind+":") }

// Kept returns the names of one kind that the site exempts from it.
func (r CacheRules) Kept(kind string) []string { return lists.CutPrefix(r.CacheKeep, kind+":") }
