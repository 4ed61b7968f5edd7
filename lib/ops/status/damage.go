package status

import (
	"context"
	"errors"
	"time"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// verifyStateEvery is how often the whole state is read. Most of its pages are otherwise read only by the daily backup.
const verifyStateEvery = time.Hour

// DamageWatcher finds out that the state database is damaged.
type DamageWatcher struct {
	Server *local.Server

	verified time.Time
}

// Find implements board.Find. It verifies the state early if a statement of the daemon has met damage.
func (w *DamageWatcher) Find(ctx context.Context, last []condition.Condition) ([]condition.Condition, error) {
	now := w.Server.Now()
	isNewlySuspect := len(last) == 0 && w.Server.Store.IsSuspect()
	if wait.Since(w.verified, now) < verifyStateEvery && !isNewlySuspect {
		return last, nil
	}
	err := w.Server.Store.Verify(ctx)
	if err != nil && !errors.Is(err, state.ErrDamaged) {
		return nil, err
	}
	w.verified = now
	if err == nil {
		return nil, nil
	}
	hint := "on {node}: systemctl stop iwx-queued; mv " + w.Server.State + " " + w.Server.State + ".damaged\n" +
		"then get a token on the manager: iwx-node add {node} --rejoin\non {node}, with that token: iwx-cluster-setup node"
	if w.Server.IsManager() {
		hint = "systemctl stop iwx-queued iwx-lb; mv " + w.Server.State + " " + w.Server.State + ".damaged\n" +
			"then restore the newest backup in " + w.Server.Backups + ": iwx-cluster-setup restore BACKUP"
	}
	return []condition.Condition{{
		Kind: condition.KindState, State: "damaged", Severity: condition.Failed, Detail: fault.Message(err), Hint: hint,
		Headline: "the state of {} is damaged",
	}}, nil
}
