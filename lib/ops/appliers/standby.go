package appliers

import (
	"cmp"
	"context"
	"io"
	"time"

	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/converge"
	"iwx/lib/converge/storage"
	"iwx/lib/database/replication"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/sys/conf"
)

// standbyAppliers returns the appliers of the standby and of automatic failover.
func standbyAppliers(s *local.Server) []desired.Applier {
	return []desired.Applier{
		{Kind: standby.Kind, Applier: standbyApplier{standby.Applier{Key: standby.Key(s.StandbyKey)}, s}},
		{Kind: failover.Kind, Applier: desired.Passive[failover.Spec]{}},
		{Kind: failover.KindCorosync, Applier: failover.Corosync{Root: s.Root}, Limit: desired.UnitsLimit},
	}
}

// standbyApplier also ends the replica of the databases, which iwx-queued has set up with the mirror.
type standbyApplier struct {
	standby.Applier
	server *local.Server
}

// Remove implements converge.Applier. It keeps the databases.
func (a standbyApplier) Remove(ctx context.Context, item converge.Item) error {
	_ = replication.ReplicaOf(a.server).End(ctx) // there may be no MariaDB; the next standby ends the login of this one
	return a.Applier.Remove(ctx, item)
}

// CephKeyShare is what the standby requests in place of a share to get the result of SealCephKey.
const CephKeyShare = "ceph key"

// SealCephKey returns the secret of the manager's Ceph key, encrypted to the standby's key.
func SealCephKey(settings conf.Storage, recipient string) ([]byte, error) {
	key, err := storage.ReadCephKey(settings.CephKey)
	if err != nil {
		return nil, err
	}
	return statebackup.Seal(recipient, []byte(key.Secret))
}

// fetchCephKey creates the standby's key if necessary, because the mounts come earlier in the profile.
func fetchCephKey(ctx context.Context, s *local.Server, now func() time.Time) (string, error) {
	key := standby.Key(s.StandbyKey)
	createErr := standby.Applier{Key: key}.Apply(ctx, converge.Item{})
	identity, readErr := key.Read()
	recipient, err := statebackup.Recipient(identity)
	if err = cmp.Or(createErr, readErr, err); err != nil {
		return "", err
	}
	client, err := s.ManagerClient(ctx, nil, now)
	if err != nil {
		return "", err
	}
	defer client.Close()
	conn, err := client.Express(ctx, recipient, CephKeyShare, false) // The mirror may be running.
	if conn == nil {
		return "", cmp.Or(err, io.ErrUnexpectedEOF)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	sealed, readErr := io.ReadAll(io.LimitReader(conn, 64<<10))
	secret, err := statebackup.Unseal(identity, sealed)
	return string(secret), cmp.Or(readErr, err)
}
