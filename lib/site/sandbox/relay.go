package sandbox

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"hash/maphash"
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
	Most     int // requests at a time whose response has not begun; the others stay in the socket's backlog

	// TLS encrypts the connections to the server, because mod_rewrite sets %{HTTPS} from nothing else. Without
	// it, the usual rule that redirects to HTTPS would loop.
	TLS bool

	// These are set if the server is a site's web application instead of its Apache.
	Port  int
	Drain time.Duration // the time for its last requests

	// Admission, if set, keeps visitors from a web application until a byte arrives there.
	Admission io.Reader

	refusals refusals
	apache   backends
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
		if r.Port == 0 || ctx.Err() == nil { // The daemon gives the children of a stopping application more time.
			_ = syscall.Kill(-server.Process.Pid, syscall.SIGKILL) // workers that have lost their parent
		}
		stop()
		exited <- err
	}()

	// Requests stay in the backlog until the server listens.
	pause := func(took time.Duration) time.Duration { return max(3*time.Millisecond, took/50) }
	err := wait.Until(running, pause, func() (bool, error) {
		if r.Port != 0 {
			return Accepts(running, r.Port), nil
		}
		conn, err := net.Dial("tcp", RelayAddress)
		return err == nil && conn.Close() == nil, nil
	})
	if err == nil && r.Admission != nil {
		err = awaitAdmission(running, r.Admission)
	}
	if err == nil { // On this goroutine's locked thread, every connection would cost two thread switches.
		serve := r.serve
		if r.Port != 0 {
			serve = r.serveApplication
		}
		err = <-panics.Start(func() error { return serve(running) })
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
	return fmt.Errorf("the web server exited: %w", cmp.Or(status, errors.New("exit status 0")))
}

// serve accepts connections until ctx ends, and returns when all of them are closed.
func (r *Relay) serve(ctx context.Context) error {
	r.apache = backends{address: RelayAddress, idle: make(chan *backend, 8)}
	if r.TLS { // TLS 1.2 resumes a session without any public-key operation. The peer is the site's own process.
		r.apache.tls = &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12, ClientSessionCache: tls.NewLRUClientSessionCache(1)}
	}
	context.AfterFunc(ctx, func() { r.Listener.Close() })
	r.refusals.seed = maphash.MakeSeed()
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
				release := sync.OnceFunc(func() { <-places })
				defer release()
				defer client.Close()
				start := make([]byte, 4096)
				n, err := client.Read(start)
				if err != nil {
					return err
				}
				key, isProbe := r.refusals.keyOf(start[:n])
				if isProbe {
					if status := r.refusals.answer(key, start[:n]); status != "" {
						_, err = io.WriteString(client, "HTTP/1.1 "+status+"\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
						return err
					}
				} else if key != 0 {
					defer r.refusals.time(start[:n])()
				}
				return r.join(client, start[:n], func(head []byte) {
					if release(); key != 0 && !isProbe {
						r.refusals.note(key, head)
					}
				})
			})
		})
	}
}

// SourceHeader marks a response that contains the source of a PHP script.
const SourceHeader = "X-Iwx-Source"

// The page cache fetches pages from the address Stranger. It is a multicast address for examples (RFC 6676), so no access rule
// admits it by accident, as "Allow from 192" would admit the dummy address of RFC 7600. Varnish would read an endless
// response until its memory is full, so the relay cuts such a fetch off, and the visitor's own request takes its place.
const (
	Stranger    = "233.252.0.1"
	LargestPage = 8 << 20
	fetchLimit  = 10 * time.Second
)

// join passes one request to the server, and its response back. request has what was already read from the client. It
// calls responding when the response begins: from then on, the visitor sets the pace.
func (r *Relay) join(client net.Conn, request []byte, responding func(head []byte)) error {
	b, size, err := r.apache.send(request)
	if err != nil {
		return err
	}
	server, response := b.conn, b.in
	if size > 0 {
		head, _ := response.Peek(response.Buffered())
		responding(head)
		return r.apache.deliver(b, client, size)
	}
	defer readers.Put(response)
	defer server.Close()
	received := make(chan struct{})
	go panics.Catch(func() error {
		defer close(received)
		_, _ = io.Copy(server, client) // the server may respond without reading the body
		_ = closeWrite(server)
		_, err := io.Copy(io.Discard, client)
		return err
	})
	head, err := finalHead(client, response)
	if err != nil {
		return err
	}
	responding(head)
	if bytes.Contains(head, []byte("\n"+SourceHeader+":")) {
		fmt.Fprintln(r.Output, "refused to send a PHP script as text: remove the SetHandler, AddHandler or AddType line for it from .htaccess")
		_, err = io.WriteString(client, "HTTP/1.1 500 Internal Server Error\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
	} else {
		var body io.Reader = server
		if bytes.Contains(head, []byte("\nX-Iwx-Cache: fetch\r")) {
			body = io.LimitReader(server, LargestPage)
			defer time.AfterFunc(fetchLimit, func() { server.Close() }).Stop()
		}
		if bytes.Contains(request, []byte("\nX-Iwx-Step: call\r")) {
			head = judgeCall(head, response)
		}
		start, _ := response.Peek(response.Buffered())
		if _, err = client.Write(append(head, start...)); err == nil {
			_, err = io.Copy(client, body)
		}
	}
	// Apache only reads an early response, such as 413, after it has sent the whole request.
	const linger = 10 * time.Second
	err = errors.Join(err, closeWrite(client), server.Close())
	select {
	case <-received:
	case <-time.After(linger):
	}
	return err
}

// finalHead returns the status line and the headers of a response. It passes "100 Continue" on to the client.
func finalHead(client io.Writer, response *bufio.Reader) (head []byte, err error) {
	for err == nil {
		var line []byte
		line, err = response.ReadBytes('\n')
		if head = append(head, line...); len(bytes.TrimSpace(line)) > 0 {
			continue
		}
		if !bytes.HasPrefix(head, []byte("HTTP/1.1 100 ")) {
			break
		}
		_, err = client.Write(head)
		head = nil
	}
	return head, err
}

func closeWrite(conn net.Conn) error { return conn.(interface{ CloseWrite() error }).CloseWrite() }
