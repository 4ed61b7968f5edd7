package site

import (
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// MaxCache is the longest time for which pages are fresh. It is well below the lifetime of the tokens in forms.
const MaxCache = time.Hour

// CacheHeader is the request header in which a virtual host gives the page cache its site's Key.
const CacheHeader = "X-Iwx-Site"

// HasCache reports whether the site's requests go through the page cache.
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
		return fault.New(fault.Usage, "--cache cannot be used with a redirect or a proxy")
	default:
		s.Cache = int(fresh / time.Second)
	}
	return nil
}

func (s *Site) checkCache() error {
	switch {
	case s.Cache < 0 || s.Cache > int(MaxCache/time.Second):
		return fault.New(fault.Usage, "invalid cache time of %d seconds", s.Cache)
	case s.Cache > 0 && s.Htaccess != OwnHtaccess:
		return fault.Hint(fault.New(fault.Usage, "the page cache requires --htaccess own"),
			"add --htaccess own, or turn the cache off with --cache none")
	}
	return nil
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
