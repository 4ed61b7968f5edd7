package storage

import (
	"os"
	"path/filepath"

	"iwx/lib/sys/atomicfile"
)

// ForgetGroups makes the NFS server below root look up the groups of users again. With manage-gids, as on Debian, it
// ignores the groups that a client sends, and keeps its own list for 30 minutes; see rpc.mountd(8).
func ForgetGroups(root string) error {
	control := filepath.Join("/", root, "proc/net/rpc/auth.unix.gid/flush")
	if atomicfile.IsMissing(control) {
		return nil
	}
	// The kernel wants a time in seconds, and drops all entries whatever it is.
	return os.WriteFile(control, []byte("1\n"), 0)
}
