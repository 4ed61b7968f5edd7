// Package front supervises iwx-api, the unprivileged process that faces the network for the manager's daemon.
package front

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// Supervisor runs iwx-api, opens its listening sockets, and answers the requests that it forwards.
type Supervisor struct {
	Server      *local.Server
	Log         *slog.Logger
	Level       slog.Leveler // of iwx-api's log
	Rules       *cluster.Manager
	Certificate *local.CertificateKeeper
	Tool        func(ctx context.Context, name string, args ...string) *exec.Cmd

	backend  *api.Backend
	user     *host.Account // of iwx-api; nil: the user of this process
	promoted bool          // it also listens at its own address, where its predecessor looks for it
	listens  chan struct{} // closed when the socket for iwx-api exists

	mu   sync.Mutex
	open map[netip.AddrPort]*net.TCPListener
}

// frontUser is the user that iwx-api runs as.
const frontUser = "iwx"

// Init prepares the supervisor for use. The first Publish then opens the sockets.
func (s *Supervisor) Init(ctx context.Context) error {
	taken, err := s.Server.Store.Takeover(ctx)
	if err != nil {
		return err
	}
	s.promoted, s.listens, s.open = taken != nil && taken.Node != "", make(chan struct{}), map[netip.AddrPort]*net.TCPListener{}
	s.backend = &api.Backend{Rules: s.Rules, CA: s.Rules.Signer.CA.Cert, Users: []uint32{uint32(os.Geteuid())}, Now: s.Server.Now, Log: s.Log}
	if !s.Server.Sandboxed() {
		user, err := host.LookupUser(ctx, frontUser)
		if err != nil {
			return fault.Hint(err, "create the user: systemd-sysusers iwx.conf")
		}
		s.user, s.backend.Users = &user, append(s.backend.Users, user.UID)
	}
	return nil
}

// Publish sends iwx-api the manager's current addresses, certificate and members, and opens and
// closes listening sockets to match.
func (s *Supervisor) Publish(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	claim, err := s.Rules.Claim(ctx)
	if err != nil {
		return err
	}
	id := s.Rules.CurrentIdentity()
	wanted := id.ManagerAddresses()
	if s.promoted && id.Address.IsValid() {
		wanted = append(wanted, netip.AddrPortFrom(id.Address, id.Manager.Port()))
	}
	for _, at := range wanted {
		if s.open[at] != nil {
			continue
		}
		l, err := listen(ctx, at)
		if err != nil {
			return err
		}
		s.open[at] = l
	}
	var former []*net.TCPListener
	for at, l := range s.open {
		if !slices.Contains(wanted, at) {
			former = append(former, l)
			delete(s.open, at)
		}
	}
	err = s.backend.Offer(api.Offer{Claim: claim, Creds: s.Certificate.Creds, Listeners: s.open, Members: s.Rules.Members(), Level: s.Level.Level().String()})
	for _, l := range former {
		l.Close()
	}
	return err
}

// Close closes all listening sockets.
func (s *Supervisor) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.open {
		l.Close()
	}
}

// Follow calls Publish whenever the nodes or the certificate change.
func (s *Supervisor) Follow(ctx context.Context) error {
	for {
		changed := s.Rules.Changed()
		_ = daemon.Round(ctx, s.Log, "cannot update the iwx-api settings", s.Publish)
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-s.Certificate.Changed:
		}
	}
}

// Serve makes the Unix socket that only iwx-api can reach, and answers the requests that iwx-api forwards
// there.
func (s *Supervisor) Serve(ctx context.Context) error {
	group, mode := -1, os.FileMode(0o700)
	if s.user != nil {
		group, mode = int(s.user.GID), 0o750
	}
	err := atomicfile.MkdirAll(s.Server.API, mode)
	if err == nil {
		err = errors.Join(os.Chown(s.Server.API, -1, group), os.Chmod(s.Server.API, mode)) // a killed daemon may have left it
	}
	var l *net.UnixListener
	if err == nil {
		l, err = api.Listen(s.Server.API, group)
	}
	if err != nil {
		return fmt.Errorf("socket for iwx-api: %w", err)
	}
	defer os.RemoveAll(s.Server.API)
	close(s.listens)
	return s.backend.Serve(ctx, l)
}

// frontWait is the time without a connection of iwx-api after which that is reported.
const frontWait = 10 * time.Second

// Run keeps iwx-api running, as a unit of systemd or else as a child of this process.
func (s *Supervisor) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-s.listens:
	}
	runAPI := s.unit
	if !s.Server.HasSystemd() {
		runAPI = func(ctx context.Context) error {
			dir, err := host.LibexecDir()
			if err != nil {
				return err
			}
			cmd := s.Tool(ctx, filepath.Join(dir, "iwx-api"))
			if s.user != nil {
				cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: s.user.UID, Gid: s.user.GID}}
			}
			return cmd.Run()
		}
	}
	tries := wait.Backoff{First: time.Second, Max: 20 * time.Second}
	for {
		began := s.Server.Now()
		err := daemon.Try(ctx, s.Log, "iwx-api is not running, so nodes cannot connect", runAPI)
		took := s.Server.Now().Sub(began)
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
func (s *Supervisor) unit(ctx context.Context) error {
	if err := systemd.Do(ctx, "start", local.APIUnit); err != nil {
		return err
	}
	last := s.Server.Now()
	for s.Server.Now().Sub(last) < frontWait {
		if s.backend.Served() {
			last = s.Server.Now()
		}
		if err := wait.Sleep(ctx, wait.Beat(time.Second)); err != nil {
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
	_ = wait.Poll(ctx, freeWait, 50*time.Millisecond, func() (bool, error) {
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
