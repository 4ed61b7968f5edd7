package appurl

import (
	"context"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/sys/input"
)

// This file keeps the address and the settings of an existing site whose files a clone replaces.

var (
	addressDefinition = input.Pattern(`(?m)^(?:defined\('\w+'\) \|\| )?define\(\s*['"]WP_(?:HOME|SITEURL)\b[^;\n]*://[^;\n]*;.*\n`)

	tablePrefix  = input.Pattern(`(?m)^\s*(?:\$table_prefix|DB_PREFIX|public \$dbprefix|\$wgDBprefix|\$CFG->prefix|'table_prefix')\s*=>?[ \t]*['"]?(\w*)`)
	drupalPrefix = input.Pattern(`(?m)^\s*'prefix'\s*=>\s*['"](\w*)`)

	neverCode = input.Pattern(`/(\.env[^/]*|wp-config\.php|LocalSettings\.php|\w+\.local\.(php|py)|etc/(env\.php|local\.xml)|parameters\.ya?ml)$`)
	topConfig = input.Pattern(`^(.*?)(/config)?/config(uration)?\.php$`)
)

// WithoutAddress removes the address from a wp-config.php, so that WordPress takes the one in its database.
func WithoutAddress(text []byte) []byte {
	text = addressDefinition().ReplaceAll(text, nil)
	if addressSetting().Match(text) {
		return text
	}
	return []byte(strings.Replace(string(text), "// "+addressMark+"\n", "", 1))
}

// WithPrefixOf returns a settings file with the table prefix that another version of it sets.
func WithPrefixOf(name string, text, other []byte) []byte {
	setting := tablePrefix()
	if path.Base(name) == "settings.php" {
		setting = drupalPrefix()
	}
	at, wanted := setting.FindSubmatchIndex(text), setting.FindSubmatch(other)
	if at == nil || wanted == nil {
		return text
	}
	return slices.Concat(text[:at[2]], wanted[1], text[at[3]:])
}

// IsSettingsFile reports whether a file has the name that a common application gives to its settings.
func IsSettingsFile(name string) bool { return settingsFile().MatchString(name) }

// IsNeverCode reports whether the path of a settings file rules out that it is part of the application. Deeper in one, a
// config.php or settings.php is usually a page or a class.
func IsNeverCode(name, docroot string) bool {
	match := topConfig().FindStringSubmatch(name)
	return neverCode().MatchString(name) || match != nil && ownership.Within(docroot, match[1])
}

// IsVariant reports whether a file overrides a settings file beside it, as .env.local does.
func IsVariant(name, of string) bool {
	stem := func(name string) string {
		first, _, _ := strings.Cut(strings.TrimPrefix(path.Base(name), "."), ".")
		return first
	}
	return IsSettingsFile(name) && neverCode().MatchString(name) && stem(name) == stem(of)
}

// IsLibrary reports whether a directory holds only code that others have written.
func IsLibrary(dir string) bool { return libraries().MatchString(dir) }

// IsSettingsCache reports whether Laravel, Symfony or Magento has compiled its settings into a path.
func IsSettingsCache(tree ownership.Tree, name string) bool {
	if top, found := strings.CutSuffix(name, "/var/cache"); found {
		return tree.Has(top+"/bin/console") || tree.Has(top+"/bin/magento")
	}
	return strings.HasSuffix(name, "/bootstrap/cache/config.php")
}

// DropSettingsCaches deletes the compiled settings in a tree that only root can reach, and returns their paths. The
// applications work without them.
func DropSettingsCaches(ctx context.Context, tree ownership.Tree) (dropped []string, err error) {
	err = archive.WalkIn(tree.Dir, ".", func(in *os.Root, dir string, e fs.DirEntry) error {
		name := path.Join(dir, e.Name())
		if IsSettingsCache(tree, name) {
			dropped = append(dropped, name)
			if err := in.RemoveAll(e.Name()); err != nil {
				return err
			}
			return fs.SkipDir
		}
		if e.IsDir() && IsLibrary(name) {
			return fs.SkipDir
		}
		return ctx.Err()
	})
	return dropped, err
}

// KeepURL gives the URLs of source in a text the scheme and host that own, the file that it replaces, has for target.
// The text stays as it is if own has no such URL, or leads to source on purpose.
func KeepURL(text, own []byte, source, target *site.Site) []byte {
	ofSource := regexp.MustCompile(`https?` + Pattern(source).String())
	ofTarget := regexp.MustCompile(`(https?` + Pattern(target).String() + `)`)
	match := ofTarget.FindSubmatch(own)
	if match == nil || ofSource.Match(own) {
		return text
	}
	url := strings.TrimSuffix(string(match[1]), string(match[2]))
	return ofSource.ReplaceAll(text, []byte(url+"${1}"))
}
