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

// Only redirects to the application's own port change, and their bodies stay as they are.
func TestRedirectToOwnPort(t *testing.T) {
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Location", r.Header.Get("Target"))
		w.WriteHeader(http.StatusFound)
		_, _ = io.WriteString(w, "Location: "+r.Header.Get("Target"))
	}))
	defer app.Close()
	listener, err := net.Listen("unix", t.TempDir()+"/s")
	if err != nil {
		t.Fatal(err)
	}
	relay := &Relay{Listener: listener, Port: app.Listener.Addr().(*net.TCPAddr).Port}
	go relay.serveApplication(t.Context())

	for sent, want := range map[string]string{
		"http://localhost:PORT/login?next=%2F": "https://www.a.example/login?next=%2F",
		"https://0.0.0.0:PORT//b.example":      "https://www.a.example//b.example",
		"http://[::1]:PORT":                    "https://www.a.example",
		"http://localhost:1/callback":          "http://localhost:1/callback",
		"http://localhost:PORT@b.example/":     "http://localhost:PORT@b.example/",
		"http://b.example:PORT/":               "http://b.example:PORT/",
		"/login":                               "/login",
	} {
		withPort := strings.NewReplacer("PORT", strconv.Itoa(relay.Port)).Replace
		conn, err := net.Dial("unix", listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(30 * time.Second))
		fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: www.a.example\r\nX-Forwarded-Proto: https\r\nTarget: %s\r\n\r\n", withPort(sent))
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := response.Header.Get("Location"); got != withPort(want) {
			t.Errorf("%s: got %s, want %s", sent, got, want)
		}
		body, err := io.ReadAll(response.Body)
		if err != nil || string(body) != "Location: "+withPort(sent) {
			t.Errorf("%s: got the body %q, %v", sent, body, err)
		}
	}
}
