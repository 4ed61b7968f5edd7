package site

import (
	"regexp"
	"slices"
	"testing"
)

func TestNestedPatterns(t *testing.T) {
	for _, c := range []struct {
		pattern      string
		closed, open []string
	}{
		{`^/data/`, []string{"/blog/data/a"}, []string{"/data/a", "/blog/x/data/a", "/blog/"}},
		{`\.sql$`, []string{"/blog/a.sql", "/blog/x/a.sql"}, []string{"/a.sql", "/blogs/a.sql", "/blog/a.html"}},
		{`(?i)^/(a|b)/`, []string{"/blog/A/", "/blog/b/"}, []string{"/blog/x/a/", "/b/"}},
		{`^/a/|\.log$`, []string{"/blog/a/", "/blog/x/y.log"}, []string{"/y.log", "/blog/x"}},
		{`(^|/)vendor/[^/]*`, []string{"/blog/vendor/a", "/blog/x/vendor/a"}, []string{"/vendor/a", "/blog/x"}},
		{`^/a|^/b`, []string{"/blog/a", "/blog/b"}, []string{"/b", "/blogs"}},
	} {
		var outer, inner Site
		outer.SetDir("/srv/ann")
		inner.SetDir("/srv/ann")
		inner.Docroot, inner.Closed = "public_html/blog", []string{c.pattern}
		patterns := inner.NestedPatterns(&outer)
		if len(patterns) != 1 || !IsNestedPattern(patterns[0]) {
			t.Fatalf("%s: got %q", c.pattern, patterns)
		}
		for _, path := range slices.Concat(c.closed, c.open) {
			got := regexp.MustCompile(patterns[0]).MatchString(path)
			if got != slices.Contains(c.closed, path) {
				t.Errorf("%s became %s; matches %s: %v", c.pattern, patterns[0], path, got)
			}
		}
		outer.Closed = inner.Closed
		if got := outer.NestedPatterns(&inner); got != nil {
			t.Errorf("%s: the inner site gets %q", c.pattern, got)
		}
	}
}
