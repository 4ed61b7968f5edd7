package site

import (
	"path"
	"slices"
	"strings"

	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// Account is a customer's Unix user and home, with everything that the customer's sites share. Each Spec embeds it, so
// that a node can apply any site by itself.
type Account struct {
	User string `json:"user"`      // system user, and its group
	UID  uint32 `json:"uid"`       // and GID, on every server
	Dir  string `json:"home"`      // on the shared storage, absolute; root's, so that the user cannot replace Home and Root
	Home string `json:"user_home"` // in Dir; Dir itself until the account is converted, see SetDir
	Root string `json:"root"`      // the default document root, in Dir

	Shell    string   `json:"shell"`                   // such as "/usr/sbin/nologin"
	Keys     []string `json:"keys,omitzero"`           // for SSH, each a Key.Line; nil if it never had one
	Password string   `json:"sftp_password,omitempty"` // for SFTP, as in shadow(5); "" for none

	UserSettings
	CrontabHeld bool    `json:"crontab_held,omitempty"` // see Site.HoldJobs
	HeldEvents  []Event `json:"held_events,omitempty"`  // enabled in their dumps, and disabled by the import

	InForce Limits `json:"limits_in_force,omitzero"` // Limits, with the defaults at the time of the last change

	Databases     []Database     `json:"databases,omitempty"` // besides those that belong to one site
	DatabaseUsers []DatabaseUser `json:"database_users,omitempty"`
	Localhost     bool           `json:"localhost,omitempty"` // its programs reach the database server as localhost

	// ManagerOnly says that its pages, programs and jobs run only on the manager, because it has an SQLite database in WAL
	// mode. The manager's daemon sets and clears it; see package walmode.
	ManagerOnly bool `json:"manager_only,omitempty"`

	OldHome string `json:"old_home,omitempty"` // a link to Home on every server, see IsOldHome
	Origin  string `json:"origin,omitempty"`   // identifies the account that it was imported from
}

// SitesName is the directory in Dir for the document roots of Additional sites. It belongs to root.
const SitesName = "sites"

// HasShell reports whether the user can log in to a shell.
func (a *Account) HasShell() bool {
	return !slices.Contains([]string{"nologin", "false"}, path.Base(a.Shell))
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
