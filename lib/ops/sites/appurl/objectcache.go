package appurl

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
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

// RenewObjectCaches gives the WordPress installations of a site's user a new prefix for their cache keys, after their data
// was replaced. isAffected selects them by the path of their wp-config.php. It reports whether it has changed a file.
//
// It flushes no cache, since that runs the customer's code and may empty a server that others use too. So it can only
// warn of a cache that takes no prefix from there.
func RenewObjectCaches(ctx context.Context, server *local.Server, s *site.Site, isAffected func(config string) bool) (changed bool) {
	const depth = 6
	tree := ownership.Live(server.Root, s)
	err := archive.WalkIn(tree.Dir, ".", func(in *os.Root, dir string, e fs.DirEntry) error {
		name := path.Join(dir, e.Name())
		isUnrelated := strings.Count(name, "/") >= depth || path.Base(dir) == "wp-content" || libraries().MatchString(name)
		if !ownership.IsContent(name) || e.IsDir() && isUnrelated {
			return fs.SkipDir
		}
		if !isObjectCache(tree, name) {
			return ctx.Err()
		}
		top := path.Dir(dir)
		config := configOf(tree, top)
		if !isAffected(config) {
			return nil
		}
		err := renewKeys(tree, config, name)
		if err != nil {
			server.Warnf("WordPress in %s has an object cache, and may show the replaced data until you flush it: %s", top, err)
			server.Hint("with WP-CLI: iwx-site run " + s.Domain + " -- wp " + queue.Quote("--path="+path.Join(s.Dir, top)) + " cache flush")
			return nil
		}
		server.Notef("WordPress in %s starts with an empty object cache: %s has a new key prefix", top, config)
		changed = true
		return nil
	})
	if err != nil {
		server.Warnf("cannot look for object caches in the files of %s: %s", s.Domain, err)
	}
	return changed
}

// RenewObjectCachesOf is RenewObjectCaches for the installations of some sites of one user.
func RenewObjectCachesOf(ctx context.Context, server *local.Server, list []*site.Site) {
	RenewObjectCaches(ctx, server, list[0], func(config string) bool {
		owners, err := sites.Owners(ctx, server, list[0])
		return err != nil || slices.ContainsFunc(list, func(s *site.Site) bool { return owners.Of(s, config) != ownership.Foreign })
	})
}

// configOf returns the path of the wp-config.php of an installation. WordPress also looks in the directory above.
func configOf(tree ownership.Tree, dir string) string {
	above := path.Join(path.Dir(dir), WordPressFile)
	if !tree.Has(path.Join(dir, WordPressFile)) && tree.Has(above) && !tree.Has(path.Join(path.Dir(dir), "wp-settings.php")) {
		return above
	}
	return path.Join(dir, WordPressFile)
}

// renewKeys writes a new key prefix for a drop-in into a wp-config.php. Both may be links within the user's files.
func renewKeys(tree ownership.Tree, config, dropIn string) error {
	root, err := os.OpenRoot(tree.Dir)
	if err != nil {
		return err
	}
	defer root.Close()
	dropIn, _ = tree.Resolve(dropIn)
	code := ownership.ReadText(root, dropIn, MaxFile)
	if !slices.ContainsFunc(prefixSettings(), func(name string) bool { return bytes.Contains(code, []byte(name)) }) {
		return errors.New("it supports neither " + strings.Join(prefixSettings(), " nor "))
	}
	config, _ = tree.Resolve(config)
	top, name, _ := strings.Cut(config, "/")
	if !ownership.IsContent(top) {
		return errors.New("its " + WordPressFile + " is not among the user's files")
	}
	in, err := root.OpenRoot(top) // No link leads from there to the files that only root may write.
	if err != nil {
		return err
	}
	defer in.Close()
	old := ownership.ReadText(in, name, MaxFile)
	text := WithOwnKeys(old, tree.Site.Domain)
	if bytes.Equal(text, old) {
		return errors.New("there is no place for a key prefix in " + config)
	}
	return sites.Overwrite(in, name, old, text)
}

// prefixSettings returns the constants from which the common object caches take the prefix of their keys.
func prefixSettings() []string { return []string{"WP_REDIS_PREFIX", "WP_CACHE_KEY_SALT"} }

// WithOwnKeys gives a wp-config.php a prefix for its cache keys, so that it finds nothing that has been cached so far.
// The prefix is new each time: an earlier copy at this domain may have left keys behind, or live on under another name.
func WithOwnKeys(text []byte, domain string) []byte {
	prefix := domain + "-" + rand.Text()[:8]
	for _, name := range prefixSettings() {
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
