package setup

import (
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/cluster/standby"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/conf"
)

// unmarkShares removes what the standby's copying has put into the shares of a manager that leaves its cluster.
func (here *Host) unmarkShares(config *conf.Config) {
	if here.Identity == nil || !here.IsManager() || here.Rejoins || config.Storage.Server != "" {
		return
	}
	for _, share := range append(config.Storage.Paths(), mailserver.Mailboxes) {
		_ = standby.Unmark(here.inRoot(share)) // Most have none, and it does no harm.
	}
}

// standbyCopies names the customers' files that a former standby still has. kept names the mounts that stay.
func standbyCopies(root string, config *conf.Config, kept []string) (left []string) {
	dir := filepath.Join("/", root, config.Standby.Directory)
	files, replaced := standby.Files(dir, "/"), filepath.Join(dir, "replaced")
	isMounted := slices.ContainsFunc(kept, func(what string) bool { return strings.HasPrefix(what, files) })
	if !isMounted && hasFiles(files) {
		left = append(left, files+", the standby's copy of the shared files")
	}
	if hasFiles(replaced) {
		left = append(left, replaced+", with files that the standby's copy has replaced")
	}
	return left
}

// hasFiles reports whether anything but directories is below dir.
func hasFiles(dir string) (found bool) {
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error { // The function returns no error.
		found = err == nil && !entry.IsDir()
		if found {
			return fs.SkipAll
		}
		return nil
	})
	return found
}
