package mailserver

import (
	"context"
	"encoding/json"
	"net/netip"
	"path/filepath"
	"time"

	"iwx/lib/mail/guard"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Guard returns where Dovecot asks whether a login may proceed. The port is privileged, so no site can take it over.
func (s *Spec) Guard() netip.AddrPort { return netip.AddrPortFrom(s.loopback(), 287) }

// The sockets at which Postfix asks whether a mailbox has room: Dovecot's on the manager, and the guard's on a node.
const (
	managerQuota = "private/iwx-quota"
	nodeQuota    = "private/iwx-node-quota"
)

// endpoints returns the file that tells the daemon where its guard has to listen.
func (p Places) endpoints() string { return filepath.Join(p.Dovecot, "iwx/guard") }

func (s *server) writeEndpoints() error {
	at := guard.Endpoints{Logins: s.spec.Guard(), Quota: filepath.Join(s.Queue, nodeQuota)}
	if s.spec.HasMailboxes {
		at.Quota = filepath.Join(s.Queue, managerQuota)
	}
	text, err := json.Marshal(at)
	if err != nil {
		return err
	}
	return writeIfChanged(s.endpoints(), string(text), 0o644)
}

// GuardEndpoints returns where the guard of the server below root listens; the zero value if it has no mail.
func GuardEndpoints(root string) (at guard.Endpoints) {
	_ = atomicfile.ReadJSON(PlacesAt(root).endpoints(), &at)
	return at
}

// RunGuard runs the service whenever the server below root has mail, until ctx ends.
func RunGuard(ctx context.Context, root string, service *guard.Service) error {
	const failure = "cannot limit password guessing"
	reported := ""
	for pause := time.Duration(0); wait.Sleep(ctx, pause) == nil; pause = wait.Beat(guardPoll) {
		err := daemon.QuietRound(ctx, service.Log, failure, func(ctx context.Context) error { return serveGuard(ctx, root, service) })
		if err != nil && ctx.Err() == nil && err.Error() != reported {
			reported = err.Error()
			service.Log.Warn(failure, "error", err)
		}
	}
	return nil
}

// guardPoll is how often the guard looks for a change of its endpoints.
const guardPoll = 2 * time.Second

// serveGuard runs the service until its endpoints change. It returns at once if there are none.
func serveGuard(ctx context.Context, root string, service *guard.Service) error {
	at := GuardEndpoints(root)
	if !at.Logins.IsValid() {
		return nil
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	go panics.Catch(func() error {
		defer stop()
		onBeat := func(time.Duration) time.Duration { return wait.Beat(guardPoll) }
		return wait.Until(ctx, onBeat, func() (bool, error) { return GuardEndpoints(root) != at, nil })
	})
	return service.Serve(ctx, at)
}
