package queued

import (
	"context"
	"os"
	"slices"

	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/lb/vip"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
	"iwx/lib/sys/sockets"
)

// In a switchover, mail continues until the standby asks for the mailboxes, which it copies last. So the downtime of
// mail does not grow with the number of site files.

// afterMailStops returns a connection that leads to rsync once stop has succeeded. Stopping thousands of sessions can take
// longer than the standby would wait for an answer to its request.
func (m *managerDaemon) afterMailStops(stop func() error, rsync *os.File) (*os.File, error) {
	conn, err := m.converse("the last copy of the mailboxes", func(conn *os.File) error {
		defer rsync.Close()
		if err := stop(); err != nil {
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
func (m *managerDaemon) stopMail(ctx context.Context) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	var delivery []uint16
	for _, service := range lb.Group("mail") {
		if kind := service.Kind; kind == health.SMTP || kind == health.Submission || kind == health.SMTPS {
			delivery = append(delivery, service.Port)
		}
	}
	if !m.Sandboxed() && vip.HoldPorts(ctx, command.Run, delivery) == nil {
		m.awaitIdle(ctx, lastMessages, func(port uint16) bool { return slices.Contains(delivery, port) })
	}
	_ = m.delayClients(ctx, vip.DelayClients, switchLimit)
	return m.controlMail(ctx, mailserver.Stop)
}

// dropDelivered removes the messages from the queue that Dovecot had stored, but not confirmed, when stopMail ended it.
func (m *managerDaemon) dropDelivered() {
	ctx, cancel := context.WithTimeout(m.ctx, undoLimit)
	defer cancel()
	_ = m.tryLogged(ctx, "the last messages in the mail queue may be delivered twice", func(ctx context.Context) error {
		return m.controlMail(ctx, func(ctx context.Context) error { return mailserver.DropDelivered(ctx, m.Root, mailserver.Mailboxes) })
	})
}

// controlMail runs an action on the mail servers. It does nothing in a cluster without mail, with --root, or without systemd.
func (m *managerDaemon) controlMail(ctx context.Context, do func(context.Context) error) error {
	revision, _, err := m.Store.MailRevision(ctx)
	if err != nil || revision == "" || m.Sandboxed() || !host.SystemdRunning() {
		return err
	}
	return do(ctx)
}
