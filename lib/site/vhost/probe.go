package vhost

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/sockets"
)

const (
	// probeRequest concerns the server as a whole, so both servers answer it without any site, file or rule.
	probeRequest = "OPTIONS * HTTP/1.0\r\nHost: default.iwx.invalid\r\n\r\n"
	probeLimit   = 4 * time.Second
)

// HasSites reports whether iwx has given the server any sites.
func (s *Server) HasSites() bool { return atomicfile.Exists(s.File(otherNamesFile)) }

// HasBacklog reports whether visitors are waiting to be accepted right now. That also happens in a healthy server, so it
// is only a reason to call Probe.
func (s *Server) HasBacklog() bool {
	listening, _ := sockets.ListeningTCP()
	all := processes{listeners: slices.Collect(maps.Values(listening))}
	if !all.hasBacklog() { // It is the usual case, and spares the search for this server's own listeners.
		return false
	}
	p, _, err := s.listenersOnly()
	return err == nil && p.hasBacklog()
}

// LongestPause returns how long a healthy server may be silent, which it is while it reads its sites.
func (s *Server) LongestPause() time.Duration { return s.plusReadingTime(8 * time.Second) }

// Probe sends a request to the server's own listener on port 80, and returns a message if no response arrives, else "".
// Any status will do. For a server that does not run, it returns WhyStopped.
func (s *Server) Probe(ctx context.Context) (string, error) {
	p, _, err := s.listenersOnly()
	if err != nil {
		return "", err
	}
	if p.main == 0 {
		return s.WhyStopped(ctx)
	}
	address, listens := p.localAddress(80)
	if !listens {
		return "", nil
	}
	if err := requestOptions(ctx, address); err != nil {
		return fmt.Sprintf("%s does not answer requests at %s, so no sites are served", s.Name, address), ctx.Err()
	}
	return "", nil
}

// LocalAddress returns where programs of this server reach a port of the web server. It fails if that does not listen there.
func (s *Server) LocalAddress(port uint16) (netip.AddrPort, error) {
	p, _, err := s.listenersOnly()
	if err != nil {
		return netip.AddrPort{}, err
	}
	if p.main == 0 {
		return netip.AddrPort{}, fmt.Errorf("%s is not running", s.Name)
	}
	address, listens := p.localAddress(port)
	if !listens {
		return address, fmt.Errorf("%s does not listen on port %d", s.Name, port)
	}
	return address, nil
}

func (p *processes) localAddress(port uint16) (address netip.AddrPort, listens bool) {
	for _, listener := range p.listeners {
		if listener.At.Port() != port {
			continue
		}
		if listener.At.Addr().IsUnspecified() { // Apache's IPv6 listener takes IPv4 too, and nginx has one for each.
			return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), port), true
		}
		return listener.At, true
	}
	return address, false
}

func requestOptions(ctx context.Context, address netip.AddrPort) error {
	ctx, cancel := context.WithTimeout(ctx, probeLimit)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address.String())
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err := io.WriteString(conn, probeRequest); err != nil {
		return err
	}
	_, err = conn.Read(make([]byte, 4096))
	return err
}
