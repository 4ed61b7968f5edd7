package mailnode

import (
	"context"
	"slices"
	"time"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/sys/wait"
)

// lateEvery is how often the queue is listed for late mail, which costs more than the other checks.
const lateEvery = 2 * time.Minute

// LoadWatcher finds late and held mail on a node, and the limits that its mail servers have nearly reached.
type LoadWatcher struct {
	Server *local.Server

	late   mail.Late
	held   mail.Held
	listed time.Time // when late was read
}

// Find implements board.Find.
func (w *LoadWatcher) Find(ctx context.Context, _ []condition.Condition) ([]condition.Condition, error) {
	root, now := w.Server.Root, w.Server.Now()
	if wait.Since(w.listed, now) >= lateEvery {
		w.late, w.listed = mailserver.ReadLate(ctx, root, w.late, now), now
	}
	w.held = mailserver.ReadHeld(ctx, root, w.held)
	return slices.Concat(
		mailops.MailLimits(mailserver.NearLimits(ctx, root, false)),
		mailops.LateMail(w.late),
		mailops.HeldMail("", w.held, now),
	), nil
}
