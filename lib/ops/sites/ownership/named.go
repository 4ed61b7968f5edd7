package ownership

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// This file finds what the programs, the .htaccess files and the settings of a site name.

// claimForProgram claims the files that a program of the site is started with.
func (v *view) claimForProgram(settled *Map, p site.Program) {
	expand := strings.NewReplacer("$HOME", v.Site.Home, "${HOME}", v.Site.Home)
	for _, word := range p.Command {
		if option, value, found := strings.Cut(word, "="); found && !strings.Contains(option, "/") {
			word = value
		}
		if word = expand.Replace(word); !path.IsAbs(word) {
			word = cmp.Or(p.Directory, v.Site.RelativeRoot()) + "/" + word
		}
		v.noteUse(word, true)
		v.follow(settled, word)
		v.claimNamed(settled, p.String(), word)
	}
	if p.Directory != "" {
		v.noteUse(p.Directory, false)
		v.claimNamed(settled, p.String(), p.Directory)
	}
	if p.EnvFile != "" {
		v.noteUse(p.EnvFile, false)
		v.follow(settled, p.EnvFile)
		v.claimNamed(settled, p.String(), p.EnvFile)
	}
	for _, static := range p.StaticDirectories() {
		v.noteUse(static.Directory, false)
		v.follow(settled, static.Directory)
		v.claimNamed(settled, p.String(), static.Directory)
	}
}

// accountLogin matches the files that open more than one site.
var accountLogin = input.Pattern(`^` + site.HomeName + `/\.(ssh(/|$)|my\.cnf$)`)

// claimNamed claims a file that the administrator has named for a program, even a hidden one in the home. Anything else is
// noted, so that no copy lacks it unnoticed.
func (v *view) claimNamed(settled *Map, by, name string) {
	target, _ := v.Resolve(name)
	if !IsContent(target) || !v.Has(target) {
		return
	}
	isFree := settled.Of(v.Site, target) == Unassigned && !v.IsDir(target) && !accountLogin().MatchString(target)
	if at, _ := v.Owners(target); isFree && (at == "" || at == target) {
		v.paths.add(target, v.Site.Domain, configured)
		v.pending = lists.AppendNew(v.pending, target)
	}
	v.mention(by, target)
}

// claimForAllRules reads the .htaccess files in the whole document root, since the search skips directories such as
// wp-admin.
func (v *view) claimForAllRules(settled *Map, root *os.Root) {
	docroot, _ := v.Resolve(v.Site.RelativeRoot())
	if docroot == "" {
		return
	}
	texts, _, _ := account.Overview(path.Join(v.Dir, docroot)) // The search reports a directory that cannot be read.
	for _, name := range slices.Sorted(maps.Keys(texts)) {
		if file := path.Join(docroot, name); path.Base(file) == ".htaccess" && !settled.isOfOthers(v.Site, file) {
			v.claimForRules(settled, root, file, []byte(texts[name]))
		}
	}
}

var (
	passwordDirective = input.Pattern(`(?im)^[ \t]*Auth(?:User|Group)File[ \t]+["']?(/[^"'\s]+)`)
	passwordFile      = input.Pattern(`\A(?:\s*(?:#|[^:\s]+:).*)*\s*\z`)
)

// PasswordFiles returns the absolute paths of the files with users and groups that a .htaccess names.
func PasswordFiles(htaccess []byte) (names []string) {
	for _, m := range passwordDirective().FindAllSubmatch(htaccess, -1) {
		names = append(names, string(m[1]))
	}
	return names
}

// claimForRules claims the files that a .htaccess names. Those with users and groups are often hidden in the home. A
// customer can name any file, so their content has to show that they are nothing else.
func (v *view) claimForRules(settled *Map, root *os.Root, name string, htaccess []byte) {
	for _, named := range PasswordFiles(htaccess) {
		v.noteUse(named, false)
		target, _ := v.Resolve(named)
		if !IsContent(target) || settled.Of(v.Site, target) != Unassigned {
			continue
		}
		if text := ReadText(root, target, searchSize); text != nil && passwordFile().Match(text) {
			v.paths.add(target, v.Site.Domain, configured)
		}
	}
	for line := range strings.Lines(string(htaccess)) {
		if comment().MatchString(line) {
			continue
		}
		for _, m := range absolute().FindAllStringSubmatch(line, -1) {
			target, _ := v.Resolve(m[1])
			if IsContent(target) && !isPersonal(target) && !v.IsDir(target) && !IsRecord(target) && v.Of(v.Site, target) == Unassigned {
				v.follow(settled, target)
			}
		}
	}
	v.readMentions(name, htaccess)
}

// NamedDatabases returns those of some databases that the files in a tree name, each with the first such file. It reads
// only the paths for which covers is true.
func NamedDatabases(ctx context.Context, t Tree, databases []string, covers func(name string) bool) (map[string]string, error) {
	found := map[string]string{}
	err := EachSetting(ctx, t, func(_ *os.Root, name string, text []byte) {
		if !covers(name) {
			return
		}
		for _, database := range databases {
			if found[database] == "" && NamesDatabase(text, database) {
				found[database] = name
			}
		}
	})
	if errors.Is(err, fs.ErrNotExist) {
		return found, nil
	}
	return found, err
}
