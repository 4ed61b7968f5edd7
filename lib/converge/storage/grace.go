package storage

import (
	"os"
	"path/filepath"
	"strings"
)

// EndLockGrace ends the grace period of lockd, the lock manager of NFS version 3, unless that has clients. After a
// restart of the NFS server it refuses all locks for about 45 seconds, even those of version 4, and every page with
// a session waits that long. Version 4 has a grace period of its own, which ends when its clients have reclaimed their
// locks. sm-notify(8) does the same as this function, but only at boot. root is "/" except in tests.
func EndLockGrace(root string) error {
	control := filepath.Join(root, "proc/fs/lockd/nlm_end_grace")
	if ended, err := os.ReadFile(control); err != nil || !strings.HasPrefix(string(ended), "N") {
		return nil
	}
	for _, pattern := range []string{"sm/*", "sm.bak/*", "statd/sm/*", "statd/sm.bak/*"} {
		if clients, _ := filepath.Glob(filepath.Join(root, "var/lib/nfs", pattern)); clients != nil {
			return nil
		}
	}
	return os.WriteFile(control, []byte("Y\n"), 0)
}
