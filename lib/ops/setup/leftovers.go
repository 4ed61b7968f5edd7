package setup

import (
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/cluster/standby"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
)

// unmarkShares removes what the standby's copying has put into the shares of a manager that leaves its cluster.
func (here *Host) unmarkShares() {
	if here.Identity == nil || !here.IsManager() || here.Rejoins || here.Config.Storage.Server != "" {
		return
	}
	for _, share := range append(here.Config.Storage.Paths(), mailserver.Mailboxes) {
		_ = standby.Unmark(here.inRoot(share)) // Most have none, and it does no harm.
	}
}

// standbyCopies names the customers' files that a former standby still has. kept names the mounts that stay.
func standbyCopies(server *local.Server, kept []string) (left []string) {
	if server.Config.Standby.Directory == "" {
		return nil
	}
	dir := filepath.Join("/", server.Root, server.Config.Standby.Directory)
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
