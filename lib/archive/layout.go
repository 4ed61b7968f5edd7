package archive

import (
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/sys/input"
)

// What Unpack has to know of cPanel's layout, before package cpanel translates it.
const (
	panelHome  = "homedir"
	panelPaths = "homedir_paths" // the absolute paths of the home, one on each line
	nestedHome = "homedir.tar"
)

// place is where an entry lies in an archive, which may have a top directory of any name.
type place struct {
	top  string // "cpmove-ann/" or ""
	tree string // FilesDir or panelHome; "" for an entry that is not in the user's files
	rest string // the path in tree, or else in top
}

func placeOf(name string) place {
	top := ""
	for range 2 {
		first, rest, nested := strings.Cut(name[len(top):], "/")
		if !nested {
			break
		}
		if first == FilesDir || first == panelHome {
			return place{top, first, rest}
		}
		if top != "" || isTopLevel(first) {
			break
		}
		top = first + "/"
	}
	return place{top: top, rest: name[len(top):]}
}

// isTopLevel reports whether a directory is part of the layout, and so cannot be the archive's top directory.
func isTopLevel(name string) bool {
	switch name {
	case FilesDir, DatabasesDir, MailDir, panelHome, "cp", "mysql":
		return true
	}
	return false
}

// isUsers reports whether the entry will belong to the user. Mail will not.
func (p place) isUsers() bool {
	return p.tree == FilesDir || p.tree == panelHome && !strings.HasPrefix(p.rest, "mail/")
}

// describes reports whether a dry run may need a file's content.
func (p place) describes() bool {
	switch p.tree {
	case FilesDir:
		return path.Base(p.rest) == ".htaccess"
	case panelHome:
		return panelSettings().MatchString(p.rest) || IsOwnScript(p.rest)
	}
	return !strings.HasPrefix(p.rest, MailDir+"/")
}

// IsOwnScript reports whether a path in the home is that of a PHP script outside the usual libraries.
func IsOwnScript(name string) bool {
	return strings.HasSuffix(name, ".php") && !libraries().MatchString(name)
}

var (
	panelSettings = input.Pattern(`^(etc|\.ssh|\.cpanel|\.autorespond|\.cl\.selector)/|(^|/)(\.htaccess|\.user\.ini|php\.ini|wp-config\.php|configuration\.php|\.env)$`)

	// Interpreters are at the same path on most servers. Virtual environments link to them.
	interpreter = input.Pattern(`^/usr/bin/(python|node|nodejs|perl|php|ruby)[0-9.]*$`)

	// Without these, an account would lack all of its files, a database or a mailbox.
	essential = input.Pattern(`^(files|mail(/[^/]+@[^/]+(/cur|/new)?)?|(databases|mysql)(/[^/]+\.sql(\.gz)?)?|homedir(/mail(/[^./][^/]*(/[^./][^/]*)?)?)?)$`)
	libraries = input.Pattern(`/(vendor|node_modules|wp-(admin|includes|content)|libraries|cache)/`)
)

// A home is an absolute path that a directory of the user's files had.
type home struct {
	path string // "/home/ann"
	dir  string // in the tree: "home", or "." for the tree itself
}

// oldHome returns the home that Account.OldHome stands for.
func oldHome(dir string) home { return home{dir, site.HomeName} }

// MoveLink returns the target that a symbolic link in the user's directory gets in an archive, and false if an archive
// would leave it out. prefixes maps the absolute paths of the user's files to directories of that tree.
func MoveLink(name, target string, prefixes map[string]string) (moved string, keep bool) {
	var homes []home
	for _, prefix := range slices.Sorted(maps.Keys(prefixes)) {
		homes = append(homes, home{prefix, prefixes[prefix]})
	}
	return judge(placeOf(path.Join(FilesDir, name)), target, homes)
}

// judge decides on a symbolic link, and returns the target to create it with. That target is relative, and has ".."
// only at its start, where it climbs real directories. No chain of such links can leave the user's files.
func judge(p place, target string, homes []home) (safe string, keep bool) {
	if p.tree == "" { // Only the user's files may contain links.
		return "", false
	}
	dir := path.Dir(p.rest)
	target = path.Clean(target)
	if !path.IsAbs(target) {
		joined := path.Join(dir, target)
		switch inside := joined != ".." && !strings.HasPrefix(joined, "../"); {
		case inside:
			return target, true
		case p.tree == panelHome && len(homes) > 0:
			target = path.Join(homes[0].path, joined)
		}
	}
	for _, h := range homes {
		if below, found := strings.CutPrefix(target+"/", h.path+"/"); found {
			way, _ := filepath.Rel(dir, path.Join(h.dir, below)) // Both are relative, and dir has no "..".
			return path.Clean(way), true
		}
	}
	if interpreter().MatchString(target) {
		return target, true
	}
	return "", false
}
