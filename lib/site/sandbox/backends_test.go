package sandbox

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

func TestKeptConnections(t *testing.T) {
	const file, unchanged = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nbody", "HTTP/1.1 304 Not Modified\r\n\r\n"
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	responses := make(chan string, 2) // An empty one closes the connection.
	var connections atomic.Int32
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			connections.Add(1)
			go func() {
				defer conn.Close()
				for in := bufio.NewReader(conn); ; {
					if _, err := http.ReadRequest(in); err != nil {
						return
					}
					if n, _ := io.WriteString(conn, <-responses); n == 0 {
						return
					}
				}
			}()
		}
	}()
	pool := backends{address: listener.Addr().String(), idle: make(chan *backend, 1)}
	for _, c := range []struct {
		name, request string
		responses     []string
		kept          string
		connections   int32
	}{
		{"first file", "GET /a.css", []string{file}, file, 1},
		{"no body", "GET /a.css?v=1", []string{unchanged}, unchanged, 1},
		{"closed as the request arrives", "GET /a.css", []string{"", file}, file, 2},
		{"POST", "POST /a.css", []string{file}, "", 3},
		{"page", "GET /page?a.css", []string{file}, "", 4},
		{"more than announced", "GET /a.css", []string{file + unchanged}, file, 4},
		{"script", "GET /a.css", []string{strings.Replace(file, "\r\n", closing, 1)}, "", 5},
		{"source", "GET /a.inc", []string{strings.Replace(file, "\n", "\n"+SourceHeader+": 1\r\n", 1)}, "", 6},
	} {
		for _, response := range c.responses {
			responses <- response
		}
		b, size, err := pool.send([]byte(c.request + " HTTP/1.1" + closing + "\r\n"))
		if err != nil {
			t.Fatal(err)
		}
		defer b.conn.Close()
		var got strings.Builder
		if _, err = b.in.Peek(1); size > 0 {
			err = pool.deliver(b, &got, size)
		}
		if err != nil || got.String() != c.kept || connections.Load() != c.connections {
			t.Fatalf("%s: got %q after %d connections, %v", c.name, &got, connections.Load(), err)
		}
	}
}
