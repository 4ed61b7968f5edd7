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
	"iwx/lib/sys/wait"
)

// keepAlive is how long an idle connection stays open. Apache stops reusing one after a second (ttl in the virtual
// host), so it never sends a request on a connection that is about to close.
const keepAlive = 3 * time.Second

// serveApplication is serve for a web application. Once ctx ends, it waits up to Drain for requests, but not for
// WebSockets: the application closes those when it is told to stop.
func (r *Relay) serveApplication(ctx context.Context) error {
	context.AfterFunc(ctx, func() { r.Listener.Close() })
	var open atomic.Int64
	for ctx.Err() == nil {
		client, err := r.Listener.Accept()
		if err != nil {
			_ = wait.Sleep(ctx, 10*time.Millisecond) // It is out of file descriptors, or closed.
			continue
		}
		open.Add(1)
		go panics.Catch(func() error {
			release := sync.OnceFunc(func() { open.Add(-1) })
			defer release()
			defer client.Close()
			server, err := r.dial()
			if err != nil {
				return err
			}
			defer server.Close()
			return converse(ctx, client, server, release)
		})
	}
	took := wait.Stopwatch()
	return wait.Soon(context.WithoutCancel(ctx), 50*time.Millisecond, func() (bool, error) { return open.Load() == 0 || took() > r.Drain, nil })
}

// converse passes bytes between the web server and the application as they arrive. It parses them only to learn where
// each response begins and ends, so that it can close the connection between two requests. Web servers do not pipeline.
func converse(ctx context.Context, client, server net.Conn, upgraded func()) error {
	var active atomic.Bool // A request has arrived, and its response has not begun.
	requests := make(chan *http.Request, 4)
	go panics.Catch(func() error {
		defer close(requests)
		defer server.Close()
		in := buffered(io.TeeReader(client, writerFunc(func(data []byte) (int, error) {
			active.Store(true)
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
		_ = closeWrite(client)
		defer time.AfterFunc(keepAlive, func() { client.Close() }).Stop()
		for range requests {
		}
	}()
	idle := time.AfterFunc(time.Minute, func() {
		if !active.Load() {
			server.Close()
		}
	})
	defer idle.Stop()
	// iwx-sited tells from new connections that the application is in use, so none is reused for long.
	atStart, age := true, wait.Stopwatch()
	out := buffered(io.TeeReader(server, writerFunc(func(data []byte) (int, error) {
		size := len(data)
		if atStart {
			idle.Stop()
			if active.Store(false); (ctx.Err() != nil || age() > keepAlive) && !bytes.HasPrefix(data, []byte("HTTP/1.1 1")) {
				data = bytes.Replace(data, []byte("\r\n"), []byte("\r\nConnection: close\r\n"), 1)
			}
		}
		atStart = false
		_, err := client.Write(data)
		return size, err
	})))
	defer readers.Put(out)
	for ; ; atStart = true {
		if _, err := out.Peek(1); err != nil {
			return err
		}
		request := <-requests
		hasBody = request == nil || request.ContentLength != 0
		response, err := http.ReadResponse(out, request)
		for err == nil && response.StatusCode < http.StatusOK && response.StatusCode != http.StatusSwitchingProtocols {
			response, err = http.ReadResponse(out, request)
		}
		if err != nil || request == nil || response.StatusCode == http.StatusSwitchingProtocols {
			upgraded()
			_, err = io.Copy(io.Discard, out)
			return err
		}
		if _, err := io.Copy(io.Discard, response.Body); err != nil || response.Close {
			return err
		}
		idle.Reset(keepAlive)
	}
}

var readers = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, 16<<10) }}

func buffered(from io.Reader) *bufio.Reader {
	r := readers.Get().(*bufio.Reader)
	r.Reset(from)
	return r
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(data []byte) (int, error) { return f(data) }
