package queued

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster/api"
	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// front runs iwx-api, opens its listening sockets, and answers the requests that it forwards.
type front struct {
	manager *managerDaemon
	backend *api.Backend
	user    *host.Account // of iwx-api; nil: the user of this process

	promoted bool // it also listens at its own address, where its predecessor looks for it; see rivals

	listens chan struct{} // closed when the socket for iwx-api exists

	mu   sync.Mutex
	open map[netip.AddrPort]*net.TCPListener
}

// frontUser is the user that iwx-api runs as.
const frontUser = "iwx"

// publish sends iwx-api the manager's current addresses, certificate and members, and opens and
// closes listening sockets to match.
func (f *front) publish(ctx context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	claim, err := f.manager.rules.Claim(ctx)
	if err != nil {
		return err
	}
	id := f.manager.rules.CurrentIdentity()
	wanted := id.ManagerAddresses()
	if f.promoted && id.Address.IsValid() {
		wanted = append(wanted, netip.AddrPortFrom(id.Address, id.Manager.Port()))
	}
	for _, at := range wanted {
		if f.open[at] != nil {
			continue
		}
		l, err := listen(ctx, at)
		if err != nil {
			return err
		}
		f.open[at] = l
	}
	var former []*net.TCPListener
	for at, l := range f.open {
		if !slices.Contains(wanted, at) {
			former = append(former, l)
			delete(f.open, at)
		}
	}
	err = f.backend.Offer(api.Offer{Claim: claim, Creds: f.manager.creds, Listeners: f.open, Members: f.manager.rules.Members(), Level: f.manager.level.Level().String()})
	for _, l := range former {
		l.Close()
	}
	return err
}

// close closes all listening sockets.
func (f *front) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, l := range f.open {
		l.Close()
	}
}

// follow calls publish whenever the nodes or the certificate change.
func (f *front) follow(ctx context.Context) error {
	for {
		changed := f.manager.rules.Changed()
		_ = f.manager.tryLogged(ctx, "cannot update the iwx-api settings", f.publish)
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-f.manager.certified:
		}
	}
}

// serve makes the Unix socket that only iwx-api can reach, and answers the requests that iwx-api forwards
// there.
func (f *front) serve(ctx context.Context) error {
	group, mode := -1, os.FileMode(0o700)
	if f.user != nil {
		group, mode = int(f.user.GID), 0o750
	}
	err := atomicfile.MkdirAll(f.manager.API, mode)
	if err == nil {
		err = errors.Join(os.Chown(f.manager.API, -1, group), os.Chmod(f.manager.API, mode)) // a killed daemon may have left it
	}
	var l *net.UnixListener
	if err == nil {
		l, err = api.Listen(f.manager.API, group)
	}
	if err != nil {
		return fmt.Errorf("socket for iwx-api: %w", err)
	}
	defer os.RemoveAll(f.manager.API)
	close(f.listens)
	return f.backend.Serve(ctx, l)
}

// frontWait is the time without a connection of iwx-api after which that is reported.
const frontWait = 10 * time.Second

// run keeps iwx-api running, as a unit of systemd or else as a child of this process.
func (f *front) run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-f.listens:
	}
	runAPI := f.unit
	if f.manager.Sandboxed() || !host.SystemdRunning() {
		runAPI = func(ctx context.Context) error {
			dir, err := host.LibexecDir()
			if err != nil {
				return err
			}
			cmd := f.manager.toolCommand(ctx, filepath.Join(dir, "iwx-api"))
			if f.user != nil {
				cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: f.user.UID, Gid: f.user.GID}}
			}
			return cmd.Run()
		}
	}
	tries := retryWaits()
	for {
		began := f.manager.ctx.Now()
		err := f.manager.tryLogged(ctx, "iwx-api is not running, so nodes cannot connect", runAPI)
		took := f.manager.ctx.Now().Sub(began)
		if took > frontWait {
			tries.Reset()
		}
		pause := 100 * time.Millisecond
		if err != nil {
			pause = tries.Failed(took)
		}
		if wait.Sleep(ctx, pause) != nil {
			return nil
		}
	}
}

// unit starts the systemd unit of iwx-api, and watches it. It fails when iwx-api has not been connected for
// frontWait.
func (f *front) unit(ctx context.Context) error {
	if err := systemd.Do(ctx, "start", local.APIUnit); err != nil {
		return err
	}
	last := f.manager.ctx.Now()
	for f.manager.ctx.Now().Sub(last) < frontWait {
		if f.backend.Served() {
			last = f.manager.ctx.Now()
		}
		if err := wait.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
	return fault.Hint(errors.New(local.APIUnit+" is not connected"), "journalctl -u iwx-api")
}

// freeWait is how long listen retries while an address is in use: after iwx-queued was killed, its
// iwx-api has the address for a moment.
const freeWait = 5 * time.Second

// listen opens the API's port. The address need not be on an interface yet, so that the
// order of units at boot does not matter.
func listen(ctx context.Context, at netip.AddrPort) (l *net.TCPListener, err error) {
	config := net.ListenConfig{Control: sockets.FreeBind()}
	limited, cancel := context.WithTimeout(ctx, freeWait)
	defer cancel()
	_ = wait.Until(limited, wait.Every(50*time.Millisecond), func() (bool, error) {
		var listener net.Listener
		if listener, err = config.Listen(ctx, "tcp", at.String()); err == nil {
			l = listener.(*net.TCPListener)
		}
		return !errors.Is(err, unix.EADDRINUSE), nil
	})
	if err != nil {
		return nil, fault.Hint(fmt.Errorf("cannot serve the API: %w", err),
			"find the process that uses the port: ss -ltnp 'sport = :%d'", at.Port())
	}
	return l, nil
}
