package setup

import (
	"context"
	"crypto/rand"

	"iwx/lib/cluster/statebackup"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
)

// ChangeRecorder writes changes of the state and of iwx.toml to the log, from which a restored manager recovers what is
// newer than its backup.
type ChangeRecorder struct {
	Server *local.Server

	recorded    *conf.Config // the settings that were last recorded
	recordedFor string       // the standby's public key at that time
}

// Record appends the latest changes. They are encrypted with a key that the recovery key and the standby can unseal.
func (r *ChangeRecorder) Record(ctx context.Context) error {
	config := r.Server.LatestConfig()
	standby, err := r.Server.Store.Standby(ctx)
	if err != nil {
		return err
	}
	if config == r.recorded && standby.Recipient == r.recordedFor {
		return r.Server.Store.RecordState(ctx)
	}
	if r.Server.Store.MayAppend(ctx) != nil {
		return nil // wait: iwx-queue recover may still bring back the former key, and later settings
	}
	text, err := atomicfile.ReadText(r.Server.Paths.Config)
	if err == nil {
		err = r.Server.Store.SaveSettings(ctx, text)
	}
	if err != nil {
		return err
	}

	// Make a new key at first, and when the standby changes, so that a former one cannot read later changes.
	recording, err := r.Server.Store.RecordsChanges(ctx)
	if err != nil {
		return err
	}
	recipient, err := r.Server.Store.ChangesFor(ctx)
	if err != nil {
		return err
	}
	if !recording || recipient != standby.Recipient {
		key := make([]byte, queue.DataKeySize)
		rand.Read(key)
		sealed, err := statebackup.Seal(r.Server.Identity.Recovery+" "+standby.Recipient, key)
		if err != nil {
			return err
		}
		if err := r.Server.Store.BeginChanges(ctx, key, sealed, standby.Recipient); err != nil {
			return err
		}
	}
	r.recorded, r.recordedFor = config, standby.Recipient
	return r.Server.Store.RecordState(ctx)
}
