// Package control is the socket of iwx-lb daemon. Tools get the report of balancing there, and
// iwx-queued sends the pulses of servers. It is HTTP with JSON on a Unix socket that only root can
// connect to, so requests need no further authentication.
package control

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
)

// socketName is the name of the socket in the daemon's run directory.
const socketName = "control"

// The requests.
const (
	pathStatus = "/status" // GET: lb.Report
	pathPulse  = "/pulse"  // POST: Pulse, answered with the result of ReceivePulse
)

// Limits of a request.
const (
	maxBody   = 1 << 20 // bytes
	readLimit = 10 * time.Second
	askLimit  = 10 * time.Second
)

// Pulse is the pulse of a server.
type Pulse struct {
	Server string       `json:"server"` // lb.Server.ID
	Pulse  health.Pulse `json:"pulse"`
}

// Daemon answers the requests.
type Daemon interface {
	Report(ctx context.Context) lb.Report
	ReceivePulse(server string, p health.Pulse) (out map[string]string) // does not block; see cluster.PulseAnswer
}

// Serve answers at the socket in dir, which must exist with mode 0700, until ctx ends. It replaces the
// socket of a former daemon: the caller holds the daemon's lock. It calls ready when it can answer.
func Serve(ctx context.Context, dir string, d Daemon, log *slog.Logger, ready func()) error {
	path := filepath.Join(dir, socketName)
	l, err := sockets.ListenUnix(dir, socketName)
	if err != nil {
		return fmt.Errorf("control socket: %w", err)
	}
	defer os.Remove(path)
	if err := os.Chmod(path, 0o600); err != nil {
		l.Close()
		return fmt.Errorf("control socket: %w", err)
	}

	mux := http.NewServeMux()
	mux.HandleFunc("GET "+pathStatus, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(d.Report(r.Context())) // the client may be gone
	})
	mux.HandleFunc("POST "+pathPulse, func(w http.ResponseWriter, r *http.Request) {
		var p Pulse
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody)).Decode(&p); err != nil {
			http.Error(w, "pulse: "+err.Error(), http.StatusBadRequest)
			return
		}
		_ = json.NewEncoder(w).Encode(d.ReceivePulse(p.Server, p.Pulse)) // the client may be gone
	})
	server := &http.Server{
		Handler: panics.Handler(log, mux), ErrorLog: panics.ErrorLog(log),
		ReadTimeout: readLimit, BaseContext: func(net.Listener) context.Context { return ctx },
	}
	ready()
	return fault.Wrap(sockets.ServeHTTP(ctx, server, func() error { return server.Serve(l) }), "control socket")
}

// Status returns the report of the daemon with the run directory dir. If none runs there, the error has
// exit code 4.
func Status(ctx context.Context, dir string) (lb.Report, error) {
	var report lb.Report
	body, err := ask(ctx, dir, http.MethodGet, pathStatus, nil)
	if err == nil {
		err = json.Unmarshal(body, &report)
	}
	if err != nil {
		return lb.Report{}, fmt.Errorf("ask iwx-lb daemon: %w", err)
	}
	return report, nil
}

// SendPulse sends a pulse to the daemon with the run directory dir. If none runs there, the error has exit
// code 4.
func SendPulse(ctx context.Context, dir string, p Pulse) (out map[string]string, err error) {
	body, err := json.Marshal(p)
	if err == nil {
		body, err = ask(ctx, dir, http.MethodPost, pathPulse, body)
	}
	if err == nil && len(body) > 0 {
		err = json.Unmarshal(body, &out)
	}
	return out, fault.Wrap(err, "notify iwx-lb daemon")
}

// ask sends a request, and returns the body of the answer.
func ask(ctx context.Context, dir, method, path string, body []byte) ([]byte, error) {
	ctx, cancel := fault.WithTimeout(ctx, askLimit, "iwx-lb daemon")
	defer cancel()
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return sockets.DialUnix(ctx, dir, socketName)
	}}
	request, err := http.NewRequestWithContext(ctx, method, "http://iwx-lb"+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	answer, err := transport.RoundTrip(request)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ECONNREFUSED) {
		return nil, fault.WithCode(errors.New("it is not running"), fault.Busy)
	}
	if err != nil {
		return nil, fault.ExplainTimeout(ctx, err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode >= 300 {
		err = errors.New(strings.TrimSpace(string(text)))
	}
	return text, fault.ExplainTimeout(ctx, err)
}
