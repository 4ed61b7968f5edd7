package api

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"iwx/lib/cluster/pki"
	"iwx/lib/sys/panics"
)

// Front serves the API in iwx-api, and forwards the requests to iwx-queued. It has no files, no
// state, and no key but that of the manager's certificate.
type Front struct {
	Dir   string // of iwx-queued's socket
	Now   func() time.Time
	Log   *slog.Logger
	Level *slog.LevelVar // of the log; iwx-queued sets it
	Ready func()         // called when the first addresses are served

	remote *remote
	server *Server
	open   map[netip.AddrPort]context.CancelFunc
	served sync.WaitGroup
}

// Run serves until ctx or iwx-queued ends. It fails if a listener fails.
func (f *Front) Run(ctx context.Context) error {
	l, err := dial(ctx, f.Dir, f.Now)
	if err != nil {
		return fmt.Errorf("connect to iwx-queued: %w", err)
	}
	f.remote = &remote{link: l, calls: map[uint64]chan *answerHead{}, admitted: map[string]bool{}}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	failed := make(chan error, 1)
	fail := func(err error) { // one listener that fails ends all
		select {
		case failed <- err:
		default:
		}
		cancel()
	}
	f.open = map[netip.AddrPort]context.CancelFunc{}
	err = f.remote.run(ctx, func(s apiSettings, sockets []*os.File) error { return f.apply(s, sockets, fail) })
	if err == nil && ctx.Err() == nil {
		f.Log.Info("stopping: iwx-queued has exited")
	}
	for _, end := range f.open {
		end()
	}
	f.served.Wait()
	select {
	case err = <-failed:
	default:
	}
	return err
}

// apply takes over new settings of iwx-queued: certificate, log level and addresses. sockets has a listening
// socket for each of s.Listen, and apply closes these files. fail gets the error of a listener that fails
// later. When an address goes, its connections are closed too, and the nodes connect to another one.
func (f *Front) apply(s apiSettings, sockets []*os.File, fail func(error)) error {
	defer func() {
		for _, socket := range sockets {
			socket.Close()
		}
	}()
	first := f.server == nil
	if first {
		ca, err := x509.ParseCertificate(s.CA)
		if err != nil {
			return err
		}
		f.server = &Server{remote: f.remote, CA: ca, Creds: &pki.Credentials{}, Now: f.Now, Log: f.Log}
	}
	f.server.claim.Store(s.Claim)
	if err := f.server.Creds.Use(s.Serve); err != nil {
		return err
	}
	if err := f.Level.UnmarshalText([]byte(s.Level)); err != nil {
		return err
	}
	for addr, end := range f.open {
		if !slices.Contains(s.Listen, addr) {
			end()
			delete(f.open, addr)
			f.Log.Info("stopped listening on an address", "address", addr)
		}
	}
	for i, addr := range s.Listen[:min(len(s.Listen), len(sockets))] {
		if f.open[addr] != nil {
			continue
		}
		if err := f.listen(addr, sockets[i], fail); err != nil {
			return fmt.Errorf("%s: %w", addr, err)
		}
	}
	if first {
		f.Ready()
	}
	return nil
}

// listen serves the API on a socket.
func (f *Front) listen(addr netip.AddrPort, socket *os.File, fail func(error)) error {
	listener, err := net.FileListener(socket)
	if err != nil {
		return err
	}
	f.Log.Info("listening on an address", "address", addr)
	ctx, end := context.WithCancel(context.Background())
	f.open[addr] = end
	f.served.Go(func() {
		err := panics.Try(f.Log, "serving at "+addr.String(), func() error { return f.server.Serve(ctx, listener) })
		if err != nil {
			fail(fmt.Errorf("%s: %w", addr, err))
		}
	})
	return nil
}
