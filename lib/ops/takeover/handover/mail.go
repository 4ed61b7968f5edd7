package handover

import (
	"context"
	"os"
	"slices"

	"iwx/lib/cluster/standby"
	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/lb/vip"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/balancer/delivery"
	"iwx/lib/sys/command"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/sockets"
)

// StopMailForCopy stops mail if a switchover is running. Mail continues until the standby asks for the mailboxes, which it
// copies last, so that its downtime does not grow with the number of site files.
func (r *Role) StopMailForCopy() error {
	if stop := r.beforeMailCopy.Load(); stop != nil {
		return (*stop)()
	}
	return nil
}

// AfterMailStops returns rsync, or in a switchover a connection that leads there once mail has stopped. Stopping thousands
// of sessions can take longer than the standby would wait for an answer to its request.
func (r *Role) AfterMailStops(rsync *os.File) (*os.File, error) {
	stop := r.beforeMailCopy.Load()
	if stop == nil {
		return rsync, nil
	}
	conn, err := standby.Converse(r.Lifetime, r.Log, "the last copy of the mailboxes", func(conn *os.File) error {
		defer rsync.Close()
		if err := (*stop)(); err != nil {
			return err
		}
		sockets.Join(conn, rsync)
		return nil
	})
	if err != nil {
		rsync.Close()
	}
	return conn, err
}

// stopMail gives open deliveries a moment to finish, delays all clients, and stops Postfix and Dovecot. It does not wait for
// mail clients, which stay connected all day. If clients cannot be delayed, stopServing has logged why.
func (r *Role) stopMail(ctx context.Context) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	var smtp []uint16
	for _, service := range lb.Group("mail") {
		if kind := service.Kind; kind == health.SMTP || kind == health.Submission || kind == health.SMTPS {
			smtp = append(smtp, service.Port)
		}
	}
	if !r.Server.Sandboxed() && vip.HoldPorts(ctx, command.Run, smtp) == nil {
		r.awaitIdle(ctx, lastMessages, func(port uint16) bool { return slices.Contains(smtp, port) })
	}
	_ = r.delayClients(ctx, vip.DelayClients, switchLimit)
	if err := r.controlMail(ctx, mailserver.Stop); err != nil {
		return err
	}
	if err := mailserver.SaveTraining(r.Server.Root); err != nil {
		r.Log.Warn("the standby gets the spam filter's training without the latest changes", "error", err)
	}
	return nil
}

// stopOwnDovecot stops mail if the mailboxes are the administrator's own. They are on a share, so they must not change once
// the standby begins its last copy. Dovecot stays off until this server has rejoined.
func (r *Role) stopOwnDovecot(ctx context.Context) error {
	isUsed, err := delivery.UsesOwnDovecot(ctx, r.Server)
	if err != nil || !isUsed {
		return err
	}
	if err := r.StopMailForCopy(); err != nil {
		return err
	}
	return mailserver.StopDovecot(ctx)
}

// resumeOwnDovecot undoes stopOwnDovecot.
func (r *Role) resumeOwnDovecot(ctx context.Context) error {
	isUsed, err := delivery.UsesOwnDovecot(ctx, r.Server)
	if err != nil || !isUsed {
		return err
	}
	return mailserver.StartDovecot(ctx)
}

// SaveTraining keeps the spam filter's training ready for the standby. During a switchover, stopMail does that.
func (r *Role) SaveTraining(context.Context) error {
	if r.CheckServing() != nil {
		return nil
	}
	return mailserver.SaveTraining(r.Server.Root)
}

// dropDelivered removes the messages from the queue that Dovecot had stored, but not confirmed, when stopMail ended it.
func (r *Role) dropDelivered() {
	ctx, cancel := context.WithTimeout(r.Lifetime, undoLimit)
	defer cancel()
	_ = daemon.Try(ctx, r.Log, "the last messages in the mail queue may be delivered twice", func(ctx context.Context) error {
		return r.controlMail(ctx, func(ctx context.Context) error {
			return mailserver.DropDelivered(ctx, r.Server.Root, mailserver.Mailboxes)
		})
	})
}

// controlMail runs an action on the mail servers. It does nothing in a cluster without mail, with --root, or without systemd.
func (r *Role) controlMail(ctx context.Context, do func(context.Context) error) error {
	revision, _, err := r.Server.Store.MailRevision(ctx)
	if err != nil || revision == "" || !r.Server.HasSystemd() {
		return err
	}
	return do(ctx)
}
