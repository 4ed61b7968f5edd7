// Package users makes each user whose home is on a share a user of every server.
//
// The manager's accounts are the source. A Publisher queues their changes as entries of the baseline, which have only
// keyed digests of the password hashes. A node fetches the hashes when it runs Apply, and its Keeper repairs what is
// changed there later. A manager that may be behind, or whose files look damaged, holds back all changes.
package users

import (
	"context"
	"os"
	"time"

	"iwx/lib/cluster/pki"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/sys/daemon"
)

// lockLimit is how long one change of users waits for another.
const lockLimit = time.Minute

// lock waits until nothing else of iwx changes users. On a node, that includes the changes of sites.
func lock(ctx context.Context, server *local.Server) (*os.File, error) {
	if server.IsManager() {
		return daemon.WaitLock(ctx, server.UserLock, lockLimit, "changing users")
	}
	return daemon.WaitLock(ctx, server.SiteLock, lockLimit, "changing users")
}

func digestKey(server *local.Server) (queue.DigestKey, error) {
	logKey, err := pki.Store{Dir: server.PKI}.LogKey()
	if err != nil {
		return nil, err
	}
	return queue.NewDigestKey(logKey.Seed()), nil
}
