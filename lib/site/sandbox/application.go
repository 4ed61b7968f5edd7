package sandbox

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// keepAlive is how long an idle connection stays open. Apache stops reusing one after a second (ttl in the virtual
// host), so it never sends a request on a connection that is about to close.
const keepAlive = 3 * time.Second

const closing = "\r\nConnection: close\r\n"

// serveApplication is serve for a web application. Once ctx ends, it waits up to Drain for requests, but not for
// WebSockets: the application closes those when it is told to stop.
func (r *Relay) serveApplication(ctx context.Context) error {
	var open atomic.Int64
	for client := range sockets.Accepted(ctx, r.Listener) {
		open.Add(1)
		go panics.Catch(func() error {
			release := sync.OnceFunc(func() { open.Add(-1) })
			defer release()
			defer client.Close()
			server, err := dialPort(r.Port)
			if err != nil {
				return err
			}
			defer server.Close()
			return converse(ctx, r.Port, newSocket(client), newSocket(server), release)
		})
	}
	took := wait.Stopwatch()
	return wait.Soon(context.WithoutCancel(ctx), 50*time.Millisecond, func() (bool, error) { return open.Load() == 0 || took() > r.Drain, nil })
}

// converse passes bytes between the web server and the application as they arrive. It parses them only to learn where
// each response begins and ends, so that it can close the connection between two requests. Web servers do not pipeline.
// The web server keeps its connection even if the application wants a new one for each request, as gunicorn does.
func converse(ctx context.Context, port int, client, server *socket, upgraded func()) error {
	var spent atomic.Bool  // The next request needs a new connection to the application.
	var active atomic.Bool // A request has arrived, and its response has not begun.
	requests := make(chan *http.Request, 4)
	go panics.Catch(func() error {
		defer close(requests)
		defer server.Close()
		in := buffered(io.TeeReader(client, writerFunc(func(data []byte) (int, error) {
			if active.Store(true); spent.Swap(false) {
				server.reconnect()
			}
			_, _ = server.Write(data) // The application may respond without reading the body.
			return len(data), nil
		})))
		defer readers.Put(in)
		for {
			request, err := http.ReadRequest(in)
			if requests <- request; err == nil {
				_, err = io.Copy(io.Discard, request.Body)
			}
			if err != nil || request.Header["Upgrade"] != nil {
				requests <- nil // The rest need not be HTTP.
				_, err = io.Copy(io.Discard, in)
				return err
			}
		}
	})
	hasBody := true
	defer func() { // Apache only reads an early response, such as 413, after it has sent the whole request.
		if server.Close(); !hasBody {
			client.Close()
		}
		_ = client.CloseWrite()
		defer time.AfterFunc(keepAlive, func() { client.Close() }).Stop()
		for range requests {
		}
	}()
	idle := time.AfterFunc(time.Minute, func() {
		if !active.Load() {
			client.Close()
			server.Close()
		}
	})
	defer idle.Stop()
	held := &delayedTee{from: server, to: client}
	defer held.flush()
	out, age := buffered(held), wait.Stopwatch()
	defer readers.Put(out)
	for connected := true; ; {
		if connected { // The application may close an idle connection.
			if _, err := out.Peek(1); err != nil {
				return err
			}
		}
		request := <-requests
		hasBody = request == nil || request.ContentLength != 0
		response, err := http.ReadResponse(out, request)
		for err == nil && response.StatusCode < http.StatusOK && response.StatusCode != http.StatusSwitchingProtocols {
			response, err = http.ReadResponse(out, request)
		}
		idle.Stop()
		if active.Store(false); err != nil || request == nil || response.StatusCode == http.StatusSwitchingProtocols {
			upgraded()
			_, err = io.Copy(io.Discard, out)
			return err
		}
		held.data = publishLocation(held.data, request, response, port)
		last, delimited := response.Close, response.ContentLength >= 0 || response.TransferEncoding != nil
		switch head, _, _ := bytes.Cut(held.data, []byte("\n\r\n")); {
		case !bytes.HasPrefix(head, []byte("HTTP/1.")) || bytes.HasPrefix(head, []byte("HTTP/1.1 1")):
		case ctx.Err() != nil || age() > keepAlive: // iwx-sited tells from new connections that the application is in use.
			held.data = bytes.Replace(held.data, []byte("\r\n"), []byte(closing), 1)
		case last && delimited && !hasBody && !request.Close && bytes.Contains(head, []byte(closing[:len(closing)-1])):
			held.data, last = bytes.Replace(held.data, []byte(closing), []byte("\r\n"), 1), false
		}
		if _, err := io.Copy(io.Discard, response.Body); err != nil || last || out.Buffered() > 0 {
			return err
		}
		if connected = !response.Close; !connected {
			_ = server.CloseWrite() // The application may be gone.
			spent.Store(true)
		}
		if idle.Reset(keepAlive); held.flush() != nil {
			return net.ErrClosed
		}
	}
}

// delayedTee is like io.TeeReader, but writes what it has read only before the next read. Until then, data can be changed.
type delayedTee struct {
	from, to *socket
	data     []byte
}

func (t *delayedTee) Read(p []byte) (n int, err error) {
	if err = t.flush(); err == nil {
		n, err = t.from.Read(p)
	}
	t.data = append(t.data, p[:n]...)
	return n, err
}

func (t *delayedTee) flush() error {
	_, err := t.to.Write(t.data)
	t.data = t.data[:0]
	return err
}

var readers = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, 16<<10) }}

func buffered(from io.Reader) *bufio.Reader {
	r := readers.Get().(*bufio.Reader)
	r.Reset(from)
	return r
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(data []byte) (int, error) { return f(data) }
