package vhost

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site/sandbox"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
)

// Dial connects to a web server. secure chooses its port for HTTPS.
type Dial func(ctx context.Context, secure bool) (net.Conn, error)

// Stage starts a second web server whose only sites are hosts, and calls visit with a way to reach it from a public
// address. Unlike that of Rehearse, this server reads the sites' real files. It has a network, a /run and logs of its
// own, so it affects no visitor, and can only use the sockets in scratch. Its own files go there too.
//
// Stage needs root, with the right to make namespaces.
func (s *Server) Stage(ctx context.Context, scratch string, hosts []Change, visit func(Dial)) error {
	shared, _ := s.addresses()
	texts := map[string]string{}
	for _, c := range hosts {
		texts[filepath.Base(s.File(c.Domain))] = s.WithAddresses(WithRoot(s.Root, c.Text), shared)
	}
	config, err := s.copyConfig(scratch, texts, s.isForAllSites)
	if err != nil {
		return err
	}
	return sandbox.OnOwnThread(func() error {
		if err := s.isolate(scratch); err != nil {
			return err
		}

		// The server ends with this context, so only its start has a time limit.
		running, cancel := context.WithCancel(ctx)
		defer cancel()
		tooSlow := time.AfterFunc(workerLimit, cancel)
		address, stop, err := s.serve(running, scratch, config)
		tooSlow.Stop()
		if err != nil {
			return fault.Errorf("a second %s does not start: %w", s.Name, err)
		}
		defer stop()
		return dialFor(address, visit)
	})
}

// isForAllSites reports whether a file in the directory of virtual hosts has settings that any site may need.
func (s *Server) isForAllSites(name string) bool {
	file := filepath.Join(s.belowRoot(s.sites), name)
	if domainOf(name) != "" || file == s.File(withoutHTTPSFile) || file == s.File(SelfTestFile) {
		return false
	}
	if strings.Contains(name, filePrefix) {
		return true
	}
	text, err := os.ReadFile(file)
	return err == nil && !hasHost().Match(text)
}

// isolate moves this thread into namespaces without the server's network, sockets and logs. scratch stays visible.
func (s *Server) isolate(scratch string) error {
	if err := unshareNetwork(); err != nil {
		return err
	}
	if err := unshareMounts(); err != nil {
		return err
	}
	kept, err := os.OpenFile(scratch, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer kept.Close()
	if err := s.mountForRehearsal(&Rehearsal{}, false); err != nil {
		return err
	}
	if err := os.MkdirAll(scratch, 0o711); err != nil {
		return err
	}
	return bind(fmt.Sprintf("/proc/thread-self/fd/%d", kept.Fd()), scratch)
}

// dialFor runs visit, and opens its connections to the web server at address. It must run on the thread that is in the
// network namespace, since a socket belongs to the namespace of the thread that creates it.
func dialFor(address netip.AddrPort, visit func(Dial)) error {
	tasks := make(chan func())
	dial := func(ctx context.Context, secure bool) (conn net.Conn, err error) {
		target := address
		if secure {
			target = netip.AddrPortFrom(address.Addr(), 443)
		}
		dialed := make(chan struct{})
		task := func() {
			defer close(dialed)
			dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(visitor)}}
			conn, err = dialer.DialContext(ctx, "tcp", target.String())
		}
		select {
		case tasks <- task:
			<-dialed
			return conn, err
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	visited := panics.Start(func() error {
		visit(dial)
		return nil
	})
	for {
		select {
		case task := <-tasks:
			task()
		case err := <-visited:
			return err
		}
	}
}
