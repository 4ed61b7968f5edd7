package appurl

import (
	"context"
	"crypto/rand"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/local"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/queue"
	"iwx/lib/site"
)

// The names of WordPress's drop-in for an object cache.
const (
	cacheFile         = "object-cache.php"
	disabledCacheFile = "object-cache.off.php"
)

// hasObjectCache reports whether a directory of a site has the drop-in. files may be nil.
func hasObjectCache(files *os.Root, dir string) bool {
	if files == nil {
		return false
	}
	_, err := files.Lstat(path.Join(dir, cacheFile))
	return err == nil
}

// isObjectCache reports whether a file makes WordPress cache its database in a service such as Redis.
func isObjectCache(tree ownership.Tree, name string) bool {
	dir := path.Dir(name)
	return path.Base(name) == cacheFile && (path.Base(dir) == "wp-content" || tree.Has(dir+"/plugins"))
}

// WarnOfObjectCaches names the object caches of a site's user, after one of its databases was replaced. It does not
// flush them, since that runs the customer's code and may empty a server that others use too.
func WarnOfObjectCaches(ctx context.Context, server *local.Server, s *site.Site) {
	const depth = 6
	tree := ownership.Live(server.Root, s)
	err := archive.WalkIn(tree.Dir, ".", func(_ *os.Root, dir string, e fs.DirEntry) error {
		switch name := path.Join(dir, e.Name()); {
		case !ownership.IsContent(name), e.IsDir() && (strings.Count(name, "/") >= depth || path.Base(dir) == "wp-content" || libraries().MatchString(name)):
			return fs.SkipDir
		case isObjectCache(tree, name):
			server.Warnf("WordPress in %s has an object cache, and may show the replaced data until you flush it", path.Dir(dir))
			server.Hint("with WP-CLI: iwx-site run " + s.Domain + " -- wp " + queue.Quote("--path="+path.Join(s.Dir, path.Dir(dir))) + " cache flush")
		}
		return ctx.Err()
	})
	if err != nil {
		server.Warnf("cannot look for object caches in the files of %s: %s", s.Domain, err)
	}
}

// WithOwnKeys gives a wp-config.php a prefix for its cache keys, in case the object cache is turned on again.
// The prefix is new each time: an earlier copy at this domain may have left keys behind, or live on under another name.
func WithOwnKeys(text []byte, domain string) []byte {
	prefix := domain + "-" + rand.Text()[:8]
	for _, name := range []string{"WP_REDIS_PREFIX", "WP_CACHE_KEY_SALT"} {
		start := `(?m)^([^/#*\n]*(?:define\(\s*['"]` + name + `['"]\s*,|const ` + name + `\s*=)\s*)`
		earlier := regexp.MustCompile(start + `'[a-z0-9.-]+-[A-Z2-7]{8}:'`)
		set := regexp.MustCompile(start)
		if earlier.Match(text) {
			text = earlier.ReplaceAll(text, []byte("${1}'"+prefix+":'"))
		} else if set.Match(text) {
			text = set.ReplaceAll(text, []byte("${1}'"+prefix+":' . "))
		} else if at := endOfSettings().FindIndex(text); at != nil {
			text = slices.Concat(text[:at[0]], fmt.Appendf(nil, "defined('%s') || define('%[1]s', '%s:');\n", name, prefix), text[at[0]:])
		}
	}
	return text
}
