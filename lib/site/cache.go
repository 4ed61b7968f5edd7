package site

import (
	"slices"
	"strconv"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// MaxCache is the longest time for which pages are fresh. It is well below the lifetime of the tokens in forms.
const MaxCache = time.Hour

// CacheHeader is the request header in which a virtual host gives the page cache its site's Key.
const CacheHeader = "X-Iwx-Site"

// DefaultLoginLimit is the LoginLimit of new sites.
const DefaultLoginLimit = 20

const maxLoginLimit = 10000

// UsesVarnish reports whether the site's requests go through Varnish, which also limits logins and is the shield.
func (s *Site) UsesVarnish() bool {
	return (s.Cache > 0 || s.LoginLimit > 0 || s.Shield) && s.HasOwnApache() && !s.Suspended
}

// HasCache reports whether the site's pages are cached.
func (s *Site) HasCache() bool { return s.Cache > 0 && s.HasOwnApache() && !s.Suspended }

// SetCache applies --cache: a duration such as "30s", "none" to turn the cache off, or "" to change nothing.
func (s *Site) SetCache(text string) error {
	switch fresh, err := input.Duration(text); {
	case text == "":
	case text == "none", text == "off", err == nil && fresh == 0:
		s.Cache = 0
	case err != nil || fresh < time.Second || fresh > MaxCache || fresh%time.Second != 0:
		return fault.Hint(fault.New(fault.Usage, `cache time %.30q is not "none" or a whole number of seconds from 1s to 1h`, text),
			"for example: --cache 30s")
	case !s.ServesFiles():
		return fault.New(fault.Usage, "--cache cannot be used with a redirect or a proxy, or with a web application")
	default:
		if s.Cache == 0 && !slices.Contains(s.CacheKeep, IgnoreConsent) { // An existing cache has to opt in.
			_ = s.CacheRules.Change([]string{IgnoreConsent}, nil)
		}
		s.Cache = int(fresh / time.Second)
	}
	return nil
}

// SetLoginLimit applies --login-limit: a number, "none", "default", or "" to change nothing.
func (s *Site) SetLoginLimit(text string) error {
	switch n, err := strconv.Atoi(text); {
	case text == "":
	case text == "none", text == "off", text == "0":
		s.LoginLimit = -1
	case text == "default":
		s.LoginLimit = DefaultLoginLimit
	case err != nil || n < 1 || n > maxLoginLimit:
		return fault.New(fault.Usage, `login limit %.30q is not "none", "default" or a number from 1 to %d`, text, maxLoginLimit)
	default:
		s.LoginLimit = n
	}
	return nil
}

// SetShield applies --shield: "on", "off", or "" to change nothing.
func (s *Site) SetShield(text string) error { return setSwitch(&s.Shield, "shield", text) }

func (s *Site) checkCache() error {
	switch {
	case s.Cache < 0 || s.Cache > int(MaxCache/time.Second):
		return fault.New(fault.Usage, "invalid cache time of %d seconds", s.Cache)
	case s.Cache > 0 && s.Htaccess != OwnHtaccess:
		return fault.Hint(fault.New(fault.Usage, "the page cache requires --htaccess own"),
			"add --htaccess own, or turn the cache off with --cache none")
	case s.Shield && !s.HasOwnApache():
		return fault.Hint(fault.New(fault.Usage, "the shield requires --htaccess own, and no redirect or proxy"),
			"add --htaccess own, or turn it off with --shield=off")
	case s.LoginLimit < -1 || s.LoginLimit > maxLoginLimit:
		return fault.New(fault.Usage, "invalid login limit %d", s.LoginLimit)
	}
	return s.CacheRules.check()
}

// CacheCounts counts the requests for sites with a page cache. A miss is any request that the site itself answered.
type CacheCounts struct {
	Hits   int64 `json:"hits,omitempty"`
	Misses int64 `json:"misses,omitempty"`
}

// Plus returns the sum of two counts.
func (c CacheCounts) Plus(other CacheCounts) CacheCounts {
	return CacheCounts{c.Hits + other.Hits, c.Misses + other.Misses}
}
