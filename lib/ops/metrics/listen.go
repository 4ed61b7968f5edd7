package metrics

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"iwx/lib/local"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
)

// metrics.listen belongs to the cluster, but may name the address of one server. So the manager also answers at the
// quorum IP, and a former manager that has that address passes connections on to there.

// listen listens at an address, even if that has not come up yet or is another server's at present.
func listen(ctx context.Context, at netip.AddrPort) (net.Listener, error) {
	if !at.IsValid() {
		return nil, errors.New("metrics.listen: cannot resolve the host name")
	}
	config := net.ListenConfig{Control: func(_, _ string, conn syscall.RawConn) error {
		var err error
		controlErr := conn.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_FREEBIND, 1) })
		return errors.Join(controlErr, err)
	}}
	listener, err := config.Listen(ctx, "tcp", at.String())
	if err != nil {
		return nil, fault.Hint(fmt.Errorf("metrics.listen: %w", err), "find the process that uses the port: ss -ltnp")
	}
	return &sockets.Limited{Listener: listener, PerAddress: maxAddress, Total: maxConns}, nil
}

// managerAddresses returns where the manager listens.
func managerAddresses(server *local.Server) []netip.AddrPort {
	configured, lasting := server.MetricsAddresses()
	switch {
	case configured == lasting, configured.Addr().IsUnspecified():
		return []netip.AddrPort{configured}
	case server.Sandboxed() && configured.Addr() != server.Identity.Address: // The server that has it is on this machine too.
		return []netip.AddrPort{lasting}
	}
	return []netip.AddrPort{configured, lasting}
}

// Relay passes connections to metrics.listen on to the manager, until ctx ends. It neither decrypts them nor needs the
// token: Prometheus and the manager authenticate each other.
func Relay(ctx context.Context, server *local.Server, log *slog.Logger) error {
	configured, manager := server.MetricsAddresses()
	if err := server.Close(); err != nil { // A rejoin replaces the state.
		return err
	}
	listener, err := listen(ctx, configured)
	if err != nil {
		return err
	}
	defer listener.Close()
	defer context.AfterFunc(ctx, func() { listener.Close() })()
	log.Info("passing Prometheus on to the manager", "address", configured, "manager", manager)
	daemon.Ready()

	var running sync.WaitGroup
	defer running.Wait()
	for {
		client, err := listener.Accept()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		running.Go(func() {
			if err := panics.Catch(func() error { return pass(ctx, client, manager) }); err != nil {
				log.Debug("cannot reach the manager", "error", err)
			}
		})
	}
}

// pass joins a client to the manager, whose time limits end a connection that is idle.
func pass(ctx context.Context, client net.Conn, manager netip.AddrPort) error {
	defer client.Close()
	upstream, err := (&net.Dialer{Timeout: readWait}).DialContext(ctx, "tcp", manager.String())
	if err != nil {
		return err
	}
	defer upstream.Close()
	defer context.AfterFunc(ctx, func() { client.Close(); upstream.Close() })()
	sockets.Join(client, upstream)
	return nil
}
