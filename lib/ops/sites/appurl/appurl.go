// Package appurl changes the URL that an application has in its configuration files, when its site is cloned or renamed.
// It knows WordPress's wp-config.php and the .env file of Laravel and similar frameworks. It also keeps a clone away from
// the services that the original uses.
package appurl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/archive"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// The files in which a clone gets its own address, and the comment that marks them.
const (
	WordPressFile = "wp-config.php"
	EnvFile       = ".env"
	addressMark   = "The address of this copy, set by iwx-site clone."
)

// MaxFile is the size from which a file is only searched, and not changed.
const MaxFile = 4 << 20

var (
	addressSetting = input.Pattern(`\b(WP_HOME|WP_SITEURL|WP_CONTENT_URL|APP_URL|live_site)\b.*`)
	fixedAddress   = input.Pattern(`(define\(\s*['"]WP_(?:HOME|SITEURL)['"]\s*,\s*)(['"])https?://[\w.:-]+`)
	djangoSettings = input.Pattern(`/settings(/\w+)?\.py$`)
	endOfSettings  = input.Pattern(`(?m)^[ \t]*(\$table_prefix\b|require.*wp-settings\.php)`)
)

// Pattern matches the host of a URL that leads to a site.
func Pattern(s *site.Site) *regexp.Regexp {
	return regexp.MustCompile(`://(?:www\.)?(?:` + lists.Join(s.Names(), "|", regexp.QuoteMeta) + `)($|[^\w.-])`)
}

// mention matches a name of a site in a URL, or as a word of its own, as in a list of allowed hosts.
func mention(s *site.Site) *regexp.Regexp {
	return regexp.MustCompile(`(?i)(://|[\s=,'"])(www\.|\.)?(` + lists.Join(s.Names(), "|", regexp.QuoteMeta) + `)($|[^\w.-])`)
}

// Mentions reports whether a text has a name of a site, even outside a URL.
func Mentions(text []byte, s *site.Site) bool { return mention(s).Match(text) }

// ListsHosts reports whether a file is one in which web applications list the names that they answer to: Django's settings,
// or one of the variables files of the site's programs.
func ListsHosts(name string, variablesFiles []string) bool {
	return djangoSettings().MatchString(name) && !strings.Contains(name, "/site-packages/") || slices.Contains(variablesFiles, name)
}

// moveAddress replaces the names of a site with domain, in the settings that tell an application its address.
func moveAddress(text []byte, from *site.Site, domain string) []byte {
	old := Pattern(from)
	return addressSetting().ReplaceAllFunc(text, func(line []byte) []byte { return old.ReplaceAll(line, []byte("://"+domain+"${1}")) })
}

// IsSet reports whether a text has a setting that gives an application the address of a site.
func IsSet(text []byte, s *site.Site) bool {
	named := slices.ContainsFunc(s.Names(), func(name string) bool { return bytes.Contains(text, []byte(name)) })
	return named && slices.ContainsFunc(addressSetting().FindAll(text, -1), Pattern(s).Match)
}

// SetInEnv sets the clone's address in a .env file, and marks the file if that changes it.
func SetInEnv(text []byte, original *site.Site, domain string) []byte {
	moved := moveAddress(text, original, domain)
	if !bytes.Equal(moved, text) && !bytes.Contains(text, []byte(addressMark)) {
		return append(moved, "\n# "+addressMark+"\n"...)
	}
	return moved
}

// SetInWordPress sets the clone's address in a wp-config.php. Otherwise WordPress redirects to the address in its
// database, which is the original's. home and files are the URL paths of its front page and its files, or "" for the top.
func SetInWordPress(text []byte, original *site.Site, domain, home, files string) []byte {
	const scheme = `(empty($_SERVER['HTTPS']) ? 'http' : 'https') . ` // a clone has no certificate at first
	text = fixedAddress().ReplaceAll(moveAddress(text, original, domain), []byte("${1}"+strings.ReplaceAll(scheme, "$", "$$")+"${2}://"+domain))
	text = WithOwnKeys(text, domain)
	at := endOfSettings().FindIndex(text)
	if at == nil || bytes.Contains(text, []byte(addressMark)) {
		return text
	}
	added, paths := "// "+addressMark+"\n", map[string]string{"WP_HOME": home, "WP_SITEURL": files}
	for _, name := range []string{"WP_HOME", "WP_SITEURL"} {
		address := domain + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(paths[name])
		if !regexp.MustCompile(`(?m)^[^/#*\n]*(define\(\s*['"]|const )` + name).Match(text) {
			// An included file may have defined it, as in Bedrock.
			added += "defined('" + name + "') || define('" + name + "', " + scheme + "'://" + address + "');\n"
		}
	}
	return slices.Concat(text[:at[0]], []byte(added), text[at[0]:])
}

// Follow gives the applications of a site its present address, and warns of the places that keep the old one. It is
// needed after a rename, and after a rollback to the time before one. gone is the site with the names that it has lost.
func Follow(ctx context.Context, server *local.Server, gone, renamed *site.Site) {
	changed, left, wordPress, err := update(ctx, server, gone, renamed, renamed.Domain, overwrite)
	if err != nil {
		server.Warnf("the site's files may still contain the old address: %s", err)
	} else if changed != nil {
		server.Notef("changed the address in %s", human.JoinAtMost(changed, 10))
	}
	if left = append(left, settingsWith(ctx, server, gone, renamed)...); left != nil {
		server.Warnf("the old address is still in %s", human.JoinAtMost(left, 10))
	}
	for _, dir := range wordPress {
		server.Warnf("WordPress in %s keeps its address in its database, and sends visitors there", dir)
		server.Hint(fmt.Sprintf("with WP-CLI: iwx-site run %s -- wp %s search-replace --regex %s '//${1}%[1]s'", renamed.Domain,
			queue.Quote("--path="+path.Join(renamed.Dir, dir)), queue.Quote(`//(www\.)?`+regexp.QuoteMeta(gone.Domain)+`(?![\w.-])`)))
	}
}

// Preview is Follow before a rename of the site s to domain, without any change. It returns the files that Follow will
// change, and the places that will keep the old address.
func Preview(ctx context.Context, server *local.Server, gone, s *site.Site, domain string) (changed, left []string, err error) {
	skip := func(*os.Root, string, []byte) error { return nil }
	changed, left, wordPress, err := update(ctx, server, gone, s, domain, skip)
	for _, dir := range wordPress {
		left = append(left, "the database of WordPress in "+dir)
	}
	return changed, append(left, settingsWith(ctx, server, gone, s)...), err
}

// settingsWith names the settings of a user that mention the names which a site has given up.
func settingsWith(ctx context.Context, server *local.Server, gone, renamed *site.Site) (places []string) {
	names := mention(gone)
	if names.MatchString(gone.Crontab) {
		places = append(places, "the crontab")
	}
	list, err := sites.OfUser(ctx, server, renamed)
	if err != nil {
		server.Warnf("other sites may still lead to the old address: %s", err)
	}
	for _, s := range list {
		if names.MatchString(s.OwnCrontab) {
			places = append(places, "the crontab of site "+s.Domain)
		}
		for _, p := range s.Programs {
			if names.MatchString(strings.Join(p.Command, " ")) {
				places = append(places, fmt.Sprintf("the command of %s of %s", p, s.Domain))
			}
		}
		if names.MatchString(s.Redirect + s.Proxy) {
			places = append(places, "the target of site "+s.Domain)
		}
	}
	return places
}

// update changes the address that cloning has written into the files of a site, after that site was renamed. It
// returns the files that it has changed, and those whose address the customer has set, which it leaves alone. wordPress
// has the directories of the installations that were not cloned, whose databases have the old address.
func update(ctx context.Context, server *local.Server, old, renamed *site.Site, domain string,
	write func(in *os.Root, name string, text []byte) error) (changed, left, wordPress []string, err error) {
	owners, err := sites.Owners(ctx, server, renamed)
	if err != nil {
		return nil, nil, nil, err
	}
	files := []string{WordPressFile, EnvFile, ".htaccess", "configuration.php", "settings.php", "config.php", "LocalSettings.php"}
	tree := ownership.Live(server.Root, renamed)
	variablesFiles := tree.VariablesFiles()
	err = archive.WalkIn(tree.Dir, ".", func(in *os.Root, dir string, e fs.DirEntry) error {
		name := path.Join(dir, e.Name())
		if !ownership.IsContent(name) {
			return fs.SkipDir
		}
		listsHosts := ListsHosts(name, variablesFiles)
		isSettings := listsHosts || slices.Contains(files, e.Name())
		if !e.Type().IsRegular() || !isSettings || owners.Of(renamed, name) == ownership.Foreign {
			return ctx.Err()
		}
		text := ownership.ReadText(in, e.Name(), MaxFile)
		moved := moveAddress(text, old, domain)
		if !bytes.Equal(moved, text) && bytes.Contains(text, []byte(addressMark)) {
			changed = append(changed, name)
			return write(in, e.Name(), moved)
		}
		if Pattern(old).Match(text) || listsHosts && Mentions(text, old) {
			left = append(left, name)
		}
		if e.Name() == WordPressFile {
			wordPress = append(wordPress, dir)
		}
		return nil
	})
	return changed, left, wordPress, err
}

// overwrite changes an existing file in place, so that it keeps its owner and mode.
func overwrite(in *os.Root, name string, text []byte) error {
	f, err := in.OpenFile(name, os.O_WRONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(text, 0); err == nil {
		err = f.Truncate(int64(len(text)))
	}
	return errors.Join(err, f.Sync(), f.Close())
}
