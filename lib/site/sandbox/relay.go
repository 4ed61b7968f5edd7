package sandbox

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"syscall"
	"time"

	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// RelayAddress is where the server behind a Relay listens, in its own network. SELinux lets httpd use the port.
const RelayAddress = "127.0.0.1:8008"

// Relay runs a web server, and passes it the connections of a Unix socket. Apache can neither inherit a socket
// nor listen on a Unix socket, and on the server's loopback every customer could reach it or take its port.
type Relay struct {
	Listener net.Listener
	Argv     []string
	Output   *os.File
	Most     int // connections at a time; the others stay in the socket's backlog

	// TLS encrypts the connections to the server, because mod_rewrite sets %{HTTPS} from nothing else. Without
	// it, the usual rule that redirects to HTTPS would loop.
	TLS bool
}

// Run relays until ctx ends, then lets the open connections finish and stops the server. It fails if the
// server exits by itself.
func (r *Relay) Run(ctx context.Context) error {
	runtime.LockOSThread() // Pdeathsig follows the thread
	server := exec.Command(r.Argv[0], r.Argv[1:]...)
	server.Stdout, server.Stderr = r.Output, r.Output
	server.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM} // Apache signals its whole group
	if err := server.Start(); err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	exited := make(chan error, 1)
	go func() {
		err := panics.Catch(server.Wait)
		_ = syscall.Kill(-server.Process.Pid, syscall.SIGKILL) // workers that have lost their parent
		stop()
		exited <- err
	}()

	// Requests stay in the backlog until the server listens.
	err := wait.Until(running, wait.Every(3*time.Millisecond), func() (bool, error) {
		conn, err := net.Dial("tcp", RelayAddress)
		return err == nil && conn.Close() == nil, nil
	})
	if err == nil {
		err = r.serve(running)
	}
	if running.Err() == nil || ctx.Err() != nil {
		_ = server.Process.Signal(syscall.SIGTERM) // it may have exited
	}
	status := <-exited
	switch {
	case ctx.Err() != nil:
		return nil
	case err != nil && !errors.Is(err, context.Canceled):
		return err
	}
	return fmt.Errorf("the web server exited: %v", status)
}

// serve accepts connections until ctx ends, and returns when all of them are closed.
func (r *Relay) serve(ctx context.Context) error {
	// TLS 1.2 resumes a session without any public-key operation. The peer is the site's own process.
	config := &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12, ClientSessionCache: tls.NewLRUClientSessionCache(1)}
	context.AfterFunc(ctx, func() { r.Listener.Close() })
	var open sync.WaitGroup
	defer open.Wait()
	for places := make(chan struct{}, r.Most); ; {
		places <- struct{}{}
		client, err := r.Listener.Accept()
		if err != nil {
			return errors.Join(ctx.Err(), err)
		}
		open.Go(func() {
			_ = panics.Catch(func() error {
				defer func() { <-places }()
				defer client.Close()
				server, err := net.Dial("tcp", RelayAddress)
				if err != nil {
					return err
				}
				if r.TLS {
					server = tls.Client(server, config)
				}
				return join(client, server)
			})
		})
	}
}

// join copies between two connections until the server is done, and closes that one.
func join(client, server net.Conn) error {
	defer server.Close()
	go panics.Catch(func() error {
		_, err := io.Copy(server, client)
		if half, is := server.(interface{ CloseWrite() error }); is {
			err = errors.Join(err, half.CloseWrite())
		}
		return err
	})
	_, err := io.Copy(client, server)
	return err
}
