package site

import (
	"path"
	"slices"
	"strings"

	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// This file has the rules for sites that share a user. They have the same User, UID and Dir, and each carries a
// copy of the user's settings, so that a Spec is complete by itself and any of them can be deleted.

// SitesName is the directory in Dir for the document roots of Additional sites. It belongs to root.
const SitesName = "sites"

// CopyUser gives the site the user of another one, with everything that belongs to that user.
func (s *Site) CopyUser(from *Site) {
	s.User, s.UID, s.Dir, s.Home, s.Root = from.User, from.UID, from.Dir, from.Home, from.Root
	s.Shell, s.Keys, s.Password = from.Shell, from.Keys, from.Password
	s.UserSettings, s.InForce = from.UserSettings, from.InForce
	s.Databases, s.DatabaseUsers = from.Databases, from.DatabaseUsers
	s.OldHome, s.Origin, s.Localhost = from.OldHome, from.Origin, from.Localhost
}

// HasShell reports whether the site's user can log in to a shell.
func (s *Site) HasShell() bool {
	return !slices.Contains([]string{"nologin", "false"}, path.Base(s.Shell))
}

// Locked reports whether the site's user cannot log in or run jobs, because all of its sites are suspended. Call
// MarkActive first.
func (s *Site) Locked() bool { return s.Suspended && !s.userActive }

// MarkActive prepares the specs for Locked. all has every site of the server, at least in outline.
func MarkActive(specs, all []Spec) {
	if !slices.ContainsFunc(specs, func(s Spec) bool { return s.Suspended }) {
		return
	}
	active := map[uint32]bool{}
	for i := range all {
		active[all[i].UID] = active[all[i].UID] || !all[i].Suspended && !all[i].Deleted
	}
	for i := range specs {
		specs[i].userActive = active[specs[i].UID]
	}
}

// OnePerUser returns the first site of each user.
func OnePerUser(specs []Spec) []Spec {
	seen := make(map[uint32]bool, len(specs))
	return slices.DeleteFunc(slices.Clone(specs), func(s Spec) bool {
		again := seen[s.UID]
		seen[s.UID] = true
		return again
	})
}

// RelativeRoot returns the directory that is served, relative to Dir.
func (s *Site) RelativeRoot() string { return strings.TrimPrefix(s.DocumentRoot(), s.Dir+"/") }

// OwnRoot returns the directory in SitesName that contains the document root, relative to Dir; "" if that is elsewhere.
func (s *Site) OwnRoot() string {
	if parts := strings.Split(s.Docroot, "/"); parts[0] == SitesName {
		return path.Join(parts[:2]...)
	}
	return ""
}

// Spared returns the entries of the directory dir that are or contain one of the document roots. All paths are
// relative to the user's Dir. whole reports that dir is one of them itself.
func Spared(dir string, roots []string) (entries []string, whole bool) {
	for _, root := range roots {
		if whole = whole || root == dir; root != dir && host.Within("/"+root, "/"+dir) {
			entry, _, _ := strings.Cut(strings.TrimPrefix(root, dir+"/"), "/")
			entries = append(entries, entry)
		}
	}
	return entries, whole
}

var homeParent = input.Pattern(`^(/chroot)?/home\d*$`)

// OldHomePaths returns the paths that an old home had, none for "". InterWorx makes /home a link to /chroot/home.
func OldHomePaths(dir string) []string {
	if dir == "" {
		return nil
	}
	return slices.Compact([]string{dir, strings.TrimPrefix(dir, "/chroot")})
}

// IsOldHome reports whether dir can be the OldHome of a user. With any other name, it could become the home of
// another user later.
func IsOldHome(dir, user string) bool {
	return homeParent().MatchString(path.Dir(dir)) && dir == path.Dir(dir)+"/"+user
}
