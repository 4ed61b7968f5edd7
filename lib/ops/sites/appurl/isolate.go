package appurl

import (
	"bytes"
	"context"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/sys/input"
)

// services are those that hold an application's data outside its files and its database.
const services = `p?redis|valkey|memcached?|amqp|rabbitmq|beanstalkd|sqs|dynamodb|s3|pusher|reverb|meilisearch|algolia|typesense|pgsql|postgres(?:ql)?|mongodb`

var (
	settingsFile = input.Pattern(`/(\.env(\.(local|prod|production|php))*|(wp-|\w+\.)?config\.php|configuration\.php|(Local)?[Ss]ettings(\.local)?\.(php|py)|` +
		`etc/(env\.php|local\.xml)|parameters\.(php|ya?ml)|config/(cache|queue|session)\.php)$`)
	libraries = input.Pattern(`/(vendor|node_modules|site-packages)$|/.*/(plugins|themes|modules|extensions|tests)$`)

	// selectsService matches a setting that puts a service to use. An address alone does not, since frameworks come with
	// unused ones. The alternatives are for Laravel, URLs, PHP arrays and Joomla, and classes or constants.
	selectsService = input.Pattern(`(?im)^[ \t]*(?:[^#/*;\s].*?)??(?:\w+_(?:DRIVER|STORE|CONNECTION|DISK)[ \t]*=[ \t'"]*(` + services + `)\b|\b(` + services + `)s?://|` +
		`(?:'default'|'save'|_handler)\s*=>?\s*['"](` + services + `)['"]|(?:cache\.backend\.|(?:Memcache|Backend)[\\_]+|= CACHE_)(` + services + `)\b)`)
	connectsToService = input.Pattern(`(?m)^[^#/*\n]*->(?:p?connect|addServer)\(\s*['"][^'"\n]+['"]\s*,\s*(6379|11211)\b`)
)

// Isolate keeps a clone, whose files are in a tree that only root can reach, away from the original's caches, queues and
// similar services. It returns notes on what it has changed, and reasons why the clone could still affect the original.
//
// A key prefix is not enough in general: each library has its own setting for it, and many ignore it when they flush.
//
// live has the present files of a site that the clone replaces, or is nil. That site keeps its object cache, and a file
// that it already has shares nothing new.
func Isolate(ctx context.Context, tree ownership.Tree, live *os.Root) (notes, reasons []string, err error) {
	err = archive.WalkIn(tree.Dir, ".", func(in *os.Root, dir string, e fs.DirEntry) error {
		switch name := path.Join(dir, e.Name()); {
		case e.IsDir() && libraries().MatchString(name):
			return fs.SkipDir
		case e.Name() == disabledCacheFile && hasObjectCache(live, dir) && !tree.Has(path.Join(dir, cacheFile)):
			return in.Rename(disabledCacheFile, cacheFile)
		case e.Name() == cacheFile && hasObjectCache(live, dir):
		case isObjectCache(tree, name):
			notes = append(notes, "the copy runs without the original's object cache: "+name+" is renamed to "+disabledCacheFile)
			return in.Rename(cacheFile, disabledCacheFile)
		case settingsFile().MatchString(name) || path.Ext(name) == ".php":
			text := ownership.ReadText(in, e.Name(), MaxFile)
			if service := serviceIn(name, text); service != "" && (live == nil || !bytes.Equal(text, ownership.ReadText(live, name, MaxFile))) {
				reasons = append(reasons, "the settings in "+name+" share "+service+" with the original")
			}
		}
		return ctx.Err()
	})
	return notes, reasons, err
}

// Services returns the caches, queues and similar services that a user's files put to use, by file. It only reads.
func Services(ctx context.Context, tree ownership.Tree) (map[string]string, error) {
	found := map[string]string{}
	err := ownership.EachSetting(ctx, tree, func(_ *os.Root, name string, text []byte) {
		service := serviceIn(name, text)
		if isObjectCache(tree, name) {
			service = "an object cache"
		}
		if service != "" {
			found[name] = service
		}
	})
	return found, err
}

// serviceIn returns a service that a file puts to use, or "".
func serviceIn(name string, text []byte) string {
	if settingsFile().MatchString(name) {
		if m := selectsService().FindSubmatch(text); m != nil {
			return strings.ToLower(string(slices.Concat(m[1:]...)))
		}
	}
	for _, known := range [][2]string{{"6379", "redis"}, {"11211", "memcached"}} {
		if bytes.Contains(text, []byte(known[0])) && connectsToService().Match(text) {
			return known[1]
		}
	}
	return ""
}
