package site

import (
	"path"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
)

// maxAppDirs limits Site.AppDirs.
const maxAppDirs = 100

// SetAppDirs sets AppDirs to paths that are absolute or relative to Dir. "auto" clears it, and nil changes nothing.
func (s *Site) SetAppDirs(dirs []string) error {
	if dirs != nil {
		s.AppDirs = nil
	}
	if slices.Equal(dirs, []string{"auto"}) {
		return nil
	}
	for _, dir := range dirs {
		s.AppDirs = append(s.AppDirs, path.Clean(strings.TrimPrefix(strings.TrimSpace(dir), s.Dir+"/")))
	}
	return s.checkApplication()
}

func (s *Site) checkApplication() error {
	if len(s.AppDirs) > maxAppDirs || len(s.AppDatabases) > MaxDatabases {
		return fault.New(fault.Usage, "a site can have at most %d application directories and %d databases", maxAppDirs, MaxDatabases)
	}
	for _, dir := range s.AppDirs {
		if !isAppDir(dir) {
			return fault.Hint(fault.New(fault.Usage, "application directory %.100q is not a path of up to 500 bytes in %s, %s or %s", dir, RootName, HomeName, SitesName),
				"for example: --app-dir %s/shop", HomeName)
		}
	}
	return nil
}

func isAppDir(dir string) bool {
	top, _, _ := strings.Cut(dir, "/")
	return (top == RootName || top == HomeName || top == SitesName) && cleanPath("/"+dir) && len(dir) <= 500
}
