package ownership

import (
	"bytes"
	"context"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/database"
	"iwx/lib/site"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// A view makes the claims of one site, judging by one tree.
type view struct {
	*Map
	Tree
	pending []string // the paths to search
	leaving bool     // see FindForNewOwner
}

// mayClaim reports whether the site can get a path that its settings do not assign to it. The home itself and its hidden
// files stay with their user when a site leaves, and the user's logins always do.
func (v *view) mayClaim(name string) bool {
	return !accountLogin().MatchString(name) && (!v.leaving || !isPersonal(name))
}

func isPersonal(name string) bool {
	return name == site.HomeName || strings.HasPrefix(name, site.HomeName+"/.")
}

// isUsersOwn reports whether the user has replaced a login file with another, which may have any password.
func (v *view) isUsersOwn(name string) bool {
	root, err := os.OpenRoot(v.Dir)
	if err != nil {
		return false
	}
	defer root.Close()
	return v.Has(name) && !bytes.Contains(ReadText(root, name, searchSize), []byte(database.LoginMark))
}

// claimConfigured claims what the site's settings name. By default, a user's only site has everything.
func (v *view) claimConfigured(alone bool) {
	s := v.Site
	dirs, databases := s.AppDirs, s.AppDatabases
	if alone && dirs == nil {
		dirs = []string{"."}
	}
	if alone && databases == nil {
		databases = s.DatabaseNames()
	}
	for _, name := range databases {
		v.databases.add(name, s.Domain, configured)
	}
	strength := configured
	if s.Redirect != "" && dirs == nil { // it yields its document root to a site that serves the files
		strength = used
	}
	for _, dir := range append([]string{s.RelativeRoot()}, dirs...) {
		resolved, links := v.Resolve(dir)
		for _, name := range append(links, resolved) {
			if name != "" {
				v.paths.add(name, s.Domain, strength)
			}
		}
	}
}

// claimOutput claims the files with the output of the site's programs, so that they do not travel with another site.
func (v *view) claimOutput() {
	current, rotated := site.OutputFiles(v.Site.Domain)
	for _, file := range []string{current, rotated} {
		name := path.Join(site.HomeName, site.OutputDir, file)
		if v.Has(name) && v.mayClaim(name) {
			v.paths.add(name, v.Site.Domain, conventional)
		}
	}
}

// innerDir matches the directories that are part of a larger application by convention.
var innerDir = input.Pattern(`/(public|public_html|pub|web|webroot|www|html|htdocs|httpdocs|docroot|dist|current|releases(/[^/]+)?)$`)

// claimApplication claims the directories around the document root and the programs that hold the rest of the
// application.
func (v *view) claimApplication() {
	s := v.Site
	if root, _ := v.Resolve(s.RelativeRoot()); s.AppDirs != nil || root != "" && v.isOfOthers(s, root) {
		return
	}
	if own := s.OwnRoot(); path.Base(own) == strings.TrimPrefix(s.Domain, formerMark) {
		v.paths.add(own, s.Domain, conventional)
	}
	resolved, links := v.Resolve(s.RelativeRoot())
	for _, p := range s.Programs {
		if dir, via := v.Resolve(p.Directory); p.Directory != "" && dir != "" && v.mayClaim(dir) {
			for _, name := range append(via, dir) {
				v.paths.add(name, s.Domain, conventional)
				links = append(links, name)
			}
		}
	}
	for _, dir := range append(links, resolved) {
		for strength := conventional; ; dir = path.Dir(dir) {
			parent := path.Dir(dir)
			if parent == "." || parent == site.HomeName || parent == site.SitesName || v.paths[parent].strength == configured {
				break
			}
			if !innerDir().MatchString(dir) {
				if !v.isApplication(parent) {
					break
				}
				strength = used
			}
			v.paths.add(parent, s.Domain, strength)
		}
	}
}

// Limits of the search.
const (
	searchDepth      = 12
	searchSize       = 256 << 10
	searchReferences = 1000
)

var (
	// notSettings matches the names of libraries, caches and content, which are not worth reading.
	notSettings = input.Pattern(`(?i)^(vendor|node_modules|\.git|wp-admin|wp-includes)$|\.(jpe?g|png|gif|webp|avif|svg|pdf|mp[34]|woff2?|css|html?|md|[mp]o|zip|gz|bak|old|orig)$`)

	// included matches a PHP statement or setting that loads a file: what precedes its path, and the path.
	included = input.Pattern(`(?:require|include|auto_prepend_file)([^;'"/\n]{0,80}?)['" =]((?:\.\.)?/[^'"\s;]+)`)
	// beside is the same for a path that PHP builds from the directory of its own file.
	beside = input.Pattern(`((?:dirname|__DIR__)[^;'"/\n]{0,80}?)['"](/[^'"\s;]+)`)
	levels = input.Pattern(`, *(\d)`)

	absolute = input.Pattern(`(?:^|[^\w./~-])((?:/[\w.@+~-]+)+)`)
)

// search reads the site's files, and claims the databases that they name and the files that they load or link to.
// settled has the claims that did not come from a search.
func (v *view) search(ctx context.Context, settled *Map) error {
	root, err := os.OpenRoot(v.Dir)
	if err != nil {
		return err
	}
	defer root.Close()
	v.pending = slices.Concat(settled.Paths(v.Site, Own), settled.Paths(v.Site, Shared))
	for _, p := range v.Site.Programs {
		v.claimForProgram(settled, p)
	}
	v.claimForAllRules(settled, root)
	for _, m := range absolute().FindAllStringSubmatch(strings.Join(v.Site.PHPSettings, "\n"), -1) {
		if target, _ := v.Resolve(m[1]); settled.Of(v.Site, target) == Unassigned {
			v.follow(settled, target)
		}
	}
	v.readMentions("a PHP setting", []byte(strings.Join(v.Site.PHPSettings, "\n")))
	for i := 0; i < len(v.pending) && err == nil; i++ {
		v.read(settled, v.pending[i], ReadText(root, v.pending[i], searchSize))
		err = archive.Walk(root, v.pending[i], func(in *os.Root, dir string, e fs.DirEntry) error {
			switch name := path.Join(dir, e.Name()); {
			case settled.isOfOthers(v.Site, name), slices.Contains(v.pending, name), strings.Count(name, "/") > searchDepth,
				notSettings().MatchString(e.Name()) && e.Type() != fs.ModeSymlink:
				return fs.SkipDir
			case e.Type() == fs.ModeSymlink && v.leaving:
				v.links[name], _ = v.Resolve(name)
			case e.Type() == fs.ModeSymlink:
				v.followLink(settled, name)
			case e.Type().IsRegular() && !IsRecord(name):
				text := ReadText(in, e.Name(), searchSize)
				if e.Name() == ".htaccess" {
					v.claimForRules(settled, root, name, text)
				}
				v.read(settled, name, text)
			}
			return ctx.Err()
		})
	}
	return err
}

// read makes the claims that follow from the text of one file.
func (v *view) read(settled *Map, name string, text []byte) {
	for _, of := range v.all {
		if v.Site.AppDatabases == nil && (NamesDatabase(text, of.Name) || bytes.Contains(text, []byte(database.LoginFiles(of)[0]))) {
			v.databases.add(of.Name, v.Site.Domain, used)
		}
	}
	// WordPress falls back on the settings in the directory above only if it has none of its own.
	if path.Base(name) == "wp-load.php" && v.Has(path.Join(path.Dir(name), "wp-config.php")) {
		return
	}
	for line := range bytes.Lines(text) {
		if !containsAny(line, "require", "include", "auto_prepend") || comment().Match(line) {
			continue // the regular expression is much slower
		}
		for _, m := range included().FindAllStringSubmatch(string(line), -1) {
			loaded := pathInPHP(name, m[1], m[2])
			v.noteUse(loaded, true)
			target, _ := v.Resolve(loaded)
			v.mention(name, target)
			if target != "" && !settled.isOfOthers(v.Site, target) {
				v.follow(settled, target)
			}
		}
	}
	v.readMentions(name, text)
}

func containsAny(text []byte, words ...string) bool {
	return slices.ContainsFunc(words, func(word string) bool { return bytes.Contains(text, []byte(word)) })
}

// pathInPHP returns the path that a string literal in a file stands for. code is what precedes it, such as
// "dirname(__DIR__) . ".
func pathInPHP(file, code, literal string) string {
	if path.IsAbs(literal) && !strings.Contains(code, ".") {
		return literal
	}
	up := strings.Count(code, "dirname") - strings.Count(code, "__FILE__")
	if n := levels().FindStringSubmatch(code); n != nil {
		more, _ := strconv.Atoi(n[1]) // it is a digit
		up += more - 1
	}
	return path.Dir(file) + strings.Repeat("/..", max(up, 0)) + "/" + literal
}

// notesMentions reports whether the view is that of a site which a new owner gets.
func (v *view) notesMentions() bool { return v.leaving && !isFormer(v.Site.Domain) }

// readMentions notes the paths that a file names, such as a data directory. They make no claim: a backup plugin names
// the directory with the dumps of all sites in the same way.
func (v *view) readMentions(name string, text []byte) {
	if !v.notesMentions() {
		return
	}
	starts := append(slices.Collect(maps.Keys(v.Prefixes())), "__DIR__", "__FILE__")
	if !containsAny(text, starts...) {
		return
	}
	for line := range bytes.Lines(text) {
		if !containsAny(line, starts...) || comment().Match(line) {
			continue
		}
		var paths []string
		for _, m := range absolute().FindAllStringSubmatch(string(line), -1) {
			paths = append(paths, m[1])
		}
		for _, m := range beside().FindAllStringSubmatch(string(line), -1) {
			paths = append(paths, pathInPHP(name, m[1], m[2]))
		}
		for _, named := range paths {
			target, _ := v.Resolve(named)
			v.mention(name, target)
		}
	}
}

// mention notes that a file names a path outside its site.
func (v *view) mention(file, target string) {
	if !v.notesMentions() || len(v.mentions) > searchReferences || v.mentions[target] != "" {
		return
	}
	if IsContent(target) && !IsRecord(target) && v.Of(v.Site, target) != Own && v.Has(target) {
		v.mentions[target] = file
	}
}

// followLink is follow for a symbolic link. It notes one that leads into another site, which it cannot claim.
func (v *view) followLink(settled *Map, name string) {
	v.noteUse(name, false)
	v.follow(settled, name)
	target, _ := v.Resolve(name)
	if target != "" && v.Has(target) && settled.isOfOthers(v.Site, target) {
		v.links[name] = target
	}
}

// follow claims a path that the site refers to. For a file in an application of its own, such as
// home/laravel/vendor/autoload.php, it claims that application.
func (v *view) follow(settled *Map, name string) {
	target, _ := v.Resolve(name)
	top, _, nested := strings.Cut(target, "/")
	if !nested || !IsContent(target) || !v.Has(target) || !v.mayClaim(target) ||
		settled.Below(target) != nil || len(v.pending) > searchReferences {
		return
	}
	switch settled.Of(v.Site, target) {
	case Own, Shared:
		return
	case Foreign, Former: // A link or a program leads there. The file stays the other site's, but both use its database.
		if v.IsDir(target) {
			return
		}
	case Unassigned:
		for dir := path.Dir(target); dir != top && settled.Below(dir) == nil; dir = path.Dir(dir) {
			if v.isApplication(dir) {
				target = dir
			}
		}
		if v.Site.AppDirs == nil {
			v.paths.add(target, v.Site.Domain, used)
		}
	}
	v.pending = lists.AppendNew(v.pending, target)
}

// isApplication reports whether a directory looks like the top of an application.
func (v *view) isApplication(dir string) bool {
	markers := []string{"composer.json", "package.json", "artisan", "vendor", ".env", "wp-config.php"}
	return slices.ContainsFunc(markers, func(name string) bool { return v.Has(path.Join(dir, name)) })
}
