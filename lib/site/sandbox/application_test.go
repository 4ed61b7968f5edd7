package sandbox

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"
)

// The web server keeps one connection, whether or not the application closes its own after a response.
func TestApplicationThatClosesConnections(t *testing.T) {
	const line = "\r\nConnection: close\r\n" // In a body, it must stay.
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		lines, _ := strconv.Atoi(r.URL.RawQuery)
		w.Header().Set("Connection", r.URL.Path[1:])
		_, _ = io.WriteString(w, strings.Repeat(line, lines))
	}))
	defer app.Close()
	listener, err := net.Listen("unix", t.TempDir()+"/s")
	if err != nil {
		t.Fatal(err)
	}
	relay := &Relay{Listener: listener, Port: app.Listener.Addr().(*net.TCPAddr).Port}
	go relay.serveApplication(t.Context())
	conn, err := net.Dial("unix", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(30 * time.Second))
	in := bufio.NewReader(conn)
	for _, lines := range []int{0, 1, 50000} {
		for _, connection := range []string{"close", "close", "keep-alive"} {
			fmt.Fprintf(conn, "GET /%s?%d HTTP/1.1\r\nHost: a\r\n\r\n", connection, lines)
			response, err := http.ReadResponse(in, nil)
			if err != nil || response.Close {
				t.Fatalf("%d lines, %s: %v, %v", lines, connection, response, err)
			}
			if body, err := io.ReadAll(response.Body); err != nil || string(body) != strings.Repeat(line, lines) {
				t.Fatalf("%d lines, %s: got %d bytes, %v", lines, connection, len(body), err)
			}
		}
	}

	// If the application has gone in the meantime, the next request fails at once.
	fmt.Fprint(conn, "GET /close HTTP/1.1\r\nHost: a\r\n\r\n")
	if _, err := http.ReadResponse(in, nil); err != nil {
		t.Fatal(err)
	}
	app.Close()
	fmt.Fprint(conn, "GET /close HTTP/1.1\r\nHost: a\r\n\r\n")
	if rest, err := io.ReadAll(in); err != nil || len(rest) > 0 {
		t.Errorf("got %q, %v", rest, err)
	}
}
