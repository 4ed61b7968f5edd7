package ownership

import (
	"os"
	"path"
	"path/filepath"
	"strings"

	"iwx/lib/site"
)

// Tree is the directory of a site's user, or a copy of it.
type Tree struct {
	Site *site.Site
	Root string // the server's --root
	Dir  string // where the files are on this machine
}

// Live returns the files that a site is served from. The user's directory may be root's link to another disk.
func Live(root string, s *site.Site) Tree {
	dir := filepath.Join("/", root, s.Dir)
	if _, err := os.Readlink(dir); err == nil {
		if target, err := filepath.EvalSymlinks(dir); err == nil {
			dir = target
		}
	}
	return Tree{s, root, dir}
}

// Has reports whether a path exists, even as a broken link.
func (t Tree) Has(name string) bool {
	_, err := os.Lstat(filepath.Join(t.Dir, name))
	return err == nil
}

// IsDir reports whether a path is a directory, and not a link to one.
func (t Tree) IsDir(name string) bool {
	info, err := os.Lstat(filepath.Join(t.Dir, name))
	return err == nil && info.IsDir()
}

// Prefixes maps the absolute paths by which the user's programs know their files to directories of the tree.
func (t Tree) Prefixes() map[string]string {
	prefixes := map[string]string{t.Site.Dir: ".", path.Join("/", t.Root, t.Site.Dir): "."}
	for _, old := range site.OldHomePaths(t.Site.OldHome) {
		prefixes[old], prefixes[path.Join("/", t.Root, old)] = site.HomeName, site.HomeName
	}
	return prefixes
}

// Resolve returns the path that name leads to, which need not exist, and the symbolic links on the way. Absolute paths
// are looked up in the tree, even if that is a copy. The result is "" if name leads outside or in a circle.
func (t Tree) Resolve(name string) (resolved string, links []string) {
	const mostLinks = 40 // as in path_resolution(7)
	for resolved = "."; name != ""; {
		for prefix, dir := range t.Prefixes() {
			if rest, found := strings.CutPrefix(name+"/", prefix+"/"); found {
				resolved, name = ".", dir+"/"+rest
			}
		}
		first, rest, _ := strings.Cut(name, "/")
		next := path.Join(resolved, first)
		if first == "" || next == ".." || len(links) > mostLinks {
			return "", links
		}
		if target, err := os.Readlink(filepath.Join(t.Dir, next)); err == nil {
			links, name = append(links, next), target+"/"+rest
		} else {
			resolved, name = next, strings.TrimLeft(rest, "/")
		}
	}
	return resolved, links
}

// VariablesFiles returns the paths that the variables files of the site's programs lead to.
func (t Tree) VariablesFiles() []string {
	var names []string
	for _, p := range t.Site.Programs {
		if p.EnvFile != "" {
			resolved, _ := t.Resolve(p.EnvFile)
			names = append(names, resolved)
		}
	}
	return names
}

// LacksRoot reports whether the site needs a document root that the tree does not have. It does not follow links
// that lead outside.
func (t Tree) LacksRoot() bool {
	root, _ := t.Resolve(t.Site.RelativeRoot())
	return t.Site.ServesFiles() && root != "" && !t.IsDir(root)
}
